"""Advances the update's record, on whichever node holds the lease.

The lease only keeps the nodes from doing the same work. Safety comes from the write of each step, which fails
if the record has changed since the step's facts were collected.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time

from kvorum.core import clock
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.reconciler import Reconciler, until
from kvorum.core.waiting import until_first
from kvorum.ha.manager.orders import MaintenanceOrder, render_order
from kvorum.ha.settings.changes import COMMANDS
from kvorum.store import Edit, Store, edit_files
from kvorum.workflows.rolling_update import stored
from kvorum.workflows.rolling_update.record import FILE, Record, encode
from kvorum.workflows.rolling_update.steps import Outcome, needs_driver, step, without_facts
from kvorum.workflows.rolling_update.survey import Survey

LEASE, LEASE_S = "cluster-update", 20.0
POLL_S = 2.0
"""The pause between two looks at the cluster, because no event tells of a node's guests and services."""
RELEASE_S = 2.0


class Driver:
    """Takes the steps of an update, whenever no other node does."""

    def __init__(self, store: Store, survey: Survey) -> None:
        self._store, self._survey = store, survey
        self.reconciler = Reconciler(
            "the cluster's update", self._drive_if_due, on=[store.on_files(FILE)], retry_s=POLL_S
        )
        self._owner = f"{store.node}-{secrets.token_hex(8)}"
        self._last: Record | None = None
        """The record that the last step left."""
        self._stalled_since = 0.0

    async def _drive_if_due(self) -> float | None:
        try:
            if self._due() is not None:
                await self._drive()
        except Conflict:  # another node drives
            return POLL_S
        return None

    def _due(self) -> Record | None:
        record = stored.read_usable(self._store)
        return record if record is not None and needs_driver(record) else None

    async def _drive(self) -> None:
        await self._hold()
        try:
            for ended in await until_first(
                asyncio.create_task(self._renew()), asyncio.create_task(self._steps())
            ):
                ended.result()
        finally:
            with contextlib.suppress(KvorumError, TimeoutError):
                async with asyncio.timeout(RELEASE_S):
                    await self._store.release_lease(LEASE, self._owner)

    async def _hold(self) -> None:
        await self._store.hold(LEASE, self._owner, LEASE_S)

    async def _renew(self) -> None:
        """Keep the lease, until a renewal raises ``KvorumError``."""
        await clock.sleep(LEASE_S / 3)
        await until(self._hold, every_s=LEASE_S / 3)

    async def _steps(self) -> None:
        while (record := self._due()) is not None:
            if record != self._last:
                self._last, self._stalled_since = record, time.monotonic()
            outcome = await self._decide(record)
            with contextlib.suppress(Conflict):
                await self._commit(record, outcome)
                self._last = outcome.record
            if not outcome.is_stalled:
                self._stalled_since = time.monotonic()
            if outcome.record == record:
                with contextlib.suppress(TimeoutError):
                    await until(lambda: self._due() != self._last, on=self.reconciler.on, within_s=POLL_S)

    async def _decide(self, record: Record) -> Outcome:
        asked, full = self._store.membership.nodes, [record.turn.node] if record.turn else []
        if record.order is not None:
            asked, full = (record.order.node,), []
        try:
            cluster = await self._survey.cluster(asked, full)
        except KvorumError as error:
            return without_facts(record, str(error), time.time(), time.monotonic() - self._stalled_since)
        return step(record, cluster, time.time(), time.monotonic() - self._stalled_since)

    async def _commit(self, before: Record, outcome: Outcome) -> None:
        """Write the step. Raises ``Conflict`` if the stored record is no longer ``before``."""

        def change(files: Edit) -> None:
            files.original(FILE)
            if stored.read_usable(self._store) != before:
                raise Conflict("the record has changed")
            if outcome.record != before:
                files.write(FILE, encode(outcome.record))
            if outcome.maintenance is not None:
                queued = [
                    *files.text(COMMANDS).splitlines(),
                    render_order(MaintenanceOrder(*outcome.maintenance)),
                ]
                files.write(COMMANDS, "".join(f"{line}\n" for line in queued))

        await edit_files(self._store, change, who=stored.WHO)
