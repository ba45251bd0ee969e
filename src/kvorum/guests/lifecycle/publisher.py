"""Publishes the status records of this node's guests to the cluster."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection

from kvorum.core import clock
from kvorum.core.guest_types import GuestType
from kvorum.core.reconciler import TICK_S, Reconciler, Signal, running
from kvorum.guests.lifecycle import stray_qemus
from kvorum.guests.lifecycle.stray_qemus import StrayReporter
from kvorum.guests.model.status.records import Records
from kvorum.guests.model.status.statistics import KEY, SILENT, encode_records
from kvorum.store import Store, viewers

log = logging.getLogger(__name__)

SETTLE_S = 0.1
"""Merges a flood of events, and keeps the work out of a guest's short pause, as in a migration."""
BOOT_S = 30
"""The figures of a guest change quickly for this long after its start."""
TTL_S, VIEWED_TTL_S = 30.0, 15.0
"""How long the guests of a lost node are still shown as they were."""


class Publisher:
    """Publishes the records after each change, and while guests run also at each tick, or faster for a page.

    ``vmids`` are the running guests. ``report_crash`` gets a message if one of them has no configuration on
    this node. ``tidy`` is called before each publication.
    """

    def __init__(
        self, store: Store, records: Records, vmids: Collection[int], report_crash: Callable[[str], None],
        tidy: Callable[[], None],
    ) -> None:  # fmt: skip
        self._store, self._records, self._vmids = store, records, vmids
        self._report_crash, self._tidy = report_crash, tidy
        self._strays = StrayReporter()
        self.changes = Signal()
        """See ``GuestManager.changes``."""
        self.guest_events = Signal()
        """See ``Running.on_change``."""
        self.states = Signal()
        """Follows a guest's event, and a change of its configuration or of the membership."""

    async def run(self) -> None:
        """Publish until cancelled."""
        store = self._store
        files = store.on_files(*(type.config_folder(store.node) for type in GuestType), "identities/")
        events = [self.guest_events.watch, files, store.watch_membership]
        changes = [self.changes.watch, self.states.watch, store.on_published(viewers.KEY)]
        async with running(Reconciler("guests' events", self._settle, on=events)):
            await Reconciler(
                "guests' status", self._publish, on=changes, every_s=TICK_S, while_=lambda: self._vmids
            ).run()

    async def _settle(self) -> None:
        await clock.sleep(SETTLE_S)
        self.states.notify()

    async def _publish(self) -> float | None:
        self._tidy()
        store, strays, own = self._store, self._records.strays(), self._records.all()
        for text in self._strays.of(strays):
            log.error("%s", text)
            self._report_crash(text)
        is_viewed = bool(self._vmids) and viewers.exist(store)
        # Publish the strays first. If a guest's configuration has just been moved away, the guest then
        # enters the list of strays before it leaves the other list, so it is never missing from both.
        for key, records in ((stray_qemus.KEY, strays), (KEY, own)):
            data = encode_records(records)
            store.keep_published(key, data, VIEWED_TTL_S if is_viewed else TTL_S)
        # No event tells that a migration has left a stray, that one was unmounted, or that QEMU got SIGCONT.
        steady = sum(record.uptime >= BOOT_S and record.qmpstatus != SILENT for record in own)
        return viewers.LIVELY_S if is_viewed or strays or steady < len(self._vmids) else None
