"""The devices of a guest. Each kind has one module, which owns the device's life cycle::

    for device in devices_of(config):
        device.needs()                  # for rights, migration and HA
        await device.acquire(launch)    # before QEMU starts
    await device_for(key, value).plug(plugging, before, after)

To add a kind, write a subclass of ``Device`` and enter it in ``KINDS``.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.core.guest_errors import GuestError
from kvorum.guests.obstacles import DeviceNeeds
from kvorum.guests.vm_config import VmConfig
from kvorum.vm.machine.devices.base import ApplyMode, Device, Extras, Launch
from kvorum.vm.machine.devices.disk import DiskDevice, TpmDevice
from kvorum.vm.machine.devices.nic import NicDevice
from kvorum.vm.machine.devices.pci import PciDevice
from kvorum.vm.machine.devices.serial import SerialDevice
from kvorum.vm.machine.devices.usb import UsbDevice
from kvorum.vm.machine.devices.virtiofs import VirtiofsDevice

__all__ = [
    "KINDS",
    "ApplyMode",
    "Device",
    "DeviceNeeds",
    "Extras",
    "Launch",
    "check_memory_can_be_saved",
    "device_for",
    "devices_of",
]

KINDS: Mapping[str, type[Device]] = {
    **dict.fromkeys(("efidisk", "ide", "sata", "scsi"), DiskDevice),
    "tpmstate": TpmDevice,
    "virtio": DiskDevice,
    "net": NicDevice,
    "usb": UsbDevice,
    "serial": SerialDevice,
    "virtiofs": VirtiofsDevice,
    "hostpci": PciDevice,  # last, so that a start which lacks something else leaves the drivers alone
}
"""The class for each family of settings. A start acquires the devices in this order."""
_ORDER = {family: place for place, family in enumerate(KINDS)}


def device_for(key: str, value: str = "") -> Device | None:
    """Returns the device of a setting, or ``None`` if the setting describes no device."""
    family = _family(key)
    return KINDS[family](key, value) if family != key and family in KINDS else None


def devices_of(config: VmConfig) -> list[Device]:
    """Returns the devices in a guest's current settings, by kind and number."""
    devices = (device_for(key, value) for key, value in config.settings.items())
    return sorted(filter(None, devices), key=lambda d: (_ORDER[_family(d.key)], len(d.key), d.key))


def check_memory_can_be_saved(config: VmConfig, remedy: str) -> None:
    """Raise ``GuestError`` if a running guest could not be resumed from its saved memory."""
    for device in devices_of(config):
        if device.needs().has_outside_state:
            raise GuestError(
                f"the memory of VM {config.vmid} can't be saved, because the state of {device.key} would be "
                f"missing; {remedy}"
            )


def _family(key: str) -> str:
    return key.rstrip("0123456789")
