"""Lists this node's USB and PCI devices from sysfs.

The scan needs no disk access, because sysfs is in the kernel's memory. A device that is removed during the
scan is left out. The sysfs files are described in the kernel's Documentation/ABI/testing/sysfs-bus-usb and
sysfs-bus-pci.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Sequence
from pathlib import Path

Row = dict[str, object]

SYSFS = Path("/sys")
NAMES = (Path("/usr/share/misc/pci.ids"), Path("/usr/share/hwdata/pci.ids"))
"""The files with PCI vendor and device names, from the optional Debian packages pci.ids and hwdata."""
_USB = re.compile(r"(?P<bus>\d+)-(?P<port>\d+(?:\.\d+)*)")
_ROOT_HUB = re.compile(r"usb(?P<bus>\d+)")
_PCI = re.compile(r"[0-9a-f]{4,}:[0-9a-f]{2}:[0-9a-f]{2}\.[0-7]")


def usb_devices(sysfs: Path = SYSFS) -> list[Row]:
    """Returns a row for each USB device, including hubs, sorted by bus and port.

    To pass a device to a guest with ``host=BUS-PORT``, use the row's ``busnum`` as BUS and its ``usbpath`` as
    PORT.
    """
    rows = []
    for folder in _folders(sysfs / "bus/usb/devices"):
        match, root = _USB.fullmatch(folder.name), _ROOT_HUB.fullmatch(folder.name)
        if match is None and root is None:
            continue  # the interface of a device, such as 1-2:1.0
        try:
            path = match["port"] if match else ""
            row: Row = {
                "busnum": int(_text(folder, "busnum")),
                "devnum": int(_text(folder, "devnum")),
                "level": path.count(".") + 1 if path else 0,
                "port": int(path.rpartition(".")[2]) - 1 if path else 0,
                "class": int(_text(folder, "bDeviceClass"), 16),
                "vendid": _text(folder, "idVendor"),
                "prodid": _text(folder, "idProduct"),
                "speed": _text(folder, "speed"),
            }
        except (OSError, ValueError):
            continue
        if path:
            row["usbpath"] = path
        for name in ("manufacturer", "product", "serial"):
            if text := _optional_text(folder, name):
                row[name] = text
        rows.append(row)
    return sorted(rows, key=lambda row: (row["busnum"], str(row.get("usbpath", ""))))


def pci_devices(
    hidden_classes: Sequence[str], *, verbose: bool = True, sysfs: Path = SYSFS, names: Sequence[Path] = NAMES
) -> list[Row]:
    """Returns a row for each PCI device, sorted by address.

    ``hidden_classes`` lists prefixes of the class codes to leave out, such as ``06`` for bridges. With
    ``verbose``, each row includes the vendor and the device name. Otherwise it has only the address.
    """
    id_names = next((_read_pci_ids(file) for file in names if file.is_file()), {}) if verbose else {}
    rows = []
    for folder in _folders(sysfs / "bus/pci/devices"):
        if not _PCI.fullmatch(folder.name):
            continue
        try:
            class_code = _text(folder, "class")
            if any(
                class_code.removeprefix("0x").startswith(code.removeprefix("0x")) for code in hidden_classes
            ):
                continue
            rows.append(_pci_row(folder, class_code, verbose, id_names))
        except OSError:
            continue
    return rows


def _pci_row(folder: Path, class_code: str, verbose: bool, id_names: dict[str, str]) -> Row:
    if not verbose:
        return {"id": folder.name}
    vendor, device = _text(folder, "vendor"), _text(folder, "device")
    row: Row = {"id": folder.name, "class": class_code, "vendor": vendor, "device": device}
    group = folder / "iommu_group"
    row["iommugroup"] = int(group.readlink().name) if group.is_symlink() else -1
    if (folder / "mdev_supported_types").is_dir():
        row["mdev"] = True
    for name in ("subsystem_vendor", "subsystem_device"):
        if text := _optional_text(folder, name):
            row[name] = text
    name_fields = {
        "vendor_name": id_names.get(vendor.removeprefix("0x")),
        "device_name": id_names.get(f"{vendor}{device}".replace("0x", "")),
        "subsystem_vendor_name": id_names.get(str(row.get("subsystem_vendor", "")).removeprefix("0x")),
    }
    return row | {name: text for name, text in name_fields.items() if text}


@functools.lru_cache(maxsize=2)
def _read_pci_ids(file: Path) -> dict[str, str]:
    """Parse a pci.ids file into a mapping from ids to vendor and device names.

    A key is a vendor id, or a vendor id followed by a device id, in lower-case hex: ``8086``, ``80861237``.
    """
    id_names: dict[str, str] = {}
    vendor = ""
    for line in file.read_text(encoding="utf-8", errors="replace").splitlines():
        if line.startswith("C "):
            break  # the rest of the file lists device classes
        if match := re.match(r"(\t?)([0-9a-f]{4})  (.+)", line):
            vendor = vendor if match[1] else match[2]
            id_names[vendor + match[2] if match[1] else vendor] = match[3]
    return id_names


def _folders(folder: Path) -> list[Path]:
    try:
        return sorted(folder.iterdir())
    except OSError:
        return []  # a kernel without this bus


def _text(folder: Path, name: str) -> str:
    return (folder / name).read_text(encoding="utf-8", errors="replace").strip()


def _optional_text(folder: Path, name: str) -> str:
    try:
        return _text(folder, name)
    except OSError:
        return ""
