"""Lets a node wait until HA has killed a paused guest that another node has taken over.

Until then, the old disks are open, and a container's file systems still have data to write out. Afterwards,
the disks are as after a reboot.
"""

from __future__ import annotations

from kvorum.core.guest_errors import GuestLocked
from kvorum.core.reconciler import until
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.records import primary

KILL_S = 30.0
"""How long to wait. A run of the new primary waits inside an API call, whose timeout is longer."""


def awaits_kill(manager: GuestManager, vmid: int) -> bool:
    """Returns whether a guest is still paused on this node, although its primary is elsewhere."""
    is_paused = manager.running(vmid) is not None and bool(manager.gate.pause_of(vmid))
    return is_paused and primary.node_of(manager.store, vmid) not in ("", manager.store.node)


async def until_killed(manager: GuestManager, vmid: int) -> None:
    """Wait while ``awaits_kill`` is true. Raises ``GuestLocked`` after ``KILL_S``."""
    if not awaits_kill(manager, vmid):
        return
    try:
        await until(lambda: not awaits_kill(manager, vmid), on=[manager.changes], within_s=KILL_S)
    except TimeoutError:
        node = manager.store.node
        raise GuestLocked(
            f"HA has not ended the paused {manager.label(vmid)} on node '{node}' yet; check pve-ha-lrm there"
        ) from None
