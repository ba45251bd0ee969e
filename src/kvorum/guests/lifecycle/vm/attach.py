"""Attaches a new daemon to the QEMUs that an earlier daemon started.

QEMU continues to run if the daemon dies. The next daemon finds each QEMU through the ``RunRecord`` that was
saved for it, and adds the guest to the ``GuestManager``.
"""

from __future__ import annotations

import asyncio
import contextlib

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu.guest import RunningGuest


async def attach_all(manager: GuestManager) -> list[RunningGuest]:
    """Attach to all running guests. Returns the VMs whose QEMU waits for an incoming migration."""
    await manager.attach()
    answering = [guest for guest in manager.all_qemus() if guest.responsive.is_set()]
    await asyncio.gather(*(stop_if_half_started(manager, guest) for guest in answering))
    with contextlib.suppress(KvorumError):  # storage.cfg is invalid
        await manager.storages.deactivate_unused()
    return [guest for guest in manager.all_qemus() if guest.is_incoming]


async def stop_if_half_started(manager: GuestManager, guest: RunningGuest) -> bool:
    """Stop a QEMU whose start was interrupted by the death of an earlier daemon.

    Only a QEMU that has not yet begun to run its guest is stopped. Returns whether QEMU was stopped. Call
    this only after QEMU has answered, so that ``guest.status`` is valid.
    """
    is_frozen = guest.config.flag("freeze") and not guest.record.needs_setup
    may_wait = guest.record.prelaunch_allowed or is_frozen
    half_started = guest.status == "inmigrate" or (guest.status == "prelaunch" and not may_wait)
    if guest.record.incoming or not half_started:
        return False
    await manager.end(guest.vmid, "the daemon that was starting it has died")
    return True
