"""A guest's USB device: one of the host, or a SPICE channel to the client's computer."""

from __future__ import annotations

import asyncio
import contextlib
import os
from enum import Enum, auto
from pathlib import Path

from kvorum.core.guest_errors import QmpError
from kvorum.guests.model.obstacles import Unavailable
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.hardware import Usb
from kvorum.guests.qemu import descriptors
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine import usb
from kvorum.guests.vm.machine.devices.base import ApplyMode, Device, Launch
from kvorum.guests.vm.machine.devices.plugging import Plugging, device_ids, properties, restore_on_error
from kvorum.guests.vm.passthrough.host_devices import HostDevices
from kvorum.guests.vm.passthrough.model import Absent
from kvorum.guests.vm.passthrough.usb import InUse


class UsbDevice(Device):
    """The setting ``usbN``. The host gets the device back when QEMU closes its descriptor.

    While the device is not connected, QEMU has a placeholder. ``usb_watch`` exchanges the two.
    """

    invalid_needs_root = True

    async def check(self, host: HostDevices) -> None:
        if not (setting := Usb.parse(self.value)).spice:
            with contextlib.suppress(Absent):
                await host.usb_port(setting)

    async def acquire(self, launch: Launch) -> None:
        setting = Usb.parse(self.value)
        if setting.spice or launch.only_disks:
            return
        launch.usb_fds[self.key] = None
        if launch.loads_memory:
            return  # QEMU would close the device as soon as it has loaded the memory
        try:
            launch.usb_fds[self.key] = launch.inherit(await launch.starter.host_devices.open_usb(setting))
        except Absent as error:
            launch.lacks[self.key] = error.obstacle

    def apply_mode(self, before: VmConfig, after: VmConfig) -> ApplyMode:
        old, new = before.usbs.get(self.key), after.usbs.get(self.key)
        if old == new:
            return ApplyMode.CONFIG_ONLY
        redirected = any(usb and usb.spice for usb in (old, new))
        return ApplyMode.HOTPLUG if "usb" in before.hotplug and not redirected else ApplyMode.NEXT_START

    @property
    def can_be_released(self) -> bool:
        return not Usb.parse(self.value).spice

    async def plug(self, plugging: Plugging, before: VmConfig, after: VmConfig) -> None:
        old, new = before.usbs.get(self.key), after.usbs.get(self.key)
        try:
            await _change_usb(plugging, after, self.key, old, new)
        except BaseException:
            plugging.starter.host_devices.usb_changed.notify()  # the watch reconnects the old device
            raise

    async def remove_backend(self, plugging: Plugging) -> None:
        await _drop_descriptor(plugging, self.key)


class Port(Enum):
    """What a running QEMU has for a setting."""

    CONNECTED = auto()
    EMPTY = auto()
    """The placeholder."""
    STALE = auto()
    """A device that was unplugged from the node or that QEMU has closed, or nothing at all."""
    NO_CONTROLLER = auto()


async def look_at(guest: RunningGuest, key: str) -> Port:
    """Returns what QEMU has for a setting. Changes nothing. Raises ``QmpError``."""
    devices = await device_ids(guest.monitor)
    if usb.CONTROLLER_ID not in devices:
        return Port.NO_CONTROLLER
    if key not in devices:
        return Port.STALE
    if usb.fd_set(key) not in await descriptors.fd_sets(guest.monitor):
        return Port.EMPTY
    attached = {"path": f"/machine/peripheral/{key}", "property": "attached"}
    is_there = await _held_file(guest, key) is not None and await guest.monitor.execute("qom-get", attached)
    return Port.CONNECTED if is_there else Port.STALE


async def _held_file(guest: RunningGuest, key: str) -> os.stat_result | None:
    """Returns the device file that QEMU has for a setting. The kernel deletes it when the device goes."""
    if (number := (await descriptors.fd_sets(guest.monitor)).get(usb.fd_set(key))) is None:
        return None
    try:
        status = await asyncio.to_thread(Path(f"/proc/{guest.process.pid}/fd/{number}").stat)
    except OSError:
        return None
    return status if status.st_nlink else None


async def replug(plugging: Plugging, key: str, descriptor: int | None) -> None:
    """Replace what is on a guest's port by an open device, or by the placeholder. Raises ``GuestError``."""
    await plugging.unplug(key)  # USB needs no consent of the guest
    await _drop_descriptor(plugging, key)
    async with restore_on_error(lambda: _plug_usb(plugging, plugging.guest.config, key, None)):
        await _plug_usb(plugging, plugging.guest.config, key, descriptor)


async def _change_usb(
    plugging: Plugging, after: VmConfig, key: str, old: Usb | None, new: Usb | None
) -> None:
    host, guest, descriptor, lack = plugging.starter.host_devices, plugging.guest, None, None
    try:
        descriptor = await host.open_usb(new) if new else None
    except Absent as error:
        lack = error.obstacle
    except InUse:
        with contextlib.suppress(Unavailable, OSError):
            held = await _held_file(guest, key)
            if new and held and os.path.samestat(held, await host.usb_status(new)):
                return  # the guest itself has the device, and only its name changes
        raise
    try:
        if old:
            # The last USB device is removed by unplugging the controller. So if the guest refuses, the
            # device and the controller both stay.
            with plugging.awaiting_release(key):
                await plugging.unplug(key if after.usbs else usb.CONTROLLER_ID)
            await _drop_descriptor(plugging, key)
        if new:
            async with restore_on_error(lambda: _plug_usb(plugging, after, key, None) if old else None):
                await _plug_usb(plugging, after, key, descriptor)
    finally:
        if descriptor is not None:
            os.close(descriptor)
    guest.lacks.pop(key, None)
    if lack is not None:
        guest.lacks[key] = lack


async def _plug_usb(plugging: Plugging, after: VmConfig, key: str, descriptor: int | None) -> None:
    if descriptor is not None:
        await plugging.monitor.send_fd(descriptor, "add-fd", {"fdset-id": usb.fd_set(key), "opaque": key})
    device = usb.placeholder(key) if descriptor is None else usb.device(key)
    try:
        async with plugging.with_controllers([usb.controller(after)]):
            await plugging.monitor.execute("device_add", properties(device))
    except BaseException:
        await plugging.undo_plug(key)
        await _drop_descriptor(plugging, key)
        raise


async def _drop_descriptor(plugging: Plugging, key: str) -> None:
    """Have QEMU close its descriptor of a USB device. Does nothing if it is already closed."""
    with contextlib.suppress(QmpError):
        await plugging.monitor.execute("remove-fd", {"fdset-id": usb.fd_set(key)})
