"""Keeps a guest paused from the last flush of a disk's copy until QEMU uses the configured volume.

``RunRecord.paused_for_move`` tells a restarted daemon that it must resume the guest after its clean-up.
"""

from __future__ import annotations

import msgspec

from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.starter import QemuStarter

FLUSH_S = 60.0
"""QEMU flushes all disks when it pauses a guest."""


async def pause(starter: QemuStarter, guest: RunningGuest) -> None:
    """Pause a guest that is running. Raises ``QmpError``."""
    if await guest.refresh() == "running":
        starter.update_record(guest, msgspec.structs.replace(guest.record, paused_for_move=True))
        await guest.monitor.execute("stop", deadline_s=FLUSH_S)


async def resume(starter: QemuStarter, guest: RunningGuest) -> None:
    """Resume a guest if ``pause`` has paused it. Raises ``QmpError``."""
    if guest.record.paused_for_move:
        await guest.resume()
        starter.update_record(guest, msgspec.structs.replace(guest.record, paused_for_move=False))
