"""Reads the node's PCI and USB devices from sysfs, and binds PCI devices to drivers.

The files are described in the kernel's Documentation/ABI/testing/sysfs-bus-pci, driver-api/vfio.rst and
driver-api/vfio-mediated-device.rst. Reading never waits for a disk.
"""

from __future__ import annotations

import errno
import os
import socket
from dataclasses import dataclass
from pathlib import Path

from kvorum.core import netlink, programs
from kvorum.core.guest_errors import GuestError
from kvorum.core.small_files import value_in

VFIO = "vfio-pci"
DEADLINE_S = 30.0
"""How long a driver may take to let go of a device, or to take it."""
_BUS_BRIDGE = "0604"
_KERNEL_EVENTS = 1


@dataclass(frozen=True, slots=True)
class Function:
    """One function of a PCI device."""

    address: str
    folder: Path
    """The function's real folder in sysfs. Its disks and network interfaces are below it."""
    ids: str
    subsystem: str
    class_code: str
    group: int | None
    """The IOMMU group. All of its functions can reach each other's memory, so they go to one guest."""
    driver: str

    @property
    def is_bridge(self) -> bool:
        """Whether this is a bridge of any kind, which no guest can get."""
        return self.class_code.startswith("06")

    @property
    def stays_with_host(self) -> bool:
        """Whether VFIO accepts this function in a guest's group as it is."""
        return self.class_code.startswith(_BUS_BRIDGE) or (self.is_bridge and not self.driver)


@dataclass(frozen=True, slots=True)
class MediatedType:
    """A type of virtual device into which a driver can split a PCI device."""

    type: str
    available: int
    name: str
    description: str


class Sysfs:
    """The kernel's view of the node's devices. ``root`` contains ``sys``, ``dev`` and ``proc``."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._pci = root / "sys/bus/pci"

    def function(self, address: str) -> Function | None:
        """Returns the function with a full address, or ``None`` if the node has none."""
        folder = self._pci / "devices" / address
        vendor, device, sub_vendor, sub_device, class_code = (
            value_in(folder / name).removeprefix("0x")
            for name in ("vendor", "device", "subsystem_vendor", "subsystem_device", "class")
        )
        if not vendor:
            return None
        group = _link_name(folder / "iommu_group")
        return Function(
            address, folder.resolve(), f"{vendor}:{device}", f"{sub_vendor}:{sub_device}", class_code,
            int(group) if group else None, _link_name(folder / "driver"),
        )  # fmt: skip

    def functions(self, address: str) -> list[Function]:
        """Returns the function with this address, or all functions if the address names none."""
        addresses = [address] if "." in address else [f"{address}.{number}" for number in range(8)]
        return [function for function in map(self.function, addresses) if function is not None]

    def members(self, group: int) -> list[Function]:
        """Returns the functions in an IOMMU group."""
        entries = children(self.root / f"sys/kernel/iommu_groups/{group}/devices")
        return [function for entry in entries if (function := self.function(entry.name)) is not None]

    def iommu_remedy(self) -> str:
        """Returns what the administrator must do to get an IOMMU."""
        tables, cmdline = self.root / "sys/firmware/acpi/tables", value_in(self.root / "proc/cmdline").split()
        grub = "GRUB_CMDLINE_LINUX in /etc/default/grub, run 'update-grub' and reboot"
        if off := [word for word in cmdline if word in ("iommu=off", "intel_iommu=off", "amd_iommu=off")]:
            return f"remove {off[0]} from {grub}"
        if (tables / "DMAR").exists():
            return f"add intel_iommu=on to {grub}"
        if "AuthenticAMD" in value_in(self.root / "proc/cpuinfo"):
            return "enable 'IOMMU' or 'AMD-Vi' in the firmware's setup, and reboot"
        return f"enable 'VT-d' in the firmware's setup, add intel_iommu=on to {grub}"

    def group_file(self, group: int) -> Path:
        """Returns the device file through which QEMU uses an IOMMU group."""
        return self.root / f"dev/vfio/{group}"

    def is_open(self, group: int) -> bool:
        """Returns whether a process uses an IOMMU group. The kernel lets only one process open it."""
        try:
            os.close(os.open(self.group_file(group), os.O_RDWR | os.O_CLOEXEC))
        except OSError as error:
            return error.errno == errno.EBUSY
        return False

    def override(self, address: str) -> str:
        """Returns the only driver that may take a function, or "" if any driver may."""
        return value_in(self._pci / "devices" / address / "driver_override").replace("(null)", "")

    async def load_vfio(self) -> None:
        """Load VFIO's kernel modules unless they are there. Raises ``GuestError``."""
        modules = (self._pci / "drivers" / VFIO, self.root / "sys/module/vfio_iommu_type1")
        if not all(path.exists() for path in modules):
            await self._run(
                ("modprobe", "-a", VFIO, "vfio_iommu_type1"), "", "VFIO's modules can't be loaded"
            )

    async def bind(self, address: str, driver: str, override: str) -> None:
        """Give a function to ``driver``, or to none if that is empty. Raises ``GuestError``.

        Repeating the call is harmless. ``override`` becomes the function's ``driver_override``.
        """
        folder = self._pci / "devices" / address
        if self.function(address) is None:
            return  # the device was removed
        await self.write(folder / "driver_override", override)
        if _link_name(folder / "driver") not in ("", driver):
            await self.write(folder / "driver/unbind", address)
        if driver and not _link_name(folder / "driver"):
            await self.write(self._pci / "drivers_probe", address)

    def mediated_types(self, address: str) -> list[MediatedType]:
        """Returns the types of mediated devices that a function offers."""
        return [
            MediatedType(
                folder.name,
                int(value_in(folder / "available_instances") or 0),
                value_in(folder / "name"),
                value_in(folder / "description"),
            )
            for folder in children(self._pci / "devices" / address / "mdev_supported_types")
        ]

    def mediated_group(self, uuid: str) -> int | None:
        """Returns the IOMMU group of a mediated device, or ``None`` if the device does not exist."""
        group = _link_name(self.root / f"sys/bus/mdev/devices/{uuid}/iommu_group")
        return int(group) if group else None

    async def create_mediated(self, address: str, type: str, uuid: str) -> None:
        """Create a mediated device. Raises ``GuestError``."""
        await self.write(self._pci / f"devices/{address}/mdev_supported_types/{type}/create", uuid)

    async def remove_mediated(self, uuid: str) -> None:
        """Remove a mediated device if it exists. Raises ``GuestError``."""
        if (folder := self.root / "sys/bus/mdev/devices" / uuid).exists():
            await self.write(folder / "remove", "1")

    def usb_ids(self) -> dict[str, str]:
        """Returns ``VENDOR:PRODUCT`` of the device on each USB port."""
        return {
            folder.name: f"{vendor}:{value_in(folder / 'idProduct')}".lower()
            for folder in children(self.root / "sys/bus/usb/devices")
            if (vendor := value_in(folder / "idVendor")) and folder.name[0].isdigit()
        }

    def usb_folder(self, port: str) -> Path:
        """Returns the folder of the USB device on a port."""
        return self.root / "sys/bus/usb/devices" / port

    def open_events(self) -> socket.socket | None:
        """Returns a socket with the kernel's events about devices (netlink(7)). Raises ``OSError``.

        Returns ``None`` if ``root`` is not the root of this kernel.
        """
        if self.root.resolve() != Path("/"):
            return None
        events = netlink.connect(netlink.DEVICE_EVENTS, _KERNEL_EVENTS)
        events.setblocking(False)
        return events

    async def deactivate(self, folder: Path) -> None:
        """Stop the RAID or logical volume with this folder in sysfs. The kernel refuses one that is open."""
        if name := value_in(folder / "dm/name"):
            await self._run(("dmsetup", "remove", "--retry", name), "", f"{name} can't be deactivated")
        elif (state := folder / "md/array_state").exists():
            await self.write(state, "clear")  # as 'mdadm --stop' (admin-guide/md.rst)

    async def write(self, path: Path, value: str) -> None:
        """Write a line to a file in sysfs. Another process does that, because a driver can hang in it."""
        await self._run(("tee", str(path)), f"{value}\n", f"the kernel did not accept '{value}' in {path}")

    async def _run(self, command: tuple[str, ...], input: str, failure: str) -> None:
        try:
            result = await programs.run(command, DEADLINE_S, input.encode())
        except TimeoutError:
            raise GuestError(f"{failure} within {DEADLINE_S:g} s; see 'dmesg', or reboot the node") from None
        except OSError as error:
            raise GuestError(f"{failure}: '{command[0]}' can't be run: {error.strerror}") from error
        if result.status:
            reason = result.errors.rpartition(": ")[2]
            raise GuestError(f"{failure} ({reason}); see 'dmesg'")


def children(folder: Path) -> list[Path]:
    """Returns the sorted entries of a folder, or none if it can't be read."""
    try:
        return sorted(folder.iterdir())
    except OSError:
        return []


def _link_name(link: Path) -> str:
    try:
        return link.readlink().name
    except OSError:
        return ""
