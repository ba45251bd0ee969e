"""Finds the VMs that QEMU has paused because of an I/O error. They wait until somebody resumes them."""

from __future__ import annotations

from kvorum.core.problems import Object, Problem, Severity
from kvorum.lifecycle.manager import GuestManager
from kvorum.qemu.io_errors import IoError

CHECK = "paused-guests"


async def problems(manager: GuestManager) -> list[Problem]:
    """A VM that waits for its synchronous replica is left out, because it goes on by itself."""
    return [
        _problem(guest.vmid, guest.io_error)
        for guest in manager.all_qemus()
        if guest.status == "io-error" and guest.io_error is not None and not guest.waits_for_replica
    ]


def _problem(vmid: int, error: IoError) -> Problem:
    reason, remedy = error.reason, error.remedy(vmid)
    return Problem(
        "guest-io-error", Severity.ERROR, Object.guest(vmid), f"VM {vmid} is paused: {reason}.",
        f"{remedy.capitalize()}.", {"vmid": vmid, "reason": reason},
    )  # fmt: skip
