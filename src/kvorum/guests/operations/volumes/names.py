"""Frees a disk's name on the node to which its guest is moving. Tools such as Terraform remember the name."""

from __future__ import annotations

from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.storage import StorageKind, names
from kvorum.storage.claims import Claim
from kvorum.storage.model import Stamp
from kvorum.storage.renames import Renames
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.roles.clones import Bases

_FOLLOWING = frozenset({"last-state", "replica"})
"""The types of the claims whose records follow a volume that is moved aside."""


async def claim_name(
    renames: Renames, kind: StorageKind, vmid: int, disk: VolumeId, copy: VolumeId | str, stamp: Stamp | None
) -> VolumeId:
    """Returns the name for a disk's copy on the storage ``kind``, and moves a volume with that name aside.

    ``copy`` is the copy's volume, or its format if it does not exist yet. The name is the disk's, with the
    copy's format. A template's disk is named ``vm-…`` until it becomes a base. ``stamp`` is the disk's.
    Raises ``KvorumError`` if the name is not available.
    """

    def may_move(claim: Claim) -> bool:
        # The guest's own configuration means the disk on the guest's earlier node.
        return claim.is_configuration_of(vmid) or claim.type in _FOLLOWING

    if not names.is_own(vmid, disk):
        raise GuestError(f"its name does not begin with 'vm-{vmid}-'")
    format = copy if isinstance(copy, str) else kind.format(copy)
    name = plain = Allocation.of(kind).volume_for(vmid, f"vm-{vmid}-{names.rest(disk)}", format)
    if isinstance(copy, VolumeId):
        # A linked clone goes on naming its base.
        name = Allocation.of(kind).reassigned_name(copy, vmid, names.rest(disk))
    if name == copy:
        return name
    if names.is_base(disk) and await kind.exists(base := Bases.of(kind).name_as_base(plain)):
        raise GuestError(f"'{base}' exists, and linked clones may need it")
    if obstacle := await renames.make_room(plain, stamp, may_move):
        raise GuestError(obstacle)
    return name
