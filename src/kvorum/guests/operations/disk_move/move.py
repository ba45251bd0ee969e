"""Moves a disk to another storage or converts its format, even while the guest runs.

A move has these steps:

1. The request and the free space are checked.
2. The new volume is recorded for clean-up (see ``Unfinished``) and created.
3. The data is copied, by QEMU if the guest is running, and otherwise by qemu-img.
4. A running guest is paused, and the new volume is flushed.
5. One write to the store puts the new volume into the configuration. This write commits the move.
6. QEMU switches to the new volume, and the guest is resumed.

If the daemon is killed during a move, the module ``reconcile`` later completes or undoes the move.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from pathlib import Path

from kvorum.api.declaration import TaskLog
from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.task_lines import result
from kvorum.guests.container.start_checks import check_is_disk
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import owned
from kvorum.guests.model.config.references import check_own
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.disk_move import mirror, switch
from kvorum.guests.operations.disk_move.options import (
    DiskMoveOptions,
    check,
    disk_of,
    format_after,
    moved,
    snapshots_with,
    volume_of,
)
from kvorum.guests.operations.volumes.preconditions import check_space
from kvorum.guests.operations.volumes.settling import run_to_completion
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.guests.operations.volumes.unlisted_snapshots import unlisted_snapshots
from kvorum.guests.qemu import block_nodes, descriptors, seeding
from kvorum.guests.qemu.disks import blockdev, fd_set, node_name
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.firmware import guest_visible_bytes
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.storage import StorageError, Storages
from kvorum.storage.images.operations import convert, make_durable
from kvorum.storage.names import is_lun
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.space import Need, Room

__all__ = ["DiskMoveOptions", "Mover"]


class Mover:
    """Moves disks of this node's guests. The caller has checked the permissions."""

    def __init__(self, manager: GuestManager, storages: Storages, unfinished: Unfinished) -> None:
        self._manager = manager
        self._storages = storages
        self._unfinished = unfinished

    def check(self, options: DiskMoveOptions) -> GuestConfig:
        """Check that a disk can be moved, and return the guest's configuration.

        Changes nothing. Raises ``GuestError`` or ``StorageError`` if the check fails.
        """
        self._manager.gate.check(Operation(Kind.MOVE_DISK, options.vmid, Origin.USER))
        registry = self._manager.registry
        registry.check_digest(options.vmid, options.digest or None)
        config = registry.config(options.vmid)
        check_own(
            config,
            f"can't move {options.key}",
            lambda each: not each.section and each.key == options.key and not is_lun(each.volume),
        )
        volume = volume_of(config, options.key)
        if config.type is GuestType.CONTAINER:
            check_is_disk(options.vmid, options.key, volume)
        if self.is_in_place(config, options):
            return config
        check(config, options, format_after(self._storages, config, options))
        if not isinstance(config, VmConfig):
            if options.key in config.disks and self._manager.running(options.vmid) is not None:
                raise GuestError(
                    f"can't move {options.key} while {config.label} is running; shut it down first"
                ).because(ErrorCode.GUEST_RUNNING, vmid=options.vmid)
            return config
        if options.key == "tpmstate0" and self._manager.qemu(options.vmid) is not None:
            raise GuestError(
                f"can't move the state of the TPM while VM {options.vmid} is running: swtpm keeps "
                f"'{volume}' open, and QEMU can't mirror it; shut the VM down first"
            ).because(ErrorCode.GUEST_RUNNING, vmid=options.vmid)
        if options.key == "efidisk0" and not config.efi and self._manager.qemu(options.vmid) is not None:
            raise GuestError(
                f"can't move efidisk0 while VM {options.vmid} is running with SeaBIOS, which does not use "
                "that disk; shut the VM down first"
            ).because(ErrorCode.GUEST_RUNNING, vmid=options.vmid)
        return config

    def is_in_place(self, config: GuestConfig, options: DiskMoveOptions) -> bool:
        """Returns whether the disk has the wanted storage and format, so that the move does nothing.

        That is no error, because Terraform moves a clone's EFI disk without looking where it is.
        """
        volume = volume_of(config, options.key)
        format = self._storages.of(volume).format(volume)
        if options.always_copies:
            return False
        return volume.storage == options.storage and format_after(self._storages, config, options) == format

    async def check_space(self, config: GuestConfig, options: DiskMoveOptions) -> None:
        """Raise ``NoSpace`` if the new volume does not fit. ``config`` is the result of ``check``."""
        if not self.is_in_place(config, options):
            size = await self._size(config, options)
            whole = self._storages.get(options.storage).need(size, size)
            await check_space(self._storages, [whole], partial(self._needs, config, options, size))

    async def _size(self, config: GuestConfig, options: DiskMoveOptions) -> int:
        key, old = options.key, volume_of(config, options.key)
        guest = None if key.startswith("unused") else self._manager.qemu(options.vmid)
        size = await (block_nodes.size(guest.monitor, key) if guest else self._storages.of(old).size(old))
        return guest_visible_bytes(key, size)

    async def _needs(self, config: GuestConfig, options: DiskMoveOptions, size: int) -> list[Need]:
        old, target = volume_of(config, options.key), self._storages.get(options.storage)
        format = format_after(self._storages, config, options)
        need = await self._storages.volumes.need_of_copy(old, size, target, format)
        removes = options.delete and owned(options.vmid, disk_of(config, options.key)) is not None
        return [replace(need, replaces=removes and old.storage == target.id)]

    async def move(self, options: DiskMoveOptions, log: TaskLog) -> None:
        """Copy one disk to a new volume, and put that volume into the guest's configuration.

        If the move fails or is cancelled before the configuration is written, the guest is unchanged and the
        new volume is removed.
        """
        vmid, key = options.vmid, options.key
        async with self._manager.gate.hold(Operation(Kind.MOVE_DISK, vmid, Origin.USER)):
            config = self.check(options)
            old = volume_of(config, key)
            if self.is_in_place(config, options):
                log.line(result(f"{key} is already on '{old.storage}' in this format, and stays '{old}'"))
                return
            target = self._storages.get(options.storage)
            to_remove = [old] if options.delete and owned(vmid, disk_of(config, key)) is not None else []
            if to_remove and await self._has_others_snapshots(config, old, log):
                to_remove, options = [], replace(options, delete=False)
            guest = None if key.startswith("unused") else self._manager.qemu(vmid)
            size, format = await self._size(config, options), format_after(self._storages, config, options)
            needs = await self._needs(config, options, size)
            permit = rules.named(map(Thing.of_volume, to_remove))
            async with (
                self._storages.space.reserve(needs) as room,
                self._unfinished.operation(
                    vmid, "move disk", volumes=to_remove, permit=permit, log=log
                ) as operation,
            ):
                new = await Allocation.of(target).allocate(
                    vmid, size, format, None, operation.record_volume, config.type.content
                )
                log.line(f"moving {key} from '{old}' to '{new}'")
                after = moved(config, options, new, await target.size(new))
                if guest:
                    assert isinstance(config, VmConfig) and isinstance(after, VmConfig)
                    await self._mirror(guest, config, after, options, room, log)
                else:
                    await room.guard(self._copy(old, new, options, log))
                    await self._commit(config, after, options)
        if guest:
            await self._manager.trim(vmid, log.line)
        if snapshots := snapshots_with(config, old):
            log.line(f"these snapshots stay on storage '{old.storage}': {', '.join(snapshots)}")
        rest = "" if options.delete else f"; '{old}' is now unused"
        log.line(
            result(f"{key} is now '{new}'" + (f"; the LUN '{old}' keeps its data" if is_lun(old) else rest))
        )

    async def _has_others_snapshots(self, config: GuestConfig, old: VolumeId, log: TaskLog) -> bool:
        """Returns whether the old volume must stay, because no copy has its unlisted snapshots."""
        try:
            if names := await unlisted_snapshots(self._storages, config, old):
                log.warn(
                    f"'{old}' stays as an unused disk, because it has snapshots that the {config.type.noun} "
                    f"does not list: {names}; delete it when you no longer need them"
                )
                return True
        except StorageError as error:  # QEMU may still be able to save a running guest's disk
            log.line(f"the snapshots of '{old}' can't be listed: {error}")
        return False

    async def _copy(self, old: VolumeId, new: VolumeId, options: DiskMoveOptions, log: TaskLog) -> None:
        """Copy a volume with qemu-img. No QEMU may be using ``old``, and ``new`` must contain only zeroes."""
        volumes, size = self._storages.volumes, await self._storages.of(old).size(old)
        visible_size = guest_visible_bytes(options.key, size)
        async with (
            volumes.reading(old, "a disk move") as image,
            volumes.writing(new, "a disk move") as target,
        ):
            await convert(
                image.path,
                image.format,
                target.as_target(is_zero=True),
                size_bytes=visible_size if visible_size < size else 0,
                rate_bytes_s=options.rate_kib_s * 1024,
                progress=log.progress,
            )

    async def _mirror(
        self,
        guest: RunningGuest,
        config: VmConfig,
        after: VmConfig,
        options: DiskMoveOptions,
        room: Room,
        log: TaskLog,
    ) -> None:
        """Mirror a running guest's disk to a new volume, and switch QEMU to that volume.

        ``after`` is the guest's configuration with the new volume. It is written to the store before QEMU
        switches. Once the copy is in sync, cancelling the task no longer interrupts the move.
        """
        starter, commit = self._manager.starter, partial(self._commit, config, after, options)
        disk = after.disks[options.key]
        await room.guard(mirror_to(starter, guest, options.key, disk, log, options.rate_kib_s))
        await run_to_completion(switch.commit_and_switch(starter, guest, [options.key], after, commit, log))

    async def _commit(self, config: GuestConfig, after: GuestConfig, options: DiskMoveOptions) -> None:
        names = {disk_of(config, options.key).file: disk_of(after, options.key).file}
        await self._manager.registry.replace(config, after, who=options.who, moved=names)


async def mirror_to(
    starter: QemuStarter, guest: RunningGuest, key: str, disk: Disk, log: TaskLog, rate_kib_s: int
) -> None:
    """Mirror a running guest's disk to a new volume, and wait until every write goes to both volumes.

    ``disk`` is the drive's future configuration. The new volume must contain only zeroes. Call
    ``switch.commit_and_switch`` to switch volumes. Raises ``GuestError``.
    """
    monitor = guest.monitor
    # Both volumes must have the size that the guest sees.
    size = await block_nodes.size(monitor, key)
    drive = await starter.drive(guest.vmid, key, disk, size)
    assert drive is not None and disk.volume is not None
    if key == "efidisk0":
        drive = replace(drive, direct_io=False)  # EFI variables always use the host's cache
    name = mirror.free_name(await block_nodes.current(monitor, key), block_nodes.names(key))
    is_second = name != node_name(key)
    await descriptors.hand_over(monitor, guest.vmid, key, disk, drive, moved=is_second)
    filename = f"/dev/fdset/{fd_set(key, moved=is_second)}" if drive.pass_fd else ""
    target = with_node_name(blockdev(key, disk, drive), name, filename)
    seed = None
    if seeding.is_needed(starter.storages.of(disk.volume), drive.path, size):
        seed = partial(seeding.to_devices, guest, starter.files, {key: (drive.path, size)}, rate_kib_s, log)
    await mirror.mirror_until_synced(monitor, key, target, log, rate_kib_s, seed)
    await starter.drives.record_use([disk])
    await asyncio.to_thread(make_durable, Path(drive.path))


def with_node_name(node: dict[str, object], name: str, filename: str) -> dict[str, object]:
    """Returns a block node's options with a new name, and with another file if ``filename`` is given."""
    assert isinstance(node["file"], dict)
    file = {**node["file"], "filename": filename} if filename else node["file"]
    # Enable discard on both nodes, so that zeroes become holes.
    file_node = {**file, "node-name": name.replace("drive-", "file-", 1), "discard": "unmap"}
    zeroes = {"detect-zeroes": "unmap"} if "detect-zeroes" in node else {}
    return {**node, "node-name": name, "file": file_node, "discard": "unmap", **zeroes}
