"""Starts a container again that a task has shut down, on whichever node has it afterwards."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.errors import KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.guest_errors import GuestError
from kvorum.core.intents import IntentLog
from kvorum.core.reconciler import until
from kvorum.core.recovery import DaemonLog, Pending
from kvorum.core.task_lines import detail
from kvorum.guests.gate import Origin
from kvorum.interface import Peers, TaskLog
from kvorum.lifecycle import power
from kvorum.lifecycle.manager import GuestManager
from kvorum.operations.migration.options import SHUTDOWN_S

START_S = 600.0
UNLOCK_S = 10.0


class Record(msgspec.Struct, frozen=True):
    """A container that must be started again."""

    vmid: int


class Restarts:
    """Each start is tried once, but waits for the end of an outage.

    ``directory`` must not outlive a reboot, after which ``onboot`` decides.
    """

    def __init__(self, manager: GuestManager, peers: Peers, directory: Path) -> None:
        self._manager = manager
        self._peers = peers
        self._intents = IntentLog(directory, Record)
        self.finisher = self._intents.finisher("restarts of containers", self._finish, _describe)

    @contextlib.asynccontextmanager
    async def afterwards(
        self, vmid: int, log: TaskLog, outcome: str = "is migrated"
    ) -> AsyncIterator[Callable[[], Awaitable[bool]]]:
        """Start a container when the block ends, or by the yielded function. Raises ``KvorumError``."""
        with self._intents.operation(str(vmid)) as intent:
            errors: list[KvorumError] = []

            async def start() -> bool:
                """Returns whether the start has succeeded."""
                if intent.record is not None and not errors:
                    try:
                        await self._start(vmid, log)
                    except KvorumError as error:
                        errors.append(error)
                        if self._must_wait(vmid, error):
                            log.line(f"CT {vmid} starts as soon as the cluster has quorum again")
                            return False
                    await durable.in_thread(intent.remove)
                return not errors

            await durable.in_thread(intent.write, Record(vmid))
            try:
                yield start
            except BaseException:
                await asyncio.shield(start())
                for error in errors:
                    log.warn(f"CT {vmid} did not start again: {error}")
                raise
            await start()
            if errors:
                raise GuestError(f"CT {vmid} {outcome}, but did not start: {errors[0]}") from errors[0]

    async def _start(self, vmid: int, log: TaskLog) -> None:
        if (node := self._manager.registry.owner(vmid)) == self._manager.store.node:
            await start_here(self._manager, vmid, log)
        elif node is not None:
            await self._peers.call(
                node, "POST", f"/kvorum/nodes/{node}/incoming/{vmid}/start", {}, timeout=START_S
            )
            log.line(detail(f"CT {vmid} runs on node '{node}'"))

    def _must_wait(self, vmid: int, error: KvorumError) -> bool:
        """Returns whether an outage has prevented a start, perhaps by the lock that a migration has left."""
        manager = self._manager
        is_cut_off = isinstance(error, NoQuorum | OutcomeUnknown) or not manager.store.membership.quorate
        return manager.running(vmid) is None and (is_cut_off or manager.registry.lock(vmid) == "migrate")

    async def _finish(self, record: Record) -> None:
        with contextlib.suppress(TimeoutError):  # the shutdown may still be under way
            async with asyncio.timeout(SHUTDOWN_S):
                await until(lambda: not self._manager.running(record.vmid), on=[self._manager.changes])
        registry, changes = self._manager.registry, self._manager.store.on_files("nodes")
        with contextlib.suppress(TimeoutError):  # another finisher removes the lock
            await until(lambda: registry.lock(record.vmid) != "migrate", on=[changes], within_s=UNLOCK_S)
        self._manager.gate.check_quorum()
        try:
            await self._start(record.vmid, DaemonLog())
        except KvorumError as error:
            if self._must_wait(record.vmid, error):
                raise
            DaemonLog().warn(f"CT {record.vmid} was shut down for a task, and did not start: {error}")


async def start_here(manager: GuestManager, vmid: int, log: TaskLog) -> None:
    """Start a container of this node, unless it runs or HA decides about it. Raises ``KvorumError``."""
    await manager.store.transact(())  # the source may know of the commit before this node
    if manager.running(vmid) is None and not await manager.gate.started_by_others([vmid]):
        await power.start(manager, vmid, "root@pam", log, Origin.RECOVERY)


def _describe(record: Record) -> Pending:
    return Pending(f"CT {record.vmid} was shut down for a task, and not started again", record.vmid)
