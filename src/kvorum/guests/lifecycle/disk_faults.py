"""Finds missing and damaged local disks, around a start and before a stopped guest is read."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from functools import partial

from kvorum.core.errors import Failure, KvorumError
from kvorum.core.guest_errors import DiskDamaged, GuestError, StorageFailed
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle import disk_probe
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.gate import Gate
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.storage import Storages, names
from kvorum.storage.errors import NoSpace, NotADiskImage, UnreadableImage
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.images.inspection import inspect
from kvorum.storage.opened import OpenVolume

_CUT_OFF = "is damaged (the image has lost its end)"


@contextlib.asynccontextmanager
async def explaining(gate: Gate, starter: QemuStarter, config: GuestConfig) -> AsyncIterator[None]:
    """Examine the guest's local disks if the ``with`` block fails to start its QEMU or to mount them.

    Raises ``DiskDamaged`` if a disk is missing or damaged on a storage that works, and the guest has no QEMU.
    If a storage is full or inactive, the disk may be intact, so the error only gains the advice.
    """
    try:
        yield
    except KvorumError as error:
        if error.failure is not Failure.NOT_HERE:
            raise
        storages = starter.storages
        volumes = local_volumes(storages, config.disks)
        try:
            damage = await _damage(storages, volumes)
            is_storage = bool(volumes) and _is_out_of_space(error)
        except (KvorumError, OSError):
            damage, is_storage = "", True
        if damage:
            raise (await _damaged(gate, starter, config, damage)).with_cause(error.cause) from error
        if is_storage and (advice := _advice(gate, config.vmid)):
            raise GuestError(f"{str(error).rstrip('.')}{advice}").with_cause(error.cause) from error
        raise


async def check_before_start(gate: Gate, starter: QemuStarter, config: GuestConfig) -> None:
    """Raise ``DiskDamaged`` if a start would fail with that error. In doubt, this is left to the start."""
    if config.settings.get("hookscript"):
        return  # it may provide the disks
    pending, storages = {*config.pending.changes, *config.pending.delete}, starter.storages
    disks = {key: disk for key, disk in config.disks.items() if key not in pending}
    try:
        damage = await _damage(storages, local_volumes(storages, disks))
    except (KvorumError, OSError):
        return
    if damage:
        raise await _damaged(gate, starter, config, damage)


async def check_replicated(
    gate: Gate, starter: QemuStarter, config: GuestConfig, was_larger: Callable[[str, int], Awaitable[bool]]
) -> None:
    """Look for the faults with which QEMU would start, or hang. Raises ``DiskDamaged`` or ``StorageFailed``.

    ``was_larger`` gets the key and the size of a disk that is smaller than the configuration says.
    """
    pending, storages = {*config.pending.changes, *config.pending.delete}, starter.storages
    disks = {key: disk for key, disk in config.disks.items() if key not in pending}
    for key, volume in local_volumes(storages, disks).items():
        try:
            async with asyncio.timeout(disk_probe.HANG_S):
                fault, size = await _glance(storages, volume)
        except (KvorumError, TimeoutError) as error:
            if config.settings.get("hookscript"):
                continue  # it may provide the storage
            await starter.check_not_running(config.vmid, "")
            reason = str(error).rstrip(".") or f"storage '{volume.storage}' does not answer"
            failure = StorageFailed(f"{config.label}: {key}: {reason}{_advice(gate, config.vmid)}")
            raise failure.with_cause(error.cause if isinstance(error, KvorumError) else None) from error
        if size is not None and is_short(key, disks[key], size) and await was_larger(key, size):
            fault = (
                f"has shrunk from {render_size(disks[key].size_bytes or 0)} to {render_size(size)}; "
                f"'{config.type.command} rescan --vmid {config.vmid}' accepts that"
            )
        if fault:
            raise await _damaged(gate, starter, config, f"{key}: volume '{volume}' {fault}")


async def start_warnings(storages: Storages, config: GuestConfig) -> list[str]:
    """Returns a sentence for each qcow2 image with which QEMU starts although it has lost its end."""
    warnings = []
    for key, volume in local_volumes(storages, config.disks).items():
        with contextlib.suppress(KvorumError, OSError):  # the start says more
            async with asyncio.timeout(disk_probe.HANG_S):
                if names.extension(volume) == "qcow2" and (await _glance(storages, volume))[0] == _CUT_OFF:
                    warnings.append(
                        f"{key}: volume '{volume}' {_CUT_OFF}, and new backups will lack that data too; "
                        f"pin or restore an earlier one from '{config.type.timeline(config.vmid)}'"
                    )
    return warnings


def is_short(key: str, disk: Disk, size: int) -> bool:
    """Returns whether a volume is smaller than it should be. swtpm shortens its file by itself."""
    return size < (disk.size_bytes or 0) and (key != "tpmstate0" or size == 0)


async def _glance(storages: Storages, volume: VolumeId) -> tuple[str, int | None]:
    """Returns a volume's ``_read_fault``, and a raw one's size. Raises only if its storage does not work."""
    if await storages.of(volume).exists(volume):
        with contextlib.suppress(KvorumError, OSError):  # the start says more
            async with storages.volumes.open(volume, "a check for damage", None) as opened:
                if (fault := await _read_fault(opened)) or opened.format != "raw":
                    return fault, None
                return "", await in_own_thread(partial(disk_probe.length, opened.path))
    return "", None


async def _read_fault(opened: OpenVolume) -> str:
    from kvorum.storage.images.cut_off import is_cut_off  # a node without guests does not need it

    if error := await in_own_thread(partial(disk_probe.read_error, opened.path)):
        return f"can't be read ({error})"
    with contextlib.suppress(OSError):
        if opened.format == "qcow2" and await in_own_thread(partial(is_cut_off, opened.path)):
            return _CUT_OFF
    return ""


async def _damaged(gate: Gate, starter: QemuStarter, config: GuestConfig, damage: str) -> DiskDamaged:
    await starter.check_not_running(config.vmid, "")  # a QEMU can go on with a deleted file
    return DiskDamaged(f"{config.label}: {damage}{_advice(gate, config.vmid)}")


def _advice(gate: Gate, vmid: int) -> str:
    return "".join(f"; {clause}" for clause in gate.other_copies(vmid))


async def check_before_replication(
    storages: Storages, config: GuestConfig, disks: Mapping[str, Disk]
) -> None:
    """Raise ``DiskDamaged`` if a local disk of a stopped guest is missing or damaged.

    An image that is marked as corrupt can still be read. A run would copy the damage to the replica, from
    which a failover then starts. Raises ``StorageError`` if a storage can't tell.
    """
    if damage := await _damage(storages, local_volumes(storages, disks)):
        raise DiskDamaged(f"{config.label}: {damage}, so no replica was made")


async def check_before_backup(storages: Storages, config: GuestConfig, disks: Mapping[str, Disk]) -> None:
    """Like ``check_before_replication``. A backup of a damaged disk would displace sound ones."""
    if damage := await known_damage(storages, disks):
        timeline = config.type.timeline(config.vmid)
        raise DiskDamaged(f"{config.label}: {damage}, so no backup was made; see '{timeline}'")


async def known_damage(storages: Storages, disks: Mapping[str, Disk]) -> str:
    """Returns a clause about the first local disk that is damaged, or "" if none is known to be."""
    try:
        return await _damage(storages, local_volumes(storages, disks))
    except (KvorumError, OSError):
        return ""


def _is_out_of_space(error: KvorumError) -> bool:
    """QEMU reports a full storage only as text."""
    return isinstance(error, NoSpace) or os.strerror(errno.ENOSPC) in str(error)


def local_volumes(storages: Storages, disks: Mapping[str, Disk]) -> dict[str, VolumeId]:
    local = {entry.id for entry in storages.config().entries if not entry.shared}
    return {
        key: disk.volume
        for key, disk in disks.items()
        if disk.volume is not None and disk.volume.storage in local and not disk.is_cdrom
    }


async def _damage(storages: Storages, volumes: Mapping[str, VolumeId]) -> str:
    """Returns a clause about the first faulty volume, or "". Raises if any volume's storage can't tell."""
    faults = [(key, await _fault(storages, volume)) for key, volume in volumes.items()]
    return next((f"{key}: volume '{volumes[key]}' {fault}" for key, fault in faults if fault), "")


async def _fault(storages: Storages, volume: VolumeId) -> str:
    """Returns what is wrong with a volume, as a predicate, or "". Raises if its storage can't tell."""
    storage = storages.of(volume)
    async with storages.volumes.open(volume, "a check for damage", None) as opened:
        if not await storage.exists(volume):
            return f"does not exist ('{opened.path}')"
        if (fault := await _read_fault(opened)) or opened.format != "qcow2":
            return fault
        try:
            info = await inspect(opened.path, opened.format)
        except (NotADiskImage, UnreadableImage) as error:
            if isinstance(error, UnreadableImage) and not str(error).endswith(os.strerror(errno.EIO)):
                raise
            return f"is damaged ({str(error).rpartition(': ')[2]})"
    return "is damaged (QEMU has marked the image as corrupt)" if info.is_corrupt else ""
