"""Publishes the status records of this node's guests to the cluster."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable

from kvorum.core.errors import KvorumError
from kvorum.guests.status.records import Records
from kvorum.guests.status.statistics import INTERVAL_S, KEY, TTL_S, encode_records
from kvorum.lifecycle import stray_qemus
from kvorum.lifecycle.stray_qemus import StrayReporter
from kvorum.store import Store
from kvorum.store.node_versions import node_versions

log = logging.getLogger(__name__)


class Publisher:
    """Publishes the guests' status records every ``INTERVAL_S``, and whenever a guest has started or ended.

    If a guest runs on this node although the node has no configuration for it, the publisher calls
    ``report_crash`` with a message.
    """

    def __init__(self, store: Store, records: Records, report_crash: Callable[[str], None]) -> None:
        self._store = store
        self._records = records
        self._report_crash = report_crash
        self._strays = StrayReporter()
        self._changed = asyncio.Event()
        self._next_change = asyncio.Event()
        """Wakes the readers of ``changes``. It is never cleared, but replaced."""

    def notify_change(self) -> None:
        """Make ``publish`` stop waiting, so that the guests' status is published again at once.

        Also wakes the readers of ``changes``.
        """
        self._changed.set()
        self._next_change.set()
        self._next_change = asyncio.Event()

    async def changes(self) -> AsyncIterator[None]:
        """Yields at once, and then after each ``notify_change``. Changes in quick succession count as one."""
        while True:
            change = self._next_change
            yield
            await change.wait()

    async def publish(self) -> None:
        """Publish the guests' status once, then wait for the next interval or for ``notify_change``."""
        due = asyncio.get_running_loop().time() + INTERVAL_S
        self._changed.clear()
        strays = self._records.strays()
        for text in self._strays.of(strays):
            log.error("%s", text)
            self._report_crash(text)
        with contextlib.suppress(KvorumError):
            # Publish the strays first. If a guest's configuration has just been moved away, the guest then
            # enters the list of strays before it leaves the other list, so it is never missing from both.
            compressed = not node_versions(self._store).too_old("0.2")
            for key, records in ((stray_qemus.KEY, strays), (KEY, self._records.all())):
                await self._store.publish(key, encode_records(records, compressed=compressed), TTL_S)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(due):
                await self._changed.wait()
