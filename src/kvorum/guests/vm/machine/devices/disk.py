"""A guest's drives: disks, CDs, the firmware's variables and the TPM's state."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError, QmpError
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.devices import STATE_DISKS, THROTTLES
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu import block_nodes, contents, descriptors, fua, locks
from kvorum.guests.qemu.descriptors import remove_fd_set
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.throttle import limited
from kvorum.guests.vm.machine import tpm
from kvorum.guests.vm.machine.devices.base import ApplyMode, Device, Launch
from kvorum.guests.vm.machine.devices.plugging import Plugging, properties, restore_on_error
from kvorum.guests.vm.machine.drives import controllers, disk_device
from kvorum.guests.vm.machine.iothreads import thread_name, thread_of
from kvorum.guests.vm.machine.layout import board
from kvorum.guests.vm.machine.plug import remove
from kvorum.storage.images.formats import Holds

TRAY_TRIES = 5
_EMPTY = ("none", "cdrom")
_FREE_DISK = frozenset({"size", "backup", "replicate", "shared"})


class DiskDevice(Device):
    """A drive. Its volume stays open until QEMU ends (``open_volumes``)."""

    async def acquire(self, launch: Launch) -> None:
        vmid, key, disk = launch.config.vmid, self.key, Disk.parse(self.value)
        holds = Holds.DISK if launch.only_disks else contents.of_drive(launch.config, key)
        try:
            drive = await launch.starter.drive(vmid, key, disk, launch.sizes.get(key, 0), holds)
        except KvorumError as error:
            if not disk.is_cdrom or is_cloudinit(disk):
                raise
            remedy = f"make the image available, or eject it: qm set {vmid} --{key} none,media=cdrom"
            raise GuestError(f"{error}; {remedy}").with_cause(error.cause).meaning(error.failure) from error
        if drive is None:
            return
        launch.drives[key] = drive
        taken = locks.taken(vmid, {key: disk}, {key: drive}, shared=launch.migrating)
        launch.lock_fds.update(await launch.until_ready.enter_async_context(taken))
        if drive.pass_fd:
            descriptor = await asyncio.to_thread(descriptors.open_one, vmid, key, disk, drive)
            launch.drive_fds[key] = launch.inherit(descriptor)

    def apply_mode(self, before: VmConfig, after: VmConfig) -> ApplyMode:
        key = self.key
        old, new = before.disks.get(key), after.disks.get(key)
        if old and new and old.is_cdrom and new.is_cdrom:
            return ApplyMode.HOTPLUG
        if old and new and old.file == new.file:
            changed = {name for name, _ in old.options.items() ^ new.options.items()}
            if changed <= _FREE_DISK:
                return ApplyMode.CONFIG_ONLY
            return ApplyMode.HOTPLUG if changed <= _FREE_DISK | THROTTLES else ApplyMode.NEXT_START
        pluggable = key.startswith("virtio") or (
            key.startswith("scsi") and before.text("scsihw").startswith("virtio-scsi")
        )
        same_buses = board(before) == board(after)
        return (
            ApplyMode.HOTPLUG
            if pluggable and same_buses and "disk" in before.hotplug
            else ApplyMode.NEXT_START
        )

    @property
    def can_be_released(self) -> bool:
        return self.key not in STATE_DISKS

    async def plug(self, plugging: Plugging, before: VmConfig, after: VmConfig) -> None:
        await _change_disk(plugging, before, after, self.key)

    async def remove_backend(self, plugging: Plugging) -> None:
        await _remove_block_nodes(plugging, self.key)
        with contextlib.suppress(QmpError):  # fails if a leftover controller still uses the thread
            await _remove_thread(plugging, thread_name(self.key))


class TpmDevice(DiskDevice):
    """The setting ``tpmstate0``: a volume, and the swtpm that uses it."""

    async def acquire(self, launch: Launch) -> None:
        await super().acquire(launch)
        if launch.only_disks or self.key not in launch.drives:
            return
        starter, vmid = launch.starter, launch.config.vmid
        qemu_end, swtpm_end = launch.until_spawned.enter_context(tpm.socket_pair())
        launch.tpm_fd = qemu_end.fileno()
        launch.inherited.append(launch.tpm_fd)
        launch.helpers[self.key] = partial(
            tpm.start, Disk.parse(self.value), launch.drives[self.key].path, swtpm_end,
            starter.files.path(vmid, "tpm.log"), starter.resources.identity(vmid),
        )  # fmt: skip


async def _change_disk(plugging: Plugging, before: VmConfig, after: VmConfig, key: str) -> None:
    old, new = before.disks.get(key), after.disks.get(key)
    if old and new and old.is_cdrom and new.is_cdrom:
        await _change_medium(plugging, key, old, new)
        return
    if old and new and old.file == new.file:
        await plugging.guest.limit(key, new)
        return
    if old:
        # A controller's last disk is removed by unplugging the controller. So if the guest refuses, the
        # disk and the controller both stay.
        with plugging.awaiting_release(key):
            for device in sorted(_controller_ids(before) - _controller_ids(after)) or (key,):
                await plugging.unplug(device)
        await _remove_block_nodes(plugging, key)
        await _remove_thread(plugging, thread_of(before, key))
    if new:
        async with restore_on_error(lambda: _plug_disk(plugging, before, key, old) if old else None):
            await _plug_disk(plugging, after, key, new)


async def _plug_disk(plugging: Plugging, after: VmConfig, key: str, disk: Disk) -> None:
    drive = await plugging.starter.drive(plugging.guest.vmid, key, disk)
    thread = thread_of(after, key)
    if thread is not None and not await _has_thread(plugging, thread):
        await plugging.monitor.execute("object-add", {"qom-type": "iothread", "id": thread})
    try:
        if drive is not None:
            await plugging.starter.add_drive(plugging.guest, key, disk, drive)
        async with plugging.with_controllers(controllers(after)):
            device = disk_device(after, key, disk, drive, plugging.guest.record.synchronous)
            await plugging.monitor.execute("device_add", properties(device))
            if limited(disk):
                await plugging.guest.limit(key, disk)
    except BaseException:
        await plugging.undo_plug(key)
        with contextlib.suppress(QmpError):
            await plugging.monitor.execute("blockdev-del", {"node-name": node_name(key)})
            await remove_fd_set(plugging.monitor, key)
        with contextlib.suppress(QmpError):  # fails if a leftover controller still uses the thread
            await _remove_thread(plugging, thread)
        raise


async def _remove_thread(plugging: Plugging, thread: str | None) -> None:
    """Remove the I/O thread of an unplugged disk. Does nothing if the disk had no such thread."""
    if thread is not None and await _has_thread(plugging, thread):
        await remove(plugging.monitor, "object-del", {"id": thread})


async def _has_thread(plugging: Plugging, thread: str) -> bool:
    return any(entry["id"] == thread for entry in await plugging.monitor.execute("query-iothreads"))


async def _change_medium(plugging: Plugging, key: str, old: Disk, new: Disk) -> None:
    async with restore_on_error(lambda: _insert(plugging, key, old)):
        if old.file not in _EMPTY:
            await _with_open_tray(plugging, key, "blockdev-remove-medium", {"id": key})
        await _insert(plugging, key, new)


async def _insert(plugging: Plugging, key: str, disk: Disk) -> None:
    """Insert the medium of ``disk`` into an empty CD drive, and close the tray.

    If ``disk`` has no medium, only closes the tray.
    """
    drive = await plugging.starter.drive(plugging.guest.vmid, key, disk)
    try:
        await _remove_block_nodes(plugging, key)
        if drive is not None:
            await plugging.starter.add_drive(plugging.guest, key, disk, drive)
            medium = {"id": key, "node-name": node_name(key)}
            await _with_open_tray(plugging, key, "blockdev-insert-medium", medium)
        await plugging.monitor.execute("blockdev-close-tray", {"id": key})
    except BaseException:
        with contextlib.suppress(QmpError):
            if drive is not None:
                await _with_open_tray(plugging, key, "blockdev-remove-medium", {"id": key})
        with contextlib.suppress(QmpError):
            await _remove_block_nodes(plugging, key)
        with contextlib.suppress(QmpError):
            await plugging.monitor.execute("blockdev-close-tray", {"id": key})
        raise


async def _with_open_tray(plugging: Plugging, key: str, command: str, arguments: dict[str, str]) -> None:
    """Open a CD drive's tray and run a QMP command. Retries if the guest closes the tray in between."""
    for tries_left in reversed(range(TRAY_TRIES)):
        await plugging.monitor.execute("blockdev-open-tray", {"id": key, "force": True})
        try:
            await plugging.monitor.execute(command, arguments)
            return
        except QmpError as error:
            if not tries_left or "is not open" not in str(error):
                raise


async def _remove_block_nodes(plugging: Plugging, key: str) -> None:
    """Have QEMU close a drive's file by removing its block nodes, if there are any."""
    nodes = await block_nodes.query_nodes(plugging.monitor)
    if disk := block_nodes.below_switch(nodes, key):
        await remove(plugging.monitor, "blockdev-del", {"node-name": block_nodes.switch_name(disk)})
    for name in block_nodes.names(key):
        if name in nodes:
            await fua.clean_up(plugging.monitor, name)
            await remove(plugging.monitor, "blockdev-del", {"node-name": name})
            await remove_fd_set(plugging.monitor, key, moved=name != node_name(key))


def _controller_ids(config: VmConfig) -> frozenset[str]:
    return frozenset(str(properties(controller)["id"]) for controller in controllers(config))
