"""Gives the states that this node's runs send their ids (see ``states``).

    timeline = await numbering.begin(vmid)
    async with points.take(vmid, ...):    # one replication at a time, so the counts have the states' order
        state = await numbering.next(vmid, timeline)

The counter lives in memory, so a routine run writes nothing to the store. No id repeats, because the daemon
counts only in a timeline that it has begun itself.
"""

from __future__ import annotations

import itertools
import secrets

from msgspec.structs import replace

from kvorum.core.keyed_locks import KeyedLocks
from kvorum.replication.records import primary
from kvorum.replication.records.states import UNRECORDED, State
from kvorum.store import Store


class Numbering:
    """Counts the states of the primaries on this node."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._counter = itertools.count(1)
        self._timelines: dict[int, State] = {}
        self._locks = KeyedLocks[int]()

    async def begin(self, vmid: int) -> State | None:
        """Returns the beginning of this daemon's timeline, or ``None`` if the guest's primary is elsewhere.

        Raises ``KvorumError``.
        """
        store = self._store
        if primary.node_of(store, vmid) != store.node:
            return None
        async with self._locks[vmid]:
            present = primary.history(store, vmid).state()
            if present is None or present != self._timelines.get(vmid):
                tag = secrets.token_hex(4)
                record = await primary.update(store, vmid, lambda now: now.counting(store.node, tag))
                if present := record.history.state() if record is not None else None:
                    self._forget_others()
                    self._timelines[vmid] = present
            return present

    def _forget_others(self) -> None:
        """Forget the guests that are gone, or whose primary is elsewhere. They would get a new timeline."""
        for vmid in list(self._timelines):
            if primary.node_of(self._store, vmid) != self._store.node:
                del self._timelines[vmid]

    async def next(self, vmid: int, timeline: State | None) -> State | None:
        """Returns the id of a state that was captured after ``begin`` had returned ``timeline``."""
        if timeline is not None and not primary.history(self._store, vmid).since(timeline):
            timeline = await self.begin(vmid)  # the run has found its own disks doubtful
        if timeline is None:
            return None
        # If a session has ended meanwhile, the state may be from before or after its end.
        is_exact = primary.history(self._store, vmid).state() == timeline
        return replace(timeline, count=next(self._counter), session="" if is_exact else UNRECORDED)
