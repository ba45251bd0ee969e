"""Looks after paused VMs: reports those that an I/O error has paused, and activates inactive disks."""

from __future__ import annotations

import logging

from kvorum.core.guest_errors import QmpError
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Operation, Participant
from kvorum.guests.model.gate.kinds import Disks
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.qemu import block_nodes
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.io_errors import IoError

log = logging.getLogger(__name__)

CHECK = "paused-guests"
_HANDOVER_LOCKS = ("migrate", "suspending", SUSPENDED)
"""With these locks, the VM may go on in another QEMU, which needs the disks as they are."""
_TRANSFER_STATES = ("inmigrate", "finish-migrate")

GUEST_IO_ERROR = ProblemType(
    "guest-io-error",
    Severity.ERROR,
    values="vmid reason",
    message="{guest} is paused: {reason}.",
    remedy="{remedy}.",
    page_remedy="Check whether its storage is full or has failed. Then resume it.",
    button="resume",
    view=View(guest="summary"),
    manual="guests.md",
)


async def problems(manager: GuestManager) -> list[Problem]:
    """Returns the VMs that an I/O error has paused. They wait until somebody resumes them.

    A VM that waits for its synchronous replica is left out, because it goes on by itself.
    """
    return [
        _problem(guest.vmid, guest.io_error)
        for guest in manager.all_qemus()
        if guest.status == "io-error" and guest.io_error is not None and not guest.waits_for_replica
    ]


def _problem(vmid: int, error: IoError) -> Problem:
    reason, remedy = error.reason, error.remedy(vmid).capitalize()
    return GUEST_IO_ERROR.at(Object.guest(vmid), vmid=vmid, reason=reason, remedy=remedy, guest=f"VM {vmid}")


class InactiveDisks(Participant):
    """Activates the disks of a paused VM that stays in its QEMU. It must precede other participants.

    QEMU makes all block nodes inactive when it has sent a VM's memory, to another node or to a file. A QEMU
    that receives memory begins with inactive nodes. Both activate them only when the VM resumes. So a paused
    VM keeps inactive disks after a migration, a snapshot with memory or a failed hibernation.

    If the disks must stay inactive, ``block_nodes.uncovered`` refuses them to every writer.
    """

    def __init__(self, manager: GuestManager) -> None:
        self._manager = manager

    async def prepare(self, operation: Operation) -> None:
        guest = self._manager.vm(operation.vmid)
        if operation.kind.rules.disks is Disks.NOTHING or guest is None:
            return
        if guest.status == "running" or guest.hang or not self._stays(guest):
            return
        try:
            is_inactive = await block_nodes.has_inactive_disk(guest.monitor)
            if is_inactive and await guest.refresh() not in _TRANSFER_STATES:
                await guest.monitor.execute("blockdev-set-active", {"active": True})  # all nodes, like "cont"
        except QmpError as error:  # the operation may not need QEMU, or may end it
            log.warning("can't activate the disks of VM %d: %s", guest.vmid, error)

    def _stays(self, guest: RunningGuest) -> bool:
        registry, vmid = self._manager.registry, guest.vmid
        return not guest.is_incoming and registry.exists(vmid) and registry.lock(vmid) not in _HANDOVER_LOCKS
