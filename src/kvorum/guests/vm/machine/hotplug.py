"""Changes the devices of a running guest. The module ``apply_modes`` decides which changes are possible.

A hot-plugged device gets the same name and address that it would get at a fresh start. This is necessary
because the target node of a migration builds the machine from the configuration. As a result, a device can't
be hot-plugged if its address is on a PCI bridge that is missing from the running machine.
"""

from __future__ import annotations

import asyncio

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.host_resources import LIMITS
from kvorum.guests.qemu.process import set_affinity
from kvorum.guests.vm.machine.apply_modes import apply_mode
from kvorum.guests.vm.machine.balloon import Limits
from kvorum.guests.vm.machine.devices import ApplyMode, device_for, devices_of
from kvorum.guests.vm.machine.devices.plugging import Plugging, restore_on_error
from kvorum.guests.vm.machine.memory import check_slots, dimms
from kvorum.guests.vm.machine.plug import change_cpus, change_memory, cpu_count, replug_dimms
from kvorum.guests.vm.machine.starter import QemuStarter

__all__ = ["ApplyMode", "Hotplug", "apply_mode"]


class Hotplug:
    """Hot-plugs and unplugs one guest's devices.

    If a method raises ``KvorumError``, QEMU's devices are left as they were. After the error
    ``RemovalRequested``, however, an unplug request is still pending: the guest has not released the device
    in time, but may do so later. The caller can repeat the call to complete the change.
    """

    def __init__(self, starter: QemuStarter, guest: RunningGuest) -> None:
        self._starter = starter
        self._guest = guest
        self._monitor = guest.monitor
        self._plugging = Plugging(starter, guest)

    async def change(self, before: VmConfig, after: VmConfig, key: str) -> None:
        """Apply a change of the setting ``key`` to the running QEMU.

        ``before`` is the old configuration, and ``after`` is the new one. Call this only if ``apply_mode``
        returns ``HOTPLUG`` for the change.
        """
        if key in LIMITS:
            await self._starter.resources.limit(after)
        elif key == "affinity":
            await asyncio.to_thread(set_affinity, self._guest.process.pid, after.affinity)
        elif key == "vcpus":
            vcpus = after.number("vcpus", 0) or after.cores * after.sockets
            with self._plugging.awaiting_release(key):
                await change_cpus(self._monitor, vcpus, self._guest.record.accelerator)
        elif key == "memory":
            check_slots(after, self._guest.record.cpu)
            with self._plugging.awaiting_release(key):
                await change_memory(self._monitor, before, after)
            self._guest.balloon_mib = 0  # the guest's size has changed with its DIMMs
        elif key in ("balloon", "shares"):
            size_mib = self._guest.balloon_mib or await self._guest.usable_mib()
            await self._guest.set_balloon(Limits.of(after).clamped(size_mib))
        elif device := device_for(key):
            await device.plug(self._plugging, before, after)

    async def missing_devices(self, config: VmConfig) -> set[str]:
        """Returns the keys of configured devices that are missing from QEMU because the guest released them.

        The result includes ``memory`` if a DIMM is missing, and ``vcpus`` if a CPU is missing.
        """
        devices = await self._plugging.devices()
        keys = {device.key for device in devices_of(config) if device.can_be_released}
        missing = {key for key in keys if key not in devices}
        if any(dimm.name not in devices for dimm in dimms(config)):
            missing.add("memory")
        if "cpu" in config.hotplug and await cpu_count(self._monitor) < config.cpus:
            missing.add("vcpus")
        return missing

    async def remove_backend(self, key: str) -> None:
        """Remove the leftover back end of a device that is no longer in the configuration.

        Does nothing if the guest has not released the device yet.
        """
        if key in await self._plugging.devices():
            return
        if device := device_for(key):
            await device.remove_backend(self._plugging)
        self._plugging.set_leaving(key, False)

    async def catch_up(self, before: VmConfig, after: VmConfig, key: str) -> None:
        """Complete a hotplug that timed out because the guest was slow to release a device.

        Call this once the guest has released the device. ``before`` is the old configuration, and ``after``
        is the new one. On failure, restores the old devices as far as possible and raises ``KvorumError``. If
        the daemon dies during this call, the next daemon completes the hotplug.
        """
        self._plugging.catching_up = key
        try:
            if key == "memory" and after.memory_mib == before.memory_mib:
                await replug_dimms(self._monitor, after, await self._plugging.devices())
            elif key in ("memory", "vcpus"):
                await self.change(before, after, key)
            else:
                await self._replace(before, after, key)
        finally:
            self._plugging.catching_up = ""
        self._plugging.set_leaving(key, False)

    async def _replace(self, before: VmConfig, after: VmConfig, key: str) -> None:
        """Remove the back end of a device that the guest has released, and plug in the new device, if any."""
        without = before.edit({}, frozenset({key}))
        await self.change(before, without, key)
        if key in after.settings:
            async with restore_on_error(lambda: self.change(without, before, key)):
                await self.change(without, after, key)
