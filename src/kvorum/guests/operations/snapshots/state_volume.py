"""Creates the volume to which a guest's memory is saved, and starts a QEMU that resumes from that volume."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.snapshots import memory
from kvorum.guests.operations.snapshots.memory import MemorySaver
from kvorum.guests.operations.snapshots.memory_file import MemoryFile, for_saving
from kvorum.guests.operations.snapshots.quiesce import retry_qmp
from kvorum.guests.operations.volumes.settling import run_to_completion, warn_on_error
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.cpu import check_known
from kvorum.storage import StorageError, Storages
from kvorum.storage.kind import OnReserve
from kvorum.storage.roles.allocation import Allocation

SPARE_MIB = 256
"""The extra space in a memory volume, for the state of the guest's devices and display."""


@contextlib.asynccontextmanager
async def make_state(
    manager: GuestManager,
    storages: Storages,
    config: VmConfig,
    name: str,
    on_reserve: OnReserve,
    log: TaskLog,
    storage: str = "",
) -> AsyncIterator[MemoryFile]:
    """Create and open a volume for saving the guest's memory. The volume is synced after the ``with`` block.

    ``storage`` defaults to the result of ``default_state_storage``.
    """
    vmid, kind = config.vmid, storages.get(storage or default_state_storage(config))
    if not kind.capabilities.owners:
        raise StorageError(
            f"storage '{kind.id}' can't store the memory of VM {vmid}, because a {kind.type} storage has "
            f"no files that the VM's user can own; choose another storage: qm set {vmid} "
            "--vmstatestorage STORAGE"
        )
    size_bytes = (config.memory_mib + SPARE_MIB) << 20
    volume = await Allocation.of(kind).allocate(
        vmid, size_bytes, "raw", f"vm-{vmid}-state-{name}.raw", on_reserve
    )
    log.line(f"saving the memory of VM {vmid} to '{volume}'")
    async with (
        storages.volumes.writing(volume, f"VM {vmid}") as state,
        for_saving(manager.starter, vmid, state, size_bytes, log) as file,
    ):
        yield file


@contextlib.asynccontextmanager
async def saving(guest: RunningGuest, log: TaskLog) -> AsyncIterator[MemorySaver]:
    """Yield a ``MemorySaver`` for the guest's memory, and always reset QEMU's migration state afterwards."""
    check_known(guest.record.cpu)
    try:
        yield MemorySaver(guest.monitor, log)
    finally:
        await run_to_completion(warn_on_error(retry_qmp(lambda: memory.cancel_and_reset(guest.monitor)), log))


def state_settings(volume: VolumeId, guest: RunningGuest) -> dict[str, str]:
    """Returns the settings for loading saved memory: the volume, the machine type and the CPU model."""
    return {
        "vmstate": str(volume),
        "runningmachine": guest.record.machine,
        "runningcpu": guest.record.cpu,
    }


async def start_incoming_qemu(
    manager: GuestManager, config: VmConfig, machine: str, cpu: str
) -> RunningGuest:
    """Start QEMU with the given machine type and CPU. QEMU then waits for the guest's saved memory.

    Sets ``RunRecord.needs_resume``, which records that the guest still has to be resumed.
    """
    starter = manager.starter
    guest = await starter.start(config, machine=machine, cpu=cpu, incoming=True)
    starter.update_record(guest, msgspec.structs.replace(guest.record, incoming=False, needs_resume=True))
    manager.adopt(guest)
    return guest


def default_state_storage(config: VmConfig) -> str:
    """Returns the default storage for a guest's saved memory.

    This is the guest's ``vmstatestorage`` if it is set, or else the storage of its first disk. A guest with
    neither uses ``local``.
    """
    volumes = [disk.volume for disk in tree.disks(config).values() if disk.volume is not None]
    return config.text("vmstatestorage") or (volumes[0].storage if volumes else "local")
