"""Explains to a client why a guest's console has ended."""

from __future__ import annotations

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu.guest import RunningGuest

END_DEADLINE_S = 5.0
"""How long to wait for QEMU to exit after it has closed a console connection.

The wait is needed to find out whether the guest has stopped, because an exiting QEMU closes its sockets
before its process ends.
"""


async def why_ended(manager: GuestManager, guest: RunningGuest) -> str:
    """Returns a message for the client that says why QEMU has closed the console connection."""
    vmid, node = guest.vmid, manager.store.node
    if not await guest.process.wait(END_DEADLINE_S):
        return f"VM {vmid} closed this console; open the console again"
    owner = manager.registry.owner(vmid)
    if owner is not None and owner != node:
        return f"VM {vmid} has moved to node '{owner}'; open the console again"
    if guest.end_reason:
        return f"VM {vmid} is off ({guest.end_reason})"
    return f"VM {vmid}: QEMU crashed; see its last output in the journal of node '{node}'"
