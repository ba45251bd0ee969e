"""Creates the volume for a guest's memory, and starts a QEMU that resumes from it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec

from kvorum.core.ids import VolumeId
from kvorum.guests.config import GuestConfig
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu.cpu import cpu_argument
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.snapshots import memory, tree
from kvorum.guests.snapshots.memory import Saving
from kvorum.guests.snapshots.quiesce import insist
from kvorum.guests.volumes.settling import quiet, to_its_end
from kvorum.interface import TaskLog
from kvorum.storage import StorageError, Storages
from kvorum.storage.kind import Reserving

SPARE_MIB = 256
"""The extra space in a memory volume, for the state of the guest's devices and display."""


async def make_state(
    manager: GuestManager,
    storages: Storages,
    config: GuestConfig,
    name: str,
    reserving: Reserving,
    log: TaskLog,
    storage: str = "",
) -> tuple[VolumeId, Path]:
    """Create a volume to which the guest's QEMU can save its memory. Returns the volume's id and path.

    The volume is created on ``storage``. If that is empty, ``place`` chooses the storage.
    """
    vmid, kind = config.vmid, storages.get(storage or place(config))
    if not kind.capabilities.owners:
        raise StorageError(
            f"storage '{kind.id}' can't store the memory of VM {vmid}, because a {kind.type} storage has "
            f"no files that the VM's user can own; choose another storage: qm set {vmid} "
            "--vmstatestorage STORAGE"
        )
    size_bytes = (config.memory_mib + SPARE_MIB) << 20
    volume = await kind.allocate(vmid, size_bytes, "raw", f"vm-{vmid}-state-{name}.raw", reserving)
    log.line(f"saving the memory of VM {vmid} to '{volume}'")
    path = kind.path(volume)
    await asyncio.to_thread(manager.starter.resources.own_volume, vmid, volume, path)
    return volume, path


@contextlib.asynccontextmanager
async def saving(guest: RunningGuest, log: TaskLog) -> AsyncIterator[Saving]:
    """Yield a ``Saving`` for the guest's memory, and always reset QEMU's migration state afterwards."""
    try:
        yield Saving(guest.monitor, log)
    finally:
        await to_its_end(quiet(insist(lambda: memory.give_up(guest.monitor)), log))


def kept_in(volume: VolumeId, guest: RunningGuest, config: GuestConfig) -> dict[str, str]:
    """Returns the settings that describe saved memory.

    They name the memory's volume, and the machine type and CPU model that QEMU needs to load it.
    """
    return {
        "vmstate": str(volume),
        "runningmachine": guest.record.machine,
        "runningcpu": cpu_argument(config, guest.record.accelerator),
    }


async def begin_qemu(manager: GuestManager, config: GuestConfig, machine: str, cpu: str) -> RunningGuest:
    """Start a QEMU that waits for saved memory, with this machine type and CPU.

    Sets ``RunRecord.standing``, which records that the guest still has to be resumed.
    """
    starter = manager.starter
    guest = await starter.start(config, machine=machine, cpu=cpu, incoming=True)
    starter.note(guest, msgspec.structs.replace(guest.record, incoming=False, standing=True))
    manager.adopt(guest)
    return guest


def place(config: GuestConfig) -> str:
    """Returns the default storage for a guest's saved memory.

    This is the guest's ``vmstatestorage`` if it is set, or else the storage of its first disk. A guest with
    neither uses ``local``.
    """
    volumes = [disk.volume for disk in tree.disks(config).values() if disk.volume is not None]
    return config.text("vmstatestorage") or (volumes[0].storage if volumes else "local")
