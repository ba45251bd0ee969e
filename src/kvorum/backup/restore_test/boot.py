"""Starts test VMs, observes whether they boot, and removes them.

A VM counts as booted when its guest agent answers. A VM without an agent counts as booted if it reads
``LEAST_READ_BYTES`` from its disks and is still running ``SETTLE_S`` seconds later.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any, cast

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.backup.errors import BackupError
from kvorum.core import durable
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.intents import IntentLog
from kvorum.core.reconciler import until
from kvorum.core.recovery import DaemonLog, Pending
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Origin
from kvorum.guests.operations.destroy import Removal

AGENT_DEADLINE_S = 600.0
READ_DEADLINE_S = 180.0
SETTLE_S = 20.0
"""A VM without a guest agent counts as booted after it has run for this many seconds.

The time starts when the VM has read ``LEAST_READ_BYTES`` from its disks.
"""
LEAST_READ_BYTES = 4 << 20
"""The number of bytes that a VM must read from its disks to show that it has found an operating system.

A boot loader that finds no operating system reads less than this, and every kernel is larger.
"""
_POLL_EVERY_S = 1.0


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """A test VM that exists or is about to be made."""

    vmid: int
    name: str


def _describe(manager: GuestManager, record: Record) -> Pending:
    return Pending(f"the test {manager.label(record.vmid)} ({record.name}) was not removed", record.vmid)


class TestVms:
    """Creates, boots and removes test VMs on this node.

    Tests of backups and tests of replicas each have their own instance of this class. Each VM is recorded in
    ``folder`` before it is created, so that it is removed even if the daemon dies.
    """

    def __init__(self, manager: GuestManager, removal: Removal, folder: Path, origin: Origin) -> None:
        self._manager = manager
        self._origin = origin
        self._removal = removal
        self._intents = IntentLog(folder, Record)
        self.finisher = self._intents.finisher("test VMs", self._remove, partial(_describe, manager))

    async def boot(
        self,
        vmid: int,
        name: str,
        create: Callable[[], Awaitable[None]],
        log: TaskLog,
        judge: Callable[[str], Awaitable[str]] | None = None,
    ) -> str:
        """Create a VM by calling ``create``, start the VM, and wait until it has booted.

        Returns a message that says how the boot was detected. ``judge`` may then look at the running VM,
        and returns the message in its place. The VM is always removed afterwards, even after an error.
        """
        with self._intents.operation(str(vmid)) as intent:
            record = Record(vmid=vmid, name=name)
            await durable.in_thread(intent.write, record)
            try:
                await create()
                await self._manager.start(vmid, origin=self._origin, log_line=log.line)
                booted = await wait_for_boot(self._manager, vmid)
                return await judge(booted) if judge else booted
            finally:
                await asyncio.shield(self._intents.finish_one(intent, record, self._remove, log.warn))

    async def _remove(self, record: Record) -> None:
        registry = self._manager.registry
        if not registry.exists(record.vmid) or registry.config(record.vmid).name != record.name:
            return
        await self._manager.stop(record.vmid, origin=self._origin, skiplock=True)
        await self._removal.destroy(
            record.vmid, origin=self._origin, skiplock=True, who="root@pam", log=DaemonLog()
        )


async def wait_for_boot(manager: GuestManager, vmid: int) -> str:
    """Wait until a newly started VM has booted, and return a message that says how the boot was detected.

    Raises ``BackupError`` if the VM does not boot.
    """
    started_at = time.monotonic()
    if manager.type_of(vmid) is GuestType.CONTAINER:
        return await _keeps_running(manager, vmid)

    async def has_read() -> bool:
        if not (is_enough := await _read_bytes(manager, vmid) >= LEAST_READ_BYTES):
            _check_reads(manager, vmid, started_at)
        return is_enough

    async def has_answered() -> bool:
        if await _agent_answers(manager, vmid):
            return True
        await has_read()
        if _check_running(manager, vmid, started_at) > AGENT_DEADLINE_S:
            raise BackupError(
                f"the VM started, but its guest agent did not answer within {AGENT_DEADLINE_S:g} s; "
                "if the VM has no agent, set agent to 0"
            )
        return False

    if manager.require_qemu(vmid).config.agent.enabled:
        await until(has_answered, every_s=_POLL_EVERY_S)
        return f"the guest agent answered {time.monotonic() - started_at:.0f} s after the start"
    await until(has_read, every_s=_POLL_EVERY_S)
    settled_s = time.monotonic() - started_at + SETTLE_S
    await until(lambda: _check_running(manager, vmid, started_at) >= settled_s, every_s=_POLL_EVERY_S)
    read_bytes, elapsed = await _read_bytes(manager, vmid), _check_running(manager, vmid, started_at)
    return (
        f"the VM read {read_bytes >> 20} MiB from its disks and was still running after {elapsed:.0f} s; "
        "it has no guest agent that could confirm more"
    )


async def _keeps_running(manager: GuestManager, vmid: int) -> str:
    """A container counts as booted if its first process still runs after ``SETTLE_S``."""
    started_at = time.monotonic()

    def result() -> str:
        elapsed, guest = time.monotonic() - started_at, manager.running(vmid)
        if guest is None or guest.status != "running":
            raise BackupError(f"the container stopped by itself {elapsed:.0f} s after its start")
        if elapsed >= SETTLE_S:
            return f"the container was still running {elapsed:.0f} s after its start"
        return ""

    return await until(result, every_s=_POLL_EVERY_S)


def _check_reads(manager: GuestManager, vmid: int, started_at: float) -> None:
    """Raise ``BackupError`` if the VM has stopped, or was started more than ``READ_DEADLINE_S`` ago.

    Call this only while the VM has read less than ``LEAST_READ_BYTES`` from its disks. A VM that has read so
    little by the deadline has probably found no operating system.
    """
    if _check_running(manager, vmid, started_at) > READ_DEADLINE_S:
        raise BackupError(
            f"the VM started, but read less than {LEAST_READ_BYTES >> 20} MiB from its disks within "
            f"{READ_DEADLINE_S:g} s, so it probably found no operating system"
        )


def _check_running(manager: GuestManager, vmid: int, started_at: float) -> float:
    """Returns the seconds since ``started_at``. Raises ``BackupError`` if the VM is no longer running."""
    elapsed = time.monotonic() - started_at
    guest = manager.qemu(vmid)
    if guest is None or guest.process.ended.is_set():
        raise BackupError(f"the VM stopped by itself {elapsed:.0f} s after its start")
    if guest.status != "running":
        reason = guest.io_error_message or guest.status
        raise BackupError(f"the VM did not keep running: {reason}")
    return elapsed


async def _agent_answers(manager: GuestManager, vmid: int) -> bool:
    try:
        await manager.agent(vmid).execute("guest-ping")
    except GuestError:
        return False
    return True


async def _read_bytes(manager: GuestManager, vmid: int) -> int:
    """Returns the number of bytes that the guest has read from its drives, or 0 if QEMU does not answer."""
    guest = manager.qemu(vmid)
    if guest is None:
        return 0
    try:
        rows = cast(list[dict[str, Any]], await guest.monitor.execute("query-blockstats"))
    except GuestError:
        return 0
    return sum(int(row["stats"]["rd_bytes"]) for row in rows if row.get("qdev"))
