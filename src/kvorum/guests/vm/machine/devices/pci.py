"""A PCI device of the node that a guest drives itself, through the kernel's VFIO.

QEMU stays unprivileged. Its uid gets the device file of the IOMMU group, and may lock the guest's memory,
because the device reads and writes that memory directly.

Adding a device never moves or renumbers another one, so the guest's network interfaces keep their names.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.obstacles import Unavailable
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.passthrough import HostPci
from kvorum.guests.qemu.descriptors import permission_hint
from kvorum.guests.vm.machine import layout
from kvorum.guests.vm.machine.devices.base import Device, Extras, Launch
from kvorum.guests.vm.passthrough.host_devices import HostDevices

ROMS = Path("/usr/share/kvm")
_NO_UUID = "00000000-0000-0000-0000-"


class PciDevice(Device):
    """The setting ``hostpciN``. ``HostDevices.release`` frees the device after QEMU has ended."""

    invalid_needs_root = True

    async def check(self, host: HostDevices) -> None:
        setting, errors = HostPci.parse(self.value), []
        view = await asyncio.to_thread(host.view)
        for entry in (entries := host.pci_entries(setting)):
            try:
                await asyncio.to_thread(view.usable, entry, setting.mapping, mediated=bool(setting.mdev))
            except Unavailable as error:
                errors.append(error)
        if len(errors) == len(entries):
            raise errors[0]

    async def acquire(self, launch: Launch) -> None:
        if launch.only_disks:
            return
        config, setting, resources = launch.config, HostPci.parse(self.value), launch.starter.resources
        self._check_machine(config, setting)
        launch.starter.host_devices.check_pinnable(config.memory_mib)
        if setting.romfile:
            identity = resources.identity(config.vmid)
            await asyncio.to_thread(_check_rom, ROMS / setting.romfile, identity.uid if identity else None)
        give = partial(resources.chown_to_guest, config.vmid)
        claim = await launch.starter.host_devices.take_pci(config.vmid, self.key, setting, give)
        sources = [f"host={address}" for address in claim.addresses]
        if claim.mediated:
            sources = [f"sysfsdev=/sys/bus/mdev/devices/{claim.mediated}"]
        self._add(launch.extras, config, setting, sources)

    def preview(self, config: VmConfig, host: HostDevices, extras: Extras) -> None:
        setting = HostPci.parse(self.value)
        self._check_machine(config, setting)
        addresses = [
            found
            for address in host.pci_entries(setting)[0].path.split(";")
            for found in [each.address for each in host.sysfs.functions(address)] or [address]
        ]
        sources = (
            ["sysfsdev=/sys/bus/mdev/devices/UUID"] if setting.mdev else [f"host={a}" for a in addresses]
        )
        self._add(extras, config, setting, sources)

    def _check_machine(self, config: VmConfig, setting: HostPci) -> None:
        start = f"VM {config.vmid}: {self.key}:"
        if setting.pcie and not config.machine.is_q35:
            raise GuestConfigError(
                f"{start} pcie=1 needs the machine type q35; set machine to q35, or pcie=0"
            )
        if not setting.legacy_igd:
            return
        has_last_slot = any(key.startswith("virtio") and int(key[6:]) > 5 for key in config.disks)
        if config.machine.is_q35 or config.vga.type != "none" or has_last_slot:
            raise GuestConfigError(
                f"{start} legacy-igd=1 needs the machine type pc, 'vga: none', and no disk above virtio5; "
                "change these settings, or remove legacy-igd"
            )

    def _add(self, extras: Extras, config: VmConfig, setting: HostPci, sources: Sequence[str]) -> None:
        """Add QEMU's arguments. Several functions become one device with several functions in the guest."""
        if setting.mdev.startswith("nvidia-") and "-uuid" not in config.text("args").split():
            # NVIDIA's manager reads this from the command line. It is the same UUID that -smbios sets.
            extras.add_once("-uuid", config.smbios.fields.get("uuid") or f"{_NO_UUID}{config.vmid:012}")
        bus, slot = self._place(extras, config, setting)
        for function, source in enumerate(sources):
            id = f"{self.key}.{function}" if len(sources) > 1 else self.key
            options = ["vfio-pci", source, f"id={id}", f"bus={bus}", f"addr={slot:#x}.{function}"]
            if function == 0:
                options += ["multifunction=on"] if len(sources) > 1 else []
                options += self._options(config, setting)
            extras.arguments += ["-device", ",".join(options)]

    def _place(self, extras: Extras, config: VmConfig, setting: HostPci) -> tuple[str, int]:
        """Returns the bus and the slot of the device, and adds that bus if it is missing."""
        if setting.pcie:
            port, arguments = layout.express_port(config, int(self.key.removeprefix("hostpci")))
            for option, value in arguments:
                extras.add_once(option, value)
            return port, 0
        place = extras.place(config, "igd" if setting.legacy_igd else self.key)
        return place.bus, place.slot

    def _options(self, config: VmConfig, setting: HostPci) -> list[str]:
        options = [f"x-pci-{name}={value}" for name, value in setting.ids.items()]
        if not setting.rombar:
            options.append("rombar=0")
        if setting.romfile:
            options.append(f"romfile={ROMS / setting.romfile}")
        if setting.primary_gpu and not config.efi:  # UEFI needs no legacy VGA ports
            options.append("x-vga=on")
        if self.key in config.boot_devices:
            options.append(f"bootindex={100 + config.boot_devices.index(self.key)}")
        return options


def _check_rom(path: Path, uid: int | None) -> None:
    if not path.is_file():
        raise Unavailable(f"the romfile {path} does not exist", "copy it there, or remove romfile")
    if uid is not None and (hint := permission_hint(path, uid)):
        raise Unavailable(f"QEMU can't read the romfile {path}", hint)
