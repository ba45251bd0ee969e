"""Lists this node's disks from sysfs and udev's database.

Both sources are in memory (in the kernel and on a tmpfs), so a hanging or removed disk causes no delay.
"""

from __future__ import annotations

from pathlib import Path

from kvorum.core.small_files import value_in

Row = dict[str, object]

SYSFS, UDEV, MOUNTS = Path("/sys"), Path("/run/udev/data"), Path("/proc/self/mountinfo")
SECTOR_BYTES = 512
"""The unit of every ``size`` in sysfs, whatever the disk's sector size."""
_USES = {"LVM2_member": "LVM", "zfs_member": "ZFS", "linux_raid_member": "RAID", "mpath_member": "multipath"}
SYSTEM_PARTITIONS = {
    "21686148-6449-6e6f-744e-656564454649": "BIOS boot",
    "bc13c2ff-59e6-4262-a352-b275fd6f7172": "extended boot",
    "e3c9e316-0b5c-4db8-817d-f92df00215ae": "Microsoft reserved",
    "6a945a3b-1dd2-11b2-99a6-080020736631": "ZFS reserved",
    **dict.fromkeys(("c12a7328-f81f-11d2-ba4b-00a0c93ec93b", "0xef"), "EFI"),
    **dict.fromkeys(("9e1a2d38-c612-4316-aa26-8b49521e5a8b", "0x41"), "PReP boot"),
    **dict.fromkeys(
        ("5808c8aa-7e8f-42e0-85d2-e1e90434cfb3", "af9b60a0-1431-4f62-bc68-3311714a69ad", "0x42"),
        "Windows LDM",
    ),
    **dict.fromkeys(("0x5", "0xf", "0x85"), "extended"),
}
"""The types of partitions that are needed although nothing mounts or holds them. Most have no signature."""
_IGNORED_PREFIXES = ("loop", "ram", "zram", "dm-", "md", "nbd", "sr", "fd", "zd", "rbd", "drbd", "bcache")


def disks(
    *,
    partitions: bool = False,
    unused: bool = False,
    sysfs: Path = SYSFS,
    udev: Path = UDEV,
    mounts: Path = MOUNTS,
) -> list[Row]:
    """Returns a row for each disk, sorted by name. With ``partitions``, each partition gets a row too.

    ``unused`` leaves out every disk that is in use.
    """
    mounted = _mounted(mounts)
    rows: list[Row] = []
    for folder in sorted((sysfs / "block").glob("*")):
        if folder.name.startswith(_IGNORED_PREFIXES) or value_in(folder / "hidden") == "1":
            continue
        parts = [part for part in sorted(folder.glob(f"{folder.name}*")) if (part / "partition").exists()]
        row = _common_fields(folder, udev, mounted)
        if parts:
            row["used"] = row.get("used") or "partitions"
        if _properties(udev, value_in(folder / "dev")).get("ID_PATH", "").startswith("ip-"):
            row.setdefault("used", "iSCSI")  # another node may use the LUN
        if unused and "used" in row:
            continue
        rows.append(_disk_fields(folder, udev) | row)
        if partitions:
            rows += [
                _common_fields(part, udev, mounted) | {"parent": f"/dev/{folder.name}"} for part in parts
            ]
    return rows


def _common_fields(folder: Path, udev: Path, mounted: set[str]) -> Row:
    """Returns the fields that both disks and partitions have, such as path and size."""
    device_number = value_in(folder / "dev")
    properties = _properties(udev, device_number)
    holders = sorted(holder.name for holder in (folder / "holders").glob("*"))
    row: Row = {
        "devpath": f"/dev/{folder.name}",
        "size": int(value_in(folder / "size") or 0) * SECTOR_BYTES,
        "gpt": int(properties.get("ID_PART_TABLE_TYPE") == "gpt"),
        "mounted": int(device_number in mounted),
        "osdid": -1,
        "osdid-list": [],
    }
    if device_number in mounted:
        row["used"] = "mounted"
    elif role := SYSTEM_PARTITIONS.get(properties.get("ID_PART_ENTRY_TYPE", "")):
        row["used"] = role
    elif used := properties.get("ID_FS_TYPE") or ("device mapper" if holders else ""):
        row["used"] = _USES.get(used, used)
    return row


def members(device: str, sysfs: Path = SYSFS) -> list[Path]:
    """Returns the folders in sysfs of a disk's partitions, and then of the disk or partition itself."""
    folder = sysfs / "class/block" / Path(device).name
    return [*sorted(file.parent for file in folder.glob(f"{folder.name}*/partition")), folder]


def _disk_fields(folder: Path, udev: Path) -> Row:
    """Returns the fields that only whole disks have, such as model and serial number."""
    properties = _properties(udev, value_in(folder / "dev"))
    is_rotational = value_in(folder / "queue/rotational") == "1"
    row: Row = {
        "type": "nvme" if folder.name.startswith("nvme") else "hdd" if is_rotational else "ssd",
        "health": "UNKNOWN",
        "wearout": "N/A",
    }
    identifiers = {
        "vendor": value_in(folder / "device/vendor"),
        "model": value_in(folder / "device/model") or properties.get("ID_MODEL", ""),
        "serial": properties.get("ID_SERIAL_SHORT")
        or value_in(folder / "device/serial")
        or value_in(folder / "serial"),
        "wwn": properties.get("ID_WWN") or value_in(folder / "wwid"),
    }
    return row | {name: text for name, text in identifiers.items() if text}


def _properties(udev: Path, device_number: str) -> dict[str, str]:
    """Returns udev's properties of a block device, by its ``major:minor``."""
    lines = value_in(udev / f"b{device_number}").splitlines()
    return dict(line[2:].partition("=")[::2] for line in lines if line.startswith("E:"))


def _mounted(mounts: Path) -> set[str]:
    """Returns the mounted block devices as ``major:minor`` (proc_pid_mountinfo(5))."""
    return {line.split()[2] for line in value_in(mounts).splitlines() if len(line.split()) > 2}
