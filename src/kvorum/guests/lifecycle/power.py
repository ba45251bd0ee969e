"""Turns a request to start, stop, pause or resume a guest into a task::

    work = power.submit(manager, Operation(Kind.START, vmid, Origin.USER, who=who))

Users, bulk actions, HA and the host's boot all use this function. If HA manages the guest, the task may be a
request to HA.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace

from kvorum.api.declaration import TaskLog, Work
from kvorum.core import node_memory
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Failure, KvorumError
from kvorum.core.guest_errors import GuestConfigError, GuestError, WritesLost
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.model.vm_config import VmConfig
from kvorum.storage.space import size_text

SWITCH_OFF_S = 60.0
SHUTDOWN = "Shut a running guest down first, and stop it after a minute. This needs VM.PowerMgmt."
"""The description of the parameter ``shutdown``."""
_USERS = (Origin.USER, Origin.BULK)
_MANY_GUESTS = (Origin.BULK, Origin.HOST)
"""The origins that skip a guest which is already in the wanted state."""
_RESULTS = {
    Kind.STOP: "is stopped",
    Kind.SHUTDOWN: "is shut down",
    Kind.RESET: "is reset",
    Kind.SUSPEND: "is paused",
    Kind.RESUME: "runs again",
}


def submit(manager: GuestManager, operation: Operation) -> Work:
    """Returns the task that carries out the operation. Raises ``KvorumError`` if the operation can't run."""
    vmid, kind = operation.vmid, operation.kind
    manager.check_known(vmid)
    if kind is Kind.RESUME and manager.registry.lock(vmid) == SUSPENDED and manager.running(vmid) is None:
        work = submit(manager, replace(operation, kind=Kind.START))
        return replace(work, type="qmresume") if work.type == "qmstart" else work
    name, action = _ACTIONS[kind]

    async def run(log: TaskLog) -> None:
        if _cancels_restart(manager, operation):
            manager.crashes.end(vmid)
            manager.notify_change()
            log.line(f"{manager.label(vmid)} has failed, and is not restarted any more")
        elif reason := _reason_to_skip(manager, operation):
            log.line(reason)
        else:
            await action(manager, operation, log)

    work = Work(manager.type_of(vmid).tasks + name, str(vmid), run)
    if _reason_to_skip(manager, operation):
        return manager.gate.take_over(operation) or work
    work = manager.gate.submit(operation, work, lambda: _check(manager, operation))
    if kind in _RESULTS:
        work = replace(work, result=f"{manager.label(vmid)} {_RESULTS[kind]}")
    return _ending_crash(manager, vmid, work) if kind is Kind.STOP and operation.origin in _USERS else work


def awaits_restart(manager: GuestManager, vmid: int) -> bool:
    """Returns whether a guest is an application with ``onboot`` that is off because it has failed."""
    if manager.crashes.current(vmid) is None:
        return False
    try:
        config = manager.registry.config(vmid)
    except KvorumError:
        return False
    return isinstance(config, ContainerConfig) and config.flag("onboot") and not config.boots_a_system


def _cancels_restart(manager: GuestManager, operation: Operation) -> bool:
    """A user's shutdown also holds for an application that it finds in the pause before a restart."""
    is_asked_for = operation.kind is Kind.SHUTDOWN and operation.origin in _USERS
    return is_asked_for and awaits_restart(manager, operation.vmid)


def _ending_crash(manager: GuestManager, vmid: int, stop: Work) -> Work:
    """After a user's stop, a crashed guest is simply off. That also holds if HA carries the stop out."""

    async def run(log: TaskLog) -> None:
        await stop.run(log)
        manager.crashes.end(vmid)
        manager.notify_change()

    return replace(stop, run=run)


async def start(
    manager: GuestManager, vmid: int, who: str, log: TaskLog, origin: Origin = Origin.USER
) -> None:
    """Start a guest as the last step of another task, such as a restore. Raises ``KvorumError``."""
    await submit(manager, Operation(Kind.START, vmid, origin, who=who)).run(log)


async def switch_off(manager: GuestManager, vmid: int, who: str, log: TaskLog) -> bool:
    """End a guest that goes back to an earlier state. Returns whether it ran. Raises ``KvorumError``."""
    if manager.running(vmid) is None:
        return False
    log.line(f"shutting {manager.label(vmid)} down")
    operation = Operation(Kind.SHUTDOWN, vmid, Origin.USER, who=who, timeout=SWITCH_OFF_S, force=True)
    await submit(manager, operation).run(log)
    return True


@contextlib.asynccontextmanager
async def switched_off(
    manager: GuestManager, vmid: int, who: str, log: TaskLog, *, wanted: bool
) -> AsyncIterator[None]:
    """Like ``switch_off``, if ``wanted``. If the block fails and leaves no lock, the guest starts again."""
    has_run = wanted and await switch_off(manager, vmid, who, log)
    try:
        yield
    except asyncio.CancelledError:
        if has_run:
            log.warn(f"{manager.label(vmid)} was shut down for this task, and stays off")
        raise
    except Exception:
        try:
            if has_run and not manager.registry.lock(vmid):
                log.line(f"starting {manager.label(vmid)} again")
                await start(manager, vmid, who, log)
        except KvorumError as error:
            log.warn(f"{manager.label(vmid)} stays off: {error}")
        raise


def _reason_to_skip(manager: GuestManager, operation: Operation) -> str:
    vmid, runs = operation.vmid, manager.running(operation.vmid) is not None
    if operation.origin not in _MANY_GUESTS or runs != (operation.kind is Kind.START):
        return ""
    return f"{manager.label(vmid)} is {'already' if runs else 'not'} running"


def _check(manager: GuestManager, operation: Operation) -> None:
    vmid = operation.vmid
    if operation.kind is Kind.STOP or _cancels_restart(manager, operation):
        return
    if operation.kind is not Kind.START:
        manager.require_running(vmid)
        if operation.kind is Kind.REBOOT:
            _check_next_start(manager, vmid)
        return
    manager.check_off(vmid)
    config = manager.registry.config(vmid)
    if config.template:
        error = GuestConfigError(f"{config.label} is a template; clone it and start the clone")
        raise error.meaning(Failure.NEVER)
    config.applied().check_complete()


def _check_next_start(manager: GuestManager, vmid: int) -> None:
    """Refuse a reboot whose start would fail, because that would leave a working guest off."""
    present = manager.registry.config(vmid)
    (config := present.applied()).check_complete()
    if not (isinstance(present, VmConfig) and isinstance(config, VmConfig)):
        return
    if config.memory_mib > present.memory_mib and not node_memory.could_give(config.memory_mib << 20):
        node = manager.store.node
        size, total = size_text(config.memory_mib << 20), size_text(node_memory.read().total)
        raise GuestError(
            f"{config.label} keeps running, because it could not start with {size} of memory on node "
            f"'{node}', which has only {total}; give it less memory first"
        ).because(ErrorCode.MEMORY_EXCEEDS_NODE, size=size, node=node, total=total)


async def _check_cds(manager: GuestManager, vmid: int) -> None:
    """Refuse a reboot if an ISO image has been deleted. The running VM still has it open."""
    config = manager.registry.config(vmid).applied()
    for key, disk in config.disks.items():
        if (volume := disk.volume) is None or not disk.is_cdrom or is_cloudinit(disk):
            continue
        try:
            if await manager.storages.of(volume).exists(volume):
                continue
        except KvorumError:
            continue  # a hook script may yet make the storage available
        raise GuestError(
            f"{config.label} keeps running, because it could not start without the missing '{volume}'; take "
            f"that out of {key} first"
        ).because(ErrorCode.REBOOT_WOULD_FAIL, vmid=vmid, volume=str(volume))


async def _start(manager: GuestManager, op: Operation, log: TaskLog) -> None:
    await manager.gate.before_start(op, log)
    await manager.start(op.vmid, origin=op.origin, skiplock=op.skiplock, log_line=log.line)


async def _stop(manager: GuestManager, op: Operation, log: TaskLog) -> None:
    loss = await manager.stop(
        op.vmid, origin=op.origin, skiplock=op.skiplock, without_quorum=op.without_quorum, log_line=log.line
    )
    if loss:
        log.warn(str(loss))


async def _shut_down(manager: GuestManager, op: Operation, log: TaskLog) -> None:
    await manager.shutdown(op, log.line)


async def _reboot(manager: GuestManager, op: Operation, log: TaskLog) -> None:
    start = Operation(Kind.START, op.vmid, op.origin, who=op.who, ends_reboot=True)
    await _check_cds(manager, op.vmid)
    try:
        await manager.shutdown(op, log.line)
    except WritesLost as loss:
        log.line(str(loss))  # the start may fail with an error of its own
        await submit(manager, start).run(log)
        raise
    await submit(manager, start).run(log)


async def _reset(manager: GuestManager, op: Operation, log: TaskLog) -> None:
    await manager.reset(op.vmid, skiplock=op.skiplock)


async def _suspend(manager: GuestManager, op: Operation, log: TaskLog) -> None:
    await manager.suspend(op.vmid, origin=op.origin, skiplock=op.skiplock)


async def _resume(manager: GuestManager, op: Operation, log: TaskLog) -> None:
    await manager.resume(op.vmid, origin=op.origin, skiplock=op.skiplock)


_ACTIONS: dict[Kind, tuple[str, Callable[[GuestManager, Operation, TaskLog], Awaitable[None]]]] = {
    Kind.START: ("start", _start),
    Kind.STOP: ("stop", _stop),
    Kind.SHUTDOWN: ("shutdown", _shut_down),
    Kind.REBOOT: ("reboot", _reboot),
    Kind.RESET: ("reset", _reset),
    Kind.SUSPEND: ("suspend", _suspend),
    Kind.RESUME: ("resume", _resume),
}
"""For each kind: the end of its task's type, and what the task does."""
