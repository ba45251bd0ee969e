"""Provides a VM's configuration as typed values."""

from __future__ import annotations

import re
from collections.abc import Iterator

from kvorum.guests.model.config.devices import STATE_DISKS, Disk, Nic
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.config.model import GuestConfig, sort_key
from kvorum.guests.model.config.reading import Fault
from kvorum.guests.model.vm_config import options
from kvorum.guests.model.vm_config.hardware import (
    Audio,
    NumaNode,
    Rng,
    Smbios,
    SpiceEnhancements,
    Usb,
    Watchdog,
    hotplug,
    numbers,
)
from kvorum.guests.model.vm_config.machine import Agent, Cpu, Machine, Vga, boot_order, memory_mib

_NET_KEY = re.compile(r"net(\d+)")
_NUMA_KEY = re.compile(r"numa\d+")
_USB_KEY = re.compile(r"usb\d+")
_SERIAL_KEY = re.compile(r"serial(\d+)")


class VmConfig(GuestConfig):
    """One VM's configuration."""

    __slots__ = ()
    schema = options.SCHEMA

    def _prevents_start(self, fault: Fault) -> bool:
        has_effect = not options.is_cloudinit_key(fault.key) or any(map(is_cloudinit, self.disks.values()))
        return fault.essential and has_effect

    @property
    def name(self) -> str:
        """The guest's name; by default ``VM`` and its id, such as ``VM 100``."""
        return self.settings.get("name", f"VM {self.vmid}")

    @property
    def memory_mib(self) -> int:
        """The guest's memory; by default 512 MiB."""
        return memory_mib(self.settings.get("memory", "512"))

    @property
    def cores(self) -> int:
        """Cores per socket."""
        return self.number("cores", 1)

    @property
    def sockets(self) -> int:
        """CPU sockets."""
        return self.number("sockets", self.number("smp", 1) if "smp" in self.settings else 1)

    @property
    def cpus(self) -> int:
        """The number of active virtual CPUs: ``vcpus``, or sockets × cores if ``vcpus`` is 0 or not set."""
        maximum = self.cores * self.sockets
        return min(self.number("vcpus", 0) or maximum, maximum)

    @property
    def cpu(self) -> Cpu:
        """The CPU type; by default ``x86-64-v2-AES``."""
        return Cpu.parse(self.settings.get("cpu", "x86-64-v2-AES"))

    @property
    def machine(self) -> Machine:
        """The machine type; by default ``pc``."""
        return Machine.parse(self.settings.get("machine", "pc"))

    @property
    def vga(self) -> Vga:
        """The display; by default ``std``, or none if a PCI device is the primary GPU."""
        has_gpu = any(key.startswith("hostpci") and ",x-vga=1" in f",{v}" for key, v in self.settings.items())
        return Vga.parse(self.settings.get("vga", "none" if has_gpu else "std"))

    @property
    def agent(self) -> Agent:
        """The options of the guest agent; off by default."""
        return Agent.parse(self.settings.get("agent", "0"))

    @property
    def has_agent(self) -> bool:
        return self.agent.enabled

    @property
    def bus_disks(self) -> dict[str, Disk]:
        """The drives on an IDE, SATA, SCSI or VirtIO bus: all except ``efidisk0`` and ``tpmstate0``."""
        return {key: disk for key, disk in self.disks.items() if key not in STATE_DISKS}

    @property
    def nics(self) -> dict[str, Nic]:
        """All network cards by key (``net0``), sorted."""
        by_key = {key: Nic.parse(value) for key, value in self.settings.items() if _NET_KEY.fullmatch(key)}
        return dict(sorted(by_key.items(), key=lambda item: sort_key(item[0])))

    @property
    def bridges(self) -> dict[str, str]:
        return {key: nic.bridge for key, nic in self.nics.items() if nic.bridge}

    @property
    def serials(self) -> dict[str, str]:
        """All serial ports by key, sorted. Each is ``socket`` or a device of the host."""
        return {k: v for k, v in sorted(self.settings.items()) if _SERIAL_KEY.fullmatch(k)}

    @property
    def efi(self) -> bool:
        """Whether the firmware is UEFI (OVMF)."""
        return self.text("bios", "seabios") == "ovmf"

    @property
    def rng(self) -> Rng | None:
        """The random number generator."""
        return Rng.parse(self.settings["rng0"]) if "rng0" in self.settings else None

    @property
    def usbs(self) -> dict[str, Usb]:
        """The USB devices by key, sorted by number."""
        keys = sorted((key for key in self.settings if _USB_KEY.fullmatch(key)), key=lambda key: int(key[3:]))
        return {key: Usb.parse(self.settings[key]) for key in keys}

    @property
    def watchdog(self) -> Watchdog | None:
        """The watchdog device."""
        return Watchdog.parse(self.settings["watchdog"]) if "watchdog" in self.settings else None

    @property
    def audio(self) -> Audio | None:
        """The sound card."""
        return Audio.parse(self.settings["audio0"]) if "audio0" in self.settings else None

    @property
    def spice_enhancements(self) -> SpiceEnhancements:
        """Extra features for SPICE clients."""
        text = self.text("spice_enhancements")
        return SpiceEnhancements.parse(text) if text else SpiceEnhancements()

    @property
    def has_foreign_memory(self) -> bool:
        """Whether Proxmox VE has hibernated the guest."""
        return self.lock == "suspended" and Machine.is_of_proxmox(self.text("runningmachine"))

    @property
    def windows(self) -> bool:
        """Whether the guest runs Windows."""
        return self.text("ostype").startswith("w")

    @property
    def smbios(self) -> Smbios:
        """The SMBIOS system information that the guest sees, from ``smbios1``."""
        return Smbios.parse(self.settings["smbios1"]) if "smbios1" in self.settings else Smbios({})

    @property
    def uuid(self) -> str:
        return self.smbios.fields.get("uuid", "").lower()

    @property
    def numa_nodes(self) -> dict[str, NumaNode]:
        """The NUMA nodes from the settings ``numa0``, ``numa1``, …, sorted by key.

        The result can be empty although ``numa`` is 1. In that case the guest gets one NUMA node per socket
        when it starts.
        """
        return {k: NumaNode.parse(v) for k, v in sorted(self.settings.items()) if _NUMA_KEY.fullmatch(k)}

    @property
    def affinity(self) -> frozenset[int]:
        """The host's CPUs that the guest may use; empty for all."""
        return numbers(self.settings["affinity"]) if "affinity" in self.settings else frozenset()

    @property
    def hotplug(self) -> frozenset[str]:
        """The kinds of devices that can be changed while the guest runs."""
        return hotplug(self.text("hotplug", "1"))

    @property
    def boot_devices(self) -> tuple[str, ...]:
        """The boot devices in order. Default: the first disk, the CD drives, and the first network card."""
        order = boot_order(self.settings["boot"]) if "boot" in self.settings else ("c", "d", "n")
        return tuple(name for entry in order for name in self._boot_entry(entry))

    def _boot_entry(self, entry: str) -> Iterator[str]:
        if len(entry) > 1:
            yield entry
        elif entry == "c":
            first = next((key for key, disk in self.bus_disks.items() if not disk.is_cdrom), None)
            if chosen := self.settings.get("bootdisk", first):
                yield chosen
        elif entry == "d":
            yield from (key for key, disk in self.bus_disks.items() if disk.is_cdrom)
        elif entry == "n":
            yield from list(self.nics)[:1]

    @property
    def boot_disk_bytes(self) -> int:
        """The size of the first disk in the boot order; 0 if there is none."""
        disks = self.disks
        names = [name for name in self.boot_devices if name in disks and not disks[name].is_cdrom]
        return (disks[names[0]].size_bytes or 0) if names else 0
