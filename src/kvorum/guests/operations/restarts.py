"""Starts a guest again that a task has shut down, on whichever node has it afterwards."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec

from kvorum.api.declaration import Peers, TaskLog
from kvorum.core import durable
from kvorum.core.errors import KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.guest_errors import GuestError
from kvorum.core.intents import IntentLog
from kvorum.core.reconciler import until
from kvorum.core.recovery import DaemonLog, Pending
from kvorum.core.task_lines import detail
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Origin
from kvorum.guests.model.snapshot_tree import Step, snapshots

SHUTDOWN_S = 180
START_S = 600.0
UNLOCK_S = 10.0


class Record(msgspec.Struct, frozen=True):
    """A guest that must be started again."""

    vmid: int
    follows_rollback: bool = False


class Restarts:
    """Each start is tried once, but waits for the end of an outage.

    ``directory`` must not outlive a reboot, after which ``onboot`` decides.
    """

    def __init__(self, manager: GuestManager, peers: Peers, directory: Path) -> None:
        self._manager = manager
        self._peers = peers
        self._intents = IntentLog(directory, Record)
        self.finisher = self._intents.finisher("restarts of guests", self._finish, _describe)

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

    @contextlib.asynccontextmanager
    async def if_interrupted(self, vmid: int, log: TaskLog) -> AsyncIterator[None]:
        """Surrounds a rollback and its start. A rollback that the node completes later gets its start too."""
        with self._intents.operation(f"{vmid}-rollback") as intent:
            await durable.in_thread(intent.write, Record(vmid, follows_rollback=True))
            is_interrupted = False
            try:
                yield
            except BaseException as error:
                # After an unknown outcome, the rollback's record may still arrive.
                is_unknown = isinstance(error, OutcomeUnknown)
                if is_interrupted := is_unknown or self._is_rolling_back(vmid):
                    log.line(f"{self._manager.label(vmid)} starts as soon as the rollback has ended")
                raise
            finally:
                if not is_interrupted:
                    await durable.in_thread(intent.remove)

    def _is_rolling_back(self, vmid: int) -> bool:
        """The lock alone would not do, because an administrator may remove it."""
        registry = self._manager.registry
        return registry.exists(vmid) and any(
            each.step is Step.ROLL_BACK for each in snapshots(registry.config(vmid)).values()
        )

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

    async def _await_migration(self, vmid: int) -> None:
        with contextlib.suppress(TimeoutError):  # the shutdown may still be under way
            async with asyncio.timeout(SHUTDOWN_S):
                await until(lambda: not self._manager.running(vmid), on=[self._manager.changes])
        registry, changes = self._manager.registry, self._manager.store.on_files("nodes")
        with contextlib.suppress(TimeoutError):  # another finisher removes the lock
            await until(lambda: registry.lock(vmid) != "migrate", on=[changes], within_s=UNLOCK_S)

    async def _await_rollback(self, vmid: int) -> None:
        """Raises ``KvorumError`` if another finisher has not completed the rollback yet."""
        store = self._manager.store
        await store.transact(())  # a record that is not visible afterwards has failed
        try:
            await until(
                lambda: not self._is_rolling_back(vmid), on=[store.on_files("nodes")], within_s=UNLOCK_S
            )
        except TimeoutError:
            raise GuestError(
                f"{self._manager.label(vmid)} can't start before its rollback has ended"
            ) from None

    async def _finish(self, record: Record) -> None:
        vmid = record.vmid
        await (self._await_rollback(vmid) if record.follows_rollback else self._await_migration(vmid))
        self._manager.gate.check_quorum()
        if record.follows_rollback and not self._manager.registry.exists(vmid):
            return  # HA has taken the guest over, or it was destroyed
        try:
            await self._start(vmid, DaemonLog())
        except KvorumError as error:
            if self._must_wait(vmid, error):
                raise
            label = self._manager.label(vmid)
            DaemonLog().warn(f"{label} was shut down for a task, and did not start: {error}")


async def start_here(manager: GuestManager, vmid: int, log: TaskLog) -> None:
    """Start a guest of this node, unless it runs or HA decides about it. Raises ``KvorumError``."""
    await manager.store.transact(())  # the source may know of the commit before this node
    if manager.running(vmid) is None and not await manager.gate.started_by_others([vmid]):
        await power.start(manager, vmid, "root@pam", log, Origin.RECOVERY)


def _describe(record: Record) -> Pending:
    if record.follows_rollback:
        return Pending(f"guest {record.vmid} was not started after its rollback", record.vmid)
    return Pending(f"CT {record.vmid} was shut down for a task, and not started again", record.vmid)
