"""Commits the copies of a running guest's disks, and switches QEMU to them.

The guest stays paused from the last flush of the copies until QEMU uses the configured volumes.
``RunRecord.paused_for_move`` tells a restarted daemon that it must resume the guest after its clean-up.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core.errors import KvorumError, OutcomeUnknown
from kvorum.core.guest_errors import QmpError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.disk_move import mirror
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.starter import QemuStarter

FLUSH_S = 60.0
"""QEMU flushes all disks when it pauses a guest."""


async def commit_and_switch(
    starter: QemuStarter,
    guest: RunningGuest,
    keys: Sequence[str],
    after: VmConfig,
    commit: Callable[[], Awaitable[object]],
    log: TaskLog,
) -> None:
    """Finish the mirrors of the disks ``keys``, call ``commit``, and switch QEMU to the copies.

    ``commit`` writes the configuration ``after`` to the store. If it may have taken effect, an error leaves
    the guest paused, and ``reconcile`` resumes the guest. Don't cancel this call. Raises ``KvorumError``.
    """
    try:
        await _pause(starter, guest)
        for key in keys:
            await mirror.flush_copy(guest.monitor, key)
        await commit()
    except OutcomeUnknown:
        if guest.record.paused_for_move:
            log.warn(
                f"VM {guest.vmid} stays paused until this node has quorum and knows which volumes the VM "
                f"uses. 'qm resume {guest.vmid}' resumes the VM earlier, but a crash could then lose its "
                "writes."
            )
        raise
    except KvorumError:
        with contextlib.suppress(QmpError):  # the clean-up tries again
            await resume(starter, guest)
        raise
    for key in keys:
        await mirror.complete(guest.monitor, key)
    guest.config = after
    await resume(starter, guest)
    for key in keys:
        await mirror.close_others(guest.monitor, key)


async def _pause(starter: QemuStarter, guest: RunningGuest) -> None:
    """Pause a guest that is running. Raises ``QmpError``."""
    if await guest.refresh() == "running":
        starter.update_record(guest, msgspec.structs.replace(guest.record, paused_for_move=True))
        await guest.monitor.execute("stop", deadline_s=FLUSH_S)


async def resume(starter: QemuStarter, guest: RunningGuest) -> None:
    """Resume a guest if ``commit_and_switch`` has paused it. Raises ``QmpError``."""
    if guest.record.paused_for_move:
        await guest.resume()
        starter.update_record(guest, msgspec.structs.replace(guest.record, paused_for_move=False))
