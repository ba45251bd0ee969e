"""Prevents a guest from running twice, by checking which QEMUs the other nodes report.

Each node publishes two lists: its own guests (``statistics.KEY``) and its strays (``KEY`` in this module). A
stray is a running or mounted guest whose configuration file was deleted or moved away by hand.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Iterable, Mapping

from kvorum.core import clock
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.reconciler import until
from kvorum.guests.model.registry import MOUNTED
from kvorum.guests.model.status import statistics
from kvorum.guests.model.status.statistics import GuestRecord, read_records
from kvorum.store import Store

KEY = "guests-without-configuration"
"""The key under which a node publishes its strays: the guests that run there without a configuration.

The value is a MessagePack list of ``GuestRecord``, as for ``statistics.KEY``. Later versions may add fields,
but must not change or remove any.
"""
STRAY_AFTER_S = 3.0
PROPAGATION_S = 5.0
"""How long it may take until the other nodes learn that a guest has stopped."""


def read_strays(store: Store) -> Mapping[str, list[GuestRecord]]:
    """Returns the guests that run without a configuration, by node.

    Each node publishes its own list of these guests. A node is left out if its list can't be decoded.
    """
    return read_records(store, key=KEY)


class StrayReporter:
    """Decides when to report a guest that runs on this node without its configuration.

    Each such guest is reported once, after it has been in this state for ``STRAY_AFTER_S``.
    """

    def __init__(self) -> None:
        self._since: dict[int, float] = {}
        """The time when each stray guest was first seen, by id. A reported guest has ``inf`` instead."""

    def of(self, strays: Iterable[GuestRecord]) -> list[str]:
        """Returns an error message for each guest that has run without a configuration for ``STRAY_AFTER_S``.

        Each guest is reported only once. ``strays`` must list all guests that currently run without a
        configuration.
        """
        now, messages = clock.now(), {record.vmid: record.problem for record in strays}
        self._since = {vmid: self._since.get(vmid, now) for vmid in messages}
        due = [vmid for vmid, since in self._since.items() if now - since >= STRAY_AFTER_S]
        self._since.update(dict.fromkeys(due, math.inf))
        return [messages[vmid] for vmid in due]


class StrayQemus:
    """Finds out from the published status records whether a guest is running on another online node."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def node_of(self, vmid: int, besides: str = "") -> str:
        """Returns the name of another node that runs the guest; empty if there is none.

        ``besides`` is the name of a node to ignore.
        """
        return self._find(vmid, besides)[0]

    def refusal(self, vmid: int, besides: str = "") -> str:
        """Returns the error message for an operation on a guest that runs on another node, or else ""."""
        node, record = self._find(vmid, besides)
        if record is None:
            return ""
        type = GuestType.VM if record.type == GuestType.VM.api else GuestType.CONTAINER
        state, remedy = ("runs", "stop") if record.status == "running" else ("is mounted", "unmount")
        return (
            f"{type.label(vmid)} {state} on node '{node}', but its configuration is no longer there; "
            f"{remedy} it there ('{type.command} {remedy} {vmid}'), or move the configuration back"
        )

    def _find(self, vmid: int, besides: str) -> tuple[str, GuestRecord | None]:
        store = self._store
        others = set(store.membership.online) - {store.node, besides}
        for by_node in (read_strays(store), read_records(store)):
            for node, records in by_node.items():
                for record in records if node in others else ():
                    if record.vmid == vmid and (record.status == "running" or record.lock == MOUNTED):
                        return node, record
        return "", None

    async def check_none(self, vmid: int, besides: str = "") -> None:
        """Raise ``GuestError`` if the guest runs on another node. The node ``besides`` is ignored.

        Each node publishes which guests it runs. A guest that has just stopped may still be listed as
        running. So this method waits up to ``PROPAGATION_S`` for an update before it raises the error.
        """
        store = self._store
        changes = [store.on_published(KEY), store.on_published(statistics.KEY), store.watch_membership]
        if self.node_of(vmid, besides):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PROPAGATION_S):
                    await until(lambda: not self.node_of(vmid, besides), on=changes)
        if refusal := self.refusal(vmid, besides):
            raise GuestError(refusal)
