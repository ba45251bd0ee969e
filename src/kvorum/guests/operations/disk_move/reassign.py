"""Reassigns a disk to another guest of this node, and renames the volume to match its new owner.

First, pvedaemon records the planned rename on disk. Then it changes both configurations in one write to the
store. Finally, it renames the volume. If pvedaemon dies just before this last step, it renames the volume
after its restart.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.api.declaration import TaskLog
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids, replaced_disks
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import owned
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.disk_move.options import disk_of, snapshots_with, volume_of
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.storage import StorageKind, Storages
from kvorum.storage.roles.allocation import Allocation
from kvorum.store import Delete, Expect, Write

MAX_DISKS = 10_000


@dataclass(frozen=True, slots=True)
class Reassignment:
    """A request to reassign one disk to another guest."""

    vmid: int
    key: str
    target_vmid: int
    target_key: str
    digest: str = ""
    target_digest: str = ""
    who: str = "root@pam"


def reassigned(
    source: GuestConfig, target: GuestConfig, move: Reassignment, volume: VolumeId
) -> tuple[str, str]:
    """Returns the texts of both guests' new configurations, source first. ``volume`` is the disk's new id."""
    disk = disk_of(source, move.key)
    size = {"size": disk.options["size"]} if "size" in disk.options else {}
    options = {k: v for k, v in disk.options.items() if k != "size"} | size
    new = Disk(str(volume), {} if move.target_key.startswith("unused") else options)
    source = source.edit({}, frozenset({move.key}))
    return source.document.render(), target.edit({move.target_key: str(new)}).document.render()


def check(source: GuestConfig, target: GuestConfig, move: Reassignment, running: frozenset[int]) -> VolumeId:
    """Returns the volume to reassign. Raises ``GuestError`` if it can't be reassigned.

    The volume passes from the guest ``source`` to the guest ``target``. ``running`` contains the ids of
    running guests.
    """
    volume, option = (
        volume_of(source, move.key),
        "--target-disk" if source.type is GuestType.VM else "--target-volume",
    )
    if move.vmid == move.target_vmid:
        raise GuestError(
            f"{source.label} already has {move.key}; choose another {source.type.noun} as the target"
        )
    if owned(source.vmid, disk_of(source, move.key)) is None:
        raise GuestError(f"{move.key}: '{volume}' does not belong to {source.label}")
    is_pending = any(ref.pending and ref.volume == volume for ref in volume_references(source))
    if is_pending or move.key in source.pending.delete:
        raise GuestError(
            f"{move.key}: '{volume}' has a pending change, which takes effect at the next start of "
            f"{source.label}; revert it ({source.type.command} set {source.vmid} --revert {move.key}), or "
            f"start the {source.type.noun} first"
        )
    if snapshots := snapshots_with(source, volume):
        raise GuestError(
            f"{move.key}: snapshot '{snapshots[0]}' needs '{volume}'; delete its snapshots first"
        ).because(ErrorCode.SNAPSHOT_NEEDS_DISK, vmid=source.vmid, drive=move.key, snapshot=snapshots[0])
    if move.target_key in {*target.settings, *target.ignored, *target.pending.changes}:
        raise GuestError(f"{target.label} already has '{move.target_key}'; choose another {option}")
    if source.vmid in running and not move.key.startswith("unused"):
        if source.type is not GuestType.VM:
            raise GuestError(f"{source.label} is running and uses {move.key}; shut it down first")
        raise GuestError(
            f"{source.label} is running and uses {move.key}; detach the disk first (qm disk unlink "
            f"{source.vmid} --idlist {move.key}), then reassign it as an unused disk"
        )
    if target.vmid in running and not move.target_key.startswith("unused"):
        raise GuestError(
            f"{target.label} is running; stop it, or use {option} unused0 and attach the disk afterwards"
        )
    for config in (source, target):
        if config.template:
            raise GuestError(f"{config.label} is a template; its disks can't be reassigned")
    return volume


class Reassigner:
    """Reassigns disks between guests of this node. The caller has checked the permissions."""

    def __init__(self, manager: GuestManager, storages: Storages, unfinished: Unfinished) -> None:
        self._manager = manager
        self._storages = storages
        self._unfinished = unfinished

    def check(self, move: Reassignment) -> VolumeId:
        """Check that a disk can be reassigned to another guest, and return the id of its volume.

        Changes nothing. Raises ``KvorumError`` if the check fails.
        """
        manager, registry = self._manager, self._manager.registry
        for vmid in (move.vmid, move.target_vmid):
            manager.gate.check(Operation(Kind.REASSIGN_DISK, vmid, Origin.USER))
        if (owner := registry.owner(move.target_vmid)) not in (None, manager.store.node):
            raise GuestError(
                f"{registry.label(move.target_vmid)} is on node '{owner}'; migrate one of the two "
                f"{registry.type_of(move.vmid).noun}s first"
            )
        # The node's kernel mounts a container's volume, so it must never get what a VM has written.
        registry.check_type(move.target_vmid, registry.type_of(move.vmid))
        registry.check_digest(move.vmid, move.digest or None)
        registry.check_digest(move.target_vmid, move.target_digest or None)
        source, target = registry.config(move.vmid), registry.config(move.target_vmid)
        running = frozenset(
            guest.vmid for guest in (source, target) if manager.running(guest.vmid) is not None
        )
        return check(source, target, move, running)

    async def reassign(self, move: Reassignment, log: TaskLog) -> None:
        """Reassign the disk. After an error, nothing has changed."""
        self.check(move)
        first, second = sorted((move.vmid, move.target_vmid))
        async with (
            self._manager.gate.hold(Operation(Kind.REASSIGN_DISK, first, Origin.USER)),
            self._manager.gate.hold(Operation(Kind.REASSIGN_DISK, second, Origin.USER)),
        ):
            volume = self.check(move)
            await self.check_name(move, volume)
            new = await self._free_name(self._storages.of(volume), volume, move.target_vmid)
            async with self._unfinished.operation(
                move.target_vmid, "reassign disk", reassigned=[(volume, new)], log=log
            ):
                await self._write(move, new)
        source, target = map(self._manager.label, (move.vmid, move.target_vmid))
        log.line(result(f"{move.key} of {source} is now {move.target_key} of {target}: '{new}'"))

    async def check_name(self, move: Reassignment, volume: VolumeId, *, is_early: bool = False) -> None:
        """Raise ``KvorumError`` if the volume must keep its name, or still waits for an earlier rename."""
        for _, note in await self._unfinished.interrupted():
            if not isinstance(note, str) and any(new == str(volume) for _, new in note.reassigned):
                raise GuestError(
                    f"{move.key} was reassigned earlier, and its volume has not been renamed yet to "
                    f"'{volume}'; the node retries that every minute, so try again later"
                )
        await self._storages.volumes.check_rename(volume, is_given_away=True, is_early=is_early)

    async def _write(self, move: Reassignment, new: VolumeId) -> None:
        registry = self._manager.registry
        source, target = registry.file(move.vmid), registry.file(move.target_vmid)
        texts = reassigned(registry.config(move.vmid), registry.config(move.target_vmid), move, new)
        store, writes = self._manager.store, list[Write | Delete]()
        for vmid, text in zip((move.vmid, move.target_vmid), texts, strict=True):
            writes.append(Write.of(registry.path(vmid), text))
            before, after = registry.config(vmid), parse_config(vmid, text, registry.path(vmid))
            writes += disk_ids.following(store, before, after)
            writes += replaced_disks.following(store, before, after)
        await store.transact(
            writes,
            [Expect(file.path, file.version) for file in (source, target)],
            who=move.who,
        )

    async def _free_name(self, kind: StorageKind, volume: VolumeId, vmid: int) -> VolumeId:
        """Returns the first free volume id of the form ``vm-VMID-disk-N`` for the target guest ``vmid``."""
        for number in range(MAX_DISKS):
            new = Allocation.of(kind).reassigned_name(volume, vmid, f"disk-{number}")
            exists = await kind.exists(new)
            # A free name may be claimed, by a pending rename or by the record of a lost volume.
            if not exists and not (await self._storages.volumes.claims([new]))[new]:
                return new
        raise KvorumError(
            f"storage '{kind.id}': {self._manager.label(vmid)} already has {MAX_DISKS} disks there"
        )
