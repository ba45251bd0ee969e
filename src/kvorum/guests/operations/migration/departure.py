"""Ends the source's QEMU in the background after a guest has migrated to another node.

The guest already runs on the target, so the migration doesn't wait for the old QEMU to exit. If the daemon
exits before it has ended that QEMU, the restarted daemon ends it (``recovery.recover_source``).
"""

from __future__ import annotations

import asyncio
import logging

from kvorum.core.background import start_task
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin

log = logging.getLogger(__name__)

_tasks: set[asyncio.Task[None]] = set()


def end_soon(manager: GuestManager, vmid: int, target: str) -> None:
    """End the guest's QEMU on this node in the background."""
    if (guest := manager.qemu(vmid)) is not None:
        guest.end_reason = f"migrated to '{target}'"
        start_task(_end(manager, vmid, target), keep_in=_tasks, name=f"end {vmid}")


async def until_gone(manager: GuestManager, vmid: int) -> None:
    """End the old QEMU of a guest that has just migrated away from this node, and wait until it has exited.

    The guest can't migrate back while its old QEMU exists. Raises ``GuestError`` if QEMU does not exit.
    """
    guest = manager.vm(vmid)
    if guest is not None and guest.end_reason:
        async with manager.gate.hold(_departure(vmid, manager.store.node)):
            await manager.end(vmid, guest.end_reason)


def _departure(vmid: int, target: str) -> Operation:
    return Operation(Kind.DEPART, vmid, Origin.RECOVERY, f"migrate to {target}")


async def _end(manager: GuestManager, vmid: int, target: str) -> None:
    try:
        async with manager.gate.hold(_departure(vmid, target)):
            await manager.end(vmid, f"migrated to '{target}'")
    except KvorumError as error:
        log.error(
            "VM %d was migrated to '%s', but its QEMU on this node did not end: %s", vmid, target, error
        )
