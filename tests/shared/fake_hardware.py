"""A fake sysfs with PCI and USB devices, whose drivers react to writes as the kernel's do.

tests/soak/hardware/test_passthrough.py checks the same behaviour on a real kernel.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
from pathlib import Path
from uuid import uuid4

import pytest

from kvorum.core.guest_errors import GuestError
from kvorum.guests.vm.machine import starter, usb
from kvorum.guests.vm.passthrough.sysfs import VFIO, Sysfs


class Hardware:
    """The devices of one node below ``root``."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.refused = ""
        """Writes to a file with this name fail."""
        self.parents: dict[str, str] = {}
        """The controller of each function that exists only while a driver has that controller."""
        self._pci = root / "sys/bus/pci"
        self._native: dict[str, str] = {}
        self._usb_number = 1
        self._events: socket.socket | None = None
        for folder in (f"sys/bus/pci/drivers/{VFIO}", "sys/module/vfio_iommu_type1", "dev/vfio", "proc/self"):
            (root / folder).mkdir(parents=True, exist_ok=True)

    def put(self, path: str | Path, text: object = "") -> Path:
        """Write a file below the root."""
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{text}\n")
        return file

    def link(self, path: str | Path, target: Path) -> None:
        """Create or replace a link below the root."""
        link = self.root / path
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(target)

    def folder(self, address: str) -> Path:
        """Returns a function's real folder."""
        return self.root / "sys/devices/pci0000:00" / self.parents.get(address, "") / address

    def add(
        self,
        address: str,
        group: int | None,
        ids: str = "10de:2786",
        driver: str = "nouveau",
        code: str = "030000",
    ) -> None:
        """Add a PCI function, or replace it."""
        folder, (vendor, device) = self.folder(address), ids.split(":")
        values = {"vendor": vendor, "device": device, "subsystem_vendor": "1043", "subsystem_device": "8863"}
        for name, value in {**values, "class": code}.items():
            self.put(folder / name, f"0x{value}")
        self.put(folder / "driver_override", "(null)")
        self.link(self._pci / "devices" / address, folder)
        self._native[address] = driver
        if group is not None:
            self.link(f"sys/kernel/iommu_groups/{group}/devices/{address}", folder)
            self.link(folder / "iommu_group", self.root / f"sys/kernel/iommu_groups/{group}")
        self._attach(address, driver)

    def remove(self, address: str) -> None:
        """Remove a PCI function."""
        shutil.rmtree(self.folder(address))

    def add_disk(self, address: str, name: str, number: str) -> Path:
        """Add a disk below a function. Returns the disk's folder."""
        folder = self.put(self.folder(address) / "host0/block" / name / "dev", number).parent
        self.link(f"sys/class/block/{name}", folder)
        return folder

    def add_card(self, address: str, name: str) -> Path:
        """Add a network interface below a function. Returns the interface's folder."""
        folder = self.folder(address) / "net" / name
        self.link(folder / "device", self.folder(address))
        self.link(f"sys/class/net/{name}", folder)
        return folder

    def add_usb(self, port: str, ids: str, code: str = "00") -> Path:
        """Connect a USB device. Returns its folder."""
        self._usb_number += 1
        values = (*ids.split(":"), 1, self._usb_number, code)
        for name, value in zip(
            ("idVendor", "idProduct", "busnum", "devnum", "bDeviceClass"), values, strict=True
        ):
            self.put(f"sys/bus/usb/devices/{port}/{name}", value)
        self.put(self.usb_file(port))
        self._send_event("add")
        return self.root / "sys/bus/usb/devices" / port

    def remove_usb(self, port: str) -> None:
        """Unplug a USB device."""
        self.usb_file(port).unlink()
        shutil.rmtree(self.root / "sys/bus/usb/devices" / port)
        self._send_event("remove")

    def usb_file(self, port: str) -> Path:
        """Returns the file of a connected USB device."""
        number = int((self.root / "sys/bus/usb/devices" / port / "devnum").read_text())
        return self.root / f"dev/bus/usb/001/{number:03}"

    def add_layer(self, name: str, number: str, *below: Path, dm_name: str = "", uuid: str = "LVM-a") -> Path:
        """Put a RAID on disks, or with ``dm_name`` a device of the device mapper. Returns its folder."""
        folder = self.put(f"sys/devices/virtual/block/{name}/dev", number).parent
        facts = {"dm/name": dm_name, "dm/uuid": uuid} if dm_name else {"md/array_state": "clean"}
        for file, value in facts.items():
            self.put(folder / file, value)
        self.link(f"sys/class/block/{name}", folder)
        for disk in below:
            self.link(disk / "holders" / name, folder)
            self.link(folder / "slaves" / disk.name, disk)
        return folder

    def reboot(self) -> None:
        """Give each PCI function to its own driver, as a boot does."""
        self.put("proc/sys/kernel/random/boot_id", uuid4())
        for address, driver in self._native.items():
            (self.folder(address) / "driver").unlink(missing_ok=True)
            self.put(self.folder(address) / "driver_override", "(null)")
            self._attach(address, driver)

    def driver(self, address: str) -> str:
        """Returns a function's driver, or ""."""
        link = self.folder(address) / "driver"
        return link.readlink().name if link.is_symlink() else ""

    def connect(self, sysfs: Sysfs) -> None:
        """Let this object answer the writes of ``sysfs``."""
        sysfs.write = self._write  # type: ignore[method-assign]
        sysfs.deactivate = self._deactivate  # type: ignore[method-assign]
        sysfs.open_events = self._open_events  # type: ignore[method-assign]

    def _open_events(self) -> socket.socket:
        self.close()
        self._events, theirs = socket.socketpair(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        return theirs

    def _send_event(self, action: str) -> None:
        if self._events is not None:
            with contextlib.suppress(OSError):  # nobody listens any more
                self._events.send(
                    f"{action}@/x\0ACTION={action}\0SUBSYSTEM=usb\0DEVTYPE=usb_device\0".encode()
                )

    def close(self) -> None:
        """Close the kernel's end of the socket for events."""
        if self._events is not None:
            self._events.close()

    async def _deactivate(self, folder: Path) -> None:
        if any(folder.glob("holders/*")):
            raise GuestError(f"{folder.name} is busy")
        for disk in folder.glob("slaves/*"):
            (disk / "holders" / folder.name).unlink()
        (self.root / "sys/class/block" / folder.name).unlink()
        shutil.rmtree(folder)

    def _attach(self, address: str, driver: str) -> None:
        if driver:
            self.link(self.folder(address) / "driver", self._pci / "drivers" / driver)
        if driver == VFIO:
            self.put(f"dev/vfio/{(self.folder(address) / 'iommu_group').readlink().name}")

    async def _write(self, path: Path, value: str) -> None:
        await asyncio.sleep(0)  # a real write lets other tasks run
        match path.name:
            case self.refused:
                raise GuestError(f"the kernel did not accept '{value}' in {path}")
            case "driver_override":
                self.put(path, value or "(null)")
            case "unbind":
                (self.folder(value) / "driver").unlink()
                for child in (child for child, parent in self.parents.items() if parent == value):
                    shutil.rmtree(self.folder(child), ignore_errors=True)
            case "drivers_probe":
                override = (self.folder(value) / "driver_override").read_text().strip()
                self._attach(value, self._native[value] if override == "(null)" else override)
            case "create":
                count = path.with_name("available_instances")
                self.put(count, int(count.read_text()) - 1)
                group = 1000 + int(value[-4:])
                self.link(f"sys/bus/mdev/devices/{value}/iommu_group", Path(str(group)))
                self.put(f"dev/vfio/{group}")
            case "remove":
                shutil.rmtree(path.parent)


def emulate_vfio(patch: pytest.MonkeyPatch) -> None:
    """Give QEMU an emulated test device in place of each VFIO device, at the same address."""
    real = starter.command_line

    def replaced(word: str) -> str:
        kept = ("id=", "bus=", "addr=", "multifunction=")
        options = (option for option in word.split(",") if option.startswith(kept))
        return ",".join(("pci-testdev", *options)) if word.startswith("vfio-pci,") else word

    patch.setattr(starter, "command_line", lambda *a, **k: [replaced(word) for word in real(*a, **k)])


def emulate_usb(patch: pytest.MonkeyPatch) -> None:
    """Give QEMU an emulated tablet in place of each USB device of the node. It still gets the descriptor."""
    real = usb.device
    patch.setattr(usb, "device", lambda key: real(key).replace("usb-host", "usb-tablet").rpartition(",")[0])
