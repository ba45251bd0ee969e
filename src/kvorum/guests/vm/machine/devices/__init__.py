"""Implements the devices of a VM. Each kind has one module, which owns the device's life cycle::

    for device in devices_of(config):
        device.needs()                  # for rights, migration and HA
        await device.acquire(launch)    # before QEMU starts
    await device_for(key, value).plug(plugging, before, after)

**How to add a kind of device**

1. Parse its setting in ``guests/model/vm_config/``, and enter it in ``options.py`` and ``meanings.py`` there.
2. Write a subclass of ``Device`` here, and add it to ``KINDS``. ``virtiofs.py`` is a short example.

   - ``guests/vm/device_needs.py`` tells rights, migration, HA and snapshots about the device. Don't name your
     setting in their code.
   - ``acquire`` opens the host's side. Pass descriptors with ``launch.inherit``, and add QEMU's arguments to
     ``launch.extras``. Raise ``Unavailable`` if this node lacks something.
   - Give the device a fixed address in ``guests/vm/machine/layout.py``.
   - If the device takes something that does not end with QEMU, give it back in ``QemuStarter.release``.
   - For hot-plug, implement ``apply_mode``, ``plug`` and ``remove_backend``.

3. If the device reaches outside the VM, add it to ``backup/restore_test/isolation.py``.
4. Run ``make generate``. Test the device against a fake sysfs (``tests/shared/fake_hardware.py``), and on a
   real kernel (``tests/soak/hardware/test_passthrough.py``).
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.device_needs import device_settings, family
from kvorum.guests.vm.machine.devices.base import ApplyMode, Device, Extras, Launch
from kvorum.guests.vm.machine.devices.disk import DiskDevice, TpmDevice
from kvorum.guests.vm.machine.devices.nic import NicDevice
from kvorum.guests.vm.machine.devices.pci import PciDevice
from kvorum.guests.vm.machine.devices.serial import SerialDevice
from kvorum.guests.vm.machine.devices.usb import UsbDevice
from kvorum.guests.vm.machine.devices.virtiofs import VirtiofsDevice

__all__ = [
    "KINDS",
    "ApplyMode",
    "Device",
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
    "hostpci": PciDevice,
}
"""The class for each family of settings."""


def device_for(key: str, value: str = "") -> Device | None:
    """Returns the device of a setting, or ``None`` if the setting describes no device."""
    name = family(key)
    return KINDS[name](key, value) if name != key and name in KINDS else None


def devices_of(config: VmConfig) -> list[Device]:
    """Returns the devices in a guest's current settings, by kind and number."""
    return [KINDS[family(key)](key, value) for key, value in device_settings(config).items()]


def check_memory_can_be_saved(config: VmConfig, remedy: str) -> None:
    """Raise ``GuestError`` if a running guest could not be resumed from its saved memory."""
    for device in devices_of(config):
        if device.needs().has_outside_state:
            raise GuestError(
                f"the memory of VM {config.vmid} can't be saved, because the state of {device.key} would be "
                f"missing; {remedy}"
            )
