"""Does pvedaemon's part in the pause of HA guests (see ``fencing.pause``).

It lists the guests for pve-ha-lrm, which alone freezes and thaws them. It keeps operations away from a paused
guest, deletes the marks of takeovers, and has resumed guests repaired.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Protocol

import msgspec

from kvorum.core.cgroup import Cgroup
from kvorum.core.errors import Failure, KvorumError
from kvorum.core.features import HA_PAUSE
from kvorum.core.paths import Paths
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.ha.daemons import taken
from kvorum.ha.daemons.freezer import Pausable, is_node_paused, read_paused
from kvorum.ha.daemons.pausing import Pausables
from kvorum.ha.model import ManagerStatus, State, label_of, vmid_of
from kvorum.ha.status.reports import Outage
from kvorum.store import Delete, Expect, Severity, Store
from kvorum.store.node_versions import node_versions

_OFF = frozenset({State.STOPPED, State.FREEZE, State.ERROR})
"""In these states, HA does not start a guest."""


class Guests(Protocol):
    """This node's guests."""

    def describe(self, sid: str, *, is_active: bool) -> Pausable:
        """Returns what a pause must freeze and mute. An active guest runs, or may start.

        Raises ``KvorumError`` with a sentence if a pause would not contain an active guest.
        """

    async def repair(self, vmid: int, outage: Outage) -> str:
        """Resume or stop a guest whose shared disk has failed since a pause. Returns what was done, or ""."""

    def has_remains(self, vmid: int) -> bool:
        """Returns whether a guest has processes or open volumes here, or an operation works on it."""

    def notify_change(self) -> None:
        """Publish the guests' status again."""


class GuestPause(Participant):
    """The pause as pvedaemon sees it."""

    def __init__(self, store: Store, paths: Paths, guests: Guests) -> None:
        self._store = store
        self._paths = paths
        self._guests = guests
        self._deleting: asyncio.Task[None] | None = None
        self._repairs: dict[str, asyncio.Task[None]] = {}

    def listed(self, status: ManagerStatus, running: Collection[str], version: int) -> Pausables:
        """Returns the list for pve-ha-lrm. ``running`` has the ids of all guests that run here."""
        node, guests = self._store.node, []
        obstacle = node_versions(self._store).missing_feature_message(HA_PAUSE)
        for sid, entry in sorted(status.resources.items()):
            if sid not in running and node not in (entry.node, entry.target):
                continue
            try:
                guest = self._guests.describe(sid, is_active=sid in running or entry.state not in _OFF)
            except KvorumError as error:
                obstacle = obstacle or str(error)
            except ValueError as error:
                obstacle = obstacle or f"The settings of {label_of(sid)} are invalid: {error}."
            else:
                is_arriving = entry.target == node and sid not in running
                guests.append(msgspec.structs.replace(guest, is_arriving=is_arriving))
        return Pausables(tuple(guests), version, obstacle)

    def holds(self, vmid: int) -> bool:
        """Returns whether HA must leave a guest alone, because it is paused or has a takeover's mark."""
        is_marked = self._store.read(taken.path(self._store.node, vmid)) is not None
        return is_marked or self._paths.ha_pause(vmid).exists()

    def announce(self) -> None:
        """Show that guests have been paused or resumed."""
        self._guests.notify_change()

    def repair_resumed(
        self, outage: Outage, status: ManagerStatus, log: Callable[[str, Severity], None]
    ) -> None:
        """Begin to repair each guest that a pause has left with a failed disk, if HA would restart it."""

        async def repair(sid: str) -> None:
            with contextlib.suppress(KvorumError):  # the agent's next step tries again
                if done := await self._guests.repair(vmid_of(sid), outage):
                    log(f"HA: {sid} {done}", Severity.WARNING)

        self._repairs = {sid: task for sid, task in self._repairs.items() if not task.done()}
        for sid in set(outage.resumed) - self._repairs.keys():
            entry = status.resources.get(sid)
            if entry is not None and (entry.node, entry.state) == (self._store.node, State.STARTED):
                self._repairs[sid] = asyncio.create_task(repair(sid), name=f"HA: repair {sid}")

    def tidy_marks(self, busy: Collection[str]) -> bool:
        """Begin to delete the marks that have done their work. Returns whether this node has any marks.

        ``busy`` has the resources for which the agent runs a job.
        """
        marked, with_job = taken.marked(self._store), set(map(vmid_of, busy))
        done = [vmid for vmid in marked if self._is_done(vmid, has_job=vmid in with_job)]
        if done and (self._deleting is None or self._deleting.done()):
            paths = [taken.path(self._store.node, vmid) for vmid in done]
            expected = [Expect.as_read(path, self._store.read(path)) for path in paths]
            self._deleting = asyncio.create_task(self._delete(expected), name="HA: delete marks")
        return bool(marked)

    def _is_done(self, vmid: int, *, has_job: bool) -> bool:
        # A takeover comes after the pause or the reset. So without a pause, the node has booted since.
        if not self._paths.ha_pause(vmid).exists():
            return True
        paused = read_paused(self._paths, vmid)
        return paused is not None and paused.is_killed and not (has_job or self._guests.has_remains(vmid))

    async def _delete(self, marks: list[Expect]) -> None:
        with contextlib.suppress(KvorumError):  # the agent's next step tries again
            await self._store.transact([Delete(mark.path) for mark in marks], marks, who="root@pam")

    def pause_of(self, vmid: int) -> str:
        """Returns the text for a paused guest's status."""
        if (paused := read_paused(self._paths, vmid)) is None:
            return ""
        since = time.strftime("%H:%M:%S", time.localtime(paused.onset.paused_at))
        remedy = "; to resume it, run 'pvecm adopt'" if self._store.membership.forced else ""
        return f"paused by HA since {since}, because {self._store.node} has no majority{remedy}"

    def check_arrival(self, vmid: int) -> None:
        """Refuse every guest while the node is paused, because the pause would not cover a further one."""
        if is_node_paused(self._paths):
            error = KvorumError(f"node '{self._store.node}' has paused its HA guests, and takes no guest now")
            raise error.meaning(Failure.TRY_AGAIN)

    async def prepare(self, operation: Operation) -> None:
        """Kill a paused guest that is to be stopped, because it can't answer a request to end."""
        if operation.kind is Kind.STOP and (paused := read_paused(self._paths, operation.vmid)) is not None:
            with contextlib.suppress(OSError):  # the stop then takes its slower way
                Cgroup(Path(paused.guest.cgroup)).kill()
