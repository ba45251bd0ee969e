"""Decides who may see and use a copy of a VM's disks: a replica, a last state or a set of disks.

A privilege on a VM covers only that VM's copies. Those of an earlier VM need the privilege on ``/vms``.
"""

from __future__ import annotations

from kvorum.api.declaration import Context
from kvorum.core.errors import PermissionDenied
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.registry import Registry, config_file
from kvorum.replication.copies.survey import KeptCopy
from kvorum.replication.records import primary
from kvorum.replication.records.index import LastState
from kvorum.replication.records.replica import Replica
from kvorum.storage import identities
from kvorum.storage.rights import covers_earlier_vms, refusal_of_earlier


def may_use(ctx: Context, vmid: int, copy: Replica | KeptCopy | LastState, privilege: str) -> bool:
    """Returns whether the caller has ``privilege`` on the VM that a copy is of."""
    if covers_earlier_vms(ctx, vmid, privilege):
        return True
    identity = identities.read(ctx.store, vmid)
    if identity is None or not ctx.allowed(f"/vms/{vmid}", privilege):
        return False
    if isinstance(copy, KeptCopy) and copy.kind == "disks" and identity.token != identities.ORIGINAL:
        # On another node, only the names connect these volumes with the VM.
        return config_file(ctx.store, copy.node, vmid) is not None
    return identity.owns(copy.identity, copy.at)


def require(ctx: Context, vmid: int, copy: Replica | KeptCopy | LastState, privilege: str) -> None:
    """Raise ``PermissionDenied`` unless ``may_use`` is true."""
    ctx.require(f"/vms/{vmid}", privilege)
    if not may_use(ctx, vmid, copy, privilege):
        what = f"the replica '{copy.job if isinstance(copy, Replica) else copy.id}'"
        raise refusal_of_earlier(ctx, vmid, what, f"/vms, {privilege}")


def require_mounting(ctx: Context, vmid: int, copy: KeptCopy) -> None:
    """Raise ``PermissionDenied`` if the node would mount volumes that only have a container's names.

    An earlier VM with this id may have written them, and the kernel trusts what it mounts.
    """
    registry = Registry(ctx.store)
    if ctx.identity.is_root or copy.kind != "disks" or registry.type_of(vmid) is GuestType.VM:
        return
    if copy.node != (primary.node_of(ctx.store, vmid) or registry.owner(vmid)):
        raise PermissionDenied(
            f"only root can use the volumes on node '{copy.node}', because only their names connect them "
            f"with CT {vmid}; choose another replica, or ask root"
        )


def require_deletion(ctx: Context, vmid: int, copy: Replica | KeptCopy | LastState, *, force: bool) -> None:
    """Raise ``PermissionDenied`` unless the caller may delete a copy.

    Data that may exist nowhere else needs the right to destroy the VM: anything but a replica's restore
    points, and these too with ``force``.
    """
    require(ctx, vmid, copy, "VM.Replicate")
    is_replica = isinstance(copy, Replica) or (
        isinstance(copy, KeptCopy) and copy.kind in ("replica", "restore-point")
    )
    if force or not is_replica:
        ctx.require(f"/vms/{vmid}", "VM.Allocate")
