"""Says what each kind of device needs, for rights, migration and HA. Loads no code for QEMU."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from kvorum.guests.model.config import Disk
from kvorum.guests.model.obstacles import DeviceNeeds
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.hardware import Usb
from kvorum.guests.model.vm_config.passthrough import HostPci, Virtiofs
from kvorum.guests.vm.passthrough.mappings import Kind
from kvorum.host_network.links.nic import Nic


def _disk(value: str) -> DeviceNeeds:
    file = Disk.parse(value).file
    return DeviceNeeds(path=file if file.startswith("/") else "")


def _nic(value: str) -> DeviceNeeds:
    return DeviceNeeds(bridge=Nic.parse(value).bridge or "")


def _usb(value: str) -> DeviceNeeds:
    setting = Usb.parse(value)
    mapping = Kind.USB.id(setting.mapping) if setting.mapping else ""
    return DeviceNeeds(root_only=not (setting.spice or mapping), of_node=not setting.spice, mapping=mapping)


def _serial(value: str) -> DeviceNeeds:
    is_hardware = value != "socket"
    return DeviceNeeds(root_only=is_hardware, of_node=is_hardware)


def _virtiofs(value: str) -> DeviceNeeds:
    mapping = Kind.DIRECTORY.id(Virtiofs.parse(value).mapping)
    return DeviceNeeds(mapping=mapping, of_node=True, has_outside_state=True)


def _pci(value: str) -> DeviceNeeds:
    setting = HostPci.parse(value)
    return DeviceNeeds(
        root_only=not setting.mapping or bool(setting.romfile),
        mapping=Kind.PCI.id(setting.mapping) if setting.mapping else "",
        of_node=True,
        exclusive=not setting.mdev,
        has_outside_state=True,
        pins_memory=True,
    )


NEEDS: Mapping[str, Callable[[str], DeviceNeeds]] = {
    **dict.fromkeys(("efidisk", "ide", "sata", "scsi", "tpmstate", "virtio"), _disk),
    "net": _nic,
    "usb": _usb,
    "serial": _serial,
    "virtiofs": _virtiofs,
    "hostpci": _pci,  # last, so that a start which lacks something else leaves the drivers alone
}
"""The function for each family of settings. A start acquires the devices in this order."""
_ORDER = {family: place for place, family in enumerate(NEEDS)}


def family(key: str) -> str:
    """Returns a setting's name without its number."""
    return key.rstrip("0123456789")


def device_settings(config: VmConfig) -> dict[str, str]:
    """Returns the current settings that describe devices, by kind and number."""
    keys = [key for key in config.settings if family(key) != key and family(key) in NEEDS]
    keys.sort(key=lambda key: (_ORDER[family(key)], len(key), key))
    return {key: config.settings[key] for key in keys}
