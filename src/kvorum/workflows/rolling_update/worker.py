"""Carries out the update's orders for this node.

The worker marks an order as taken before it acts, and writes the result afterwards. A daemon that starts and
finds a taken order follows the installation that is under way, reboots only if the boot id is still the same,
and reports any other action as interrupted.
"""

from __future__ import annotations

import logging

from kvorum.api.tasks import TaskRunner
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, until
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import containers
from kvorum.guests.operations.migration.migrations import MigrationRequest, Migrations
from kvorum.workflows.rolling_update import control, stored
from kvorum.workflows.rolling_update.local import LocalNode
from kvorum.workflows.rolling_update.record import FILE, Action, Order, Record, Result
from kvorum.workflows.rolling_update.survey import voters

log = logging.getLogger(__name__)

RETRY_S = 2.0
AFTER_FAILURE_S = 3.0
"""The pause before a guest's failure is reported, so that the next attempt does not meet the same cause."""


class _Refused(KvorumError):
    """The node has not begun its order, because the cluster or the node is not ready for it."""


class Worker:
    """Waits for orders, and carries them out one at a time."""

    def __init__(
        self, local: LocalNode, manager: GuestManager, migrations: Migrations, tasks: TaskRunner
    ) -> None:
        self._local, self._manager, self._migrations, self._tasks = local, manager, migrations, tasks
        self._store = manager.store
        self.reconciler = Reconciler("update orders", self._step, on=[self._store.on_files(FILE)])
        self._rebooted_for: tuple[int, int] | None = None

    async def _step(self) -> None:
        if (record := stored.read_usable(self._store)) is None:
            return
        order = control.due_order(record, self._store.node, self._local.host.boot_id())
        if order is not None and self._rebooted_for != (record.started, order.number):
            await self._work(record, order)

    async def _work(self, record: Record, order: Order) -> None:
        # The write also proves that this node's copy of the record is up to date.
        if not await self._note(record, taken=True):
            return
        try:
            match order.action:
                case Action.REBOOT:
                    if obstacle := await self._local.packages.boot_obstacle():
                        raise _Refused(obstacle)
                    await self._check(record)
                    await self._local.reboot()
                    self._rebooted_for = record.started, order.number
                    return
                case Action.INSTALL:
                    await self._install(record, order)
                case _:
                    await self._on_guest(record, order)
        except _Refused as refusal:
            await clock.sleep(AFTER_FAILURE_S)
            await self._note(record, result=Result.REFUSED, error=str(refusal))
        except KvorumError as error:
            await clock.sleep(AFTER_FAILURE_S if order.vmid else 0)
            await self._note(record, result=Result.FAILED, error=str(error).partition("\n")[0])
        else:
            await self._note(record, result=Result.OK)

    async def _note(self, given: Record, **changes: object) -> bool:
        """Change the order of ``given``, waiting for quorum if need be. Returns false if it is withdrawn."""
        is_noted = False

        async def is_over() -> bool:
            nonlocal is_noted
            try:
                is_noted = await stored.change(
                    self._store, lambda now: now and control.with_order(now, given, **changes)
                )
            except KvorumError as error:
                log.info("can't write the record of the cluster's update: %s", error)
                return stored.read_usable(self._store) is None
            return True

        await until(is_over, every_s=RETRY_S)
        return is_noted

    async def _check(self, record: Record) -> None:
        shape = await voters(self._store)
        running, container_ids = self._local.running(), containers(self._store.guests())
        if reason := control.refusal(
            record, shape, running, container_ids, is_closing=self._local.is_closing
        ):
            raise _Refused(reason)
        if work := self._local.work():
            raise _Refused(f"the task {work} has started there")

    async def _install(self, record: Record, order: Order) -> None:
        packages = self._local.packages
        upid = await packages.last_installation()
        if order.earlier is None or upid == order.earlier:
            if not await self._note(record, earlier=upid):
                return
            await self._check(record)
            upid = packages.install(record.user)
        await self._follow(record, upid)

    async def _on_guest(self, record: Record, order: Order) -> None:
        if order.taken:
            raise KvorumError(f"pvedaemon on {order.node} has restarted meanwhile")
        if order.action is Action.MIGRATE:
            work = self._migrations.submit(
                MigrationRequest(order.vmid, order.target, Origin.BULK, record.user)
            )
        else:
            work = power.submit(
                self._manager, Operation(Kind.START, order.vmid, Origin.BULK, who=record.user)
            )
        await self._follow(record, self._tasks.start(work, record.user))

    async def _follow(self, record: Record, upid: str) -> None:
        await self._note(record, upid=upid)
        if not (ended := await self._tasks.wait(upid)).succeeded:
            raise KvorumError(ended.status)
