"""Tells which of this node's block devices hold guests' data.

    is_guests("/dev/zd16p3", attached(store))

It reads only what the kernel and udev keep in memory, so a hanging disk causes no delay.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator
from pathlib import Path

from kvorum.core.small_files import value_in
from kvorum.store import Store

ROOT = Path("/")
BACKEND = "kvorum"
"""The start of the backend of an NBD device that has a container's volume, or a copy of one."""
_DRIVE = re.compile(
    r"^(?:ide|sata|scsi|virtio|unused)\d+:[ \t]*+(?:[^\n]*?,)??(?:(?:file|volume)=)?"
    r"(?:(?P<path>/dev/[^\s,]+)|[\w.-]+:\d+\.\d+\.\d+\.(?P<lun>scsi-[^\s,/]+))",
    re.MULTILINE,
)
"""A drive that is a device or an iSCSI LUN. Other lines don't count, because tenants can write them."""
_WORLD_WIDE = tuple(f"/dev/disk/by-id/{start}" for start in ("scsi-3", "wwn-", "dm-uuid-mpath-"))
_VOLUME = re.compile(r"(?:snap_)?(?:vm|base)-\d{3,}-|reading-[0-9a-f]{16}|kvorum-(?:rollback|growth)_")
"""The start of a guest's volume's name, as in the udev rule ``kvorum-guest-disks.rules``."""


def attached(store: Store) -> frozenset[str]:
    """Returns the paths of the devices and LUNs that are VMs' drives.

    For VMs on other nodes, only world-wide names count, because their /dev/sdb is another disk.
    """
    return frozenset(
        path or f"/dev/disk/by-id/{lun}"
        for node in store.names("nodes")
        for name in store.names(f"nodes/{node}/qemu-server")
        if (file := store.read(f"nodes/{node}/qemu-server/{name}")) is not None
        for path, lun in _DRIVE.findall(file.text)
        if lun or node == store.node or path.startswith(_WORLD_WIDE)
    )


def is_guests(device: str, drives: Collection[str]) -> bool:
    """Returns whether a device is a guest's volume or one of ``drives``, or is built on such a device."""
    names = {kernel_name(drive) for drive in drives}
    layers = layers_of(ROOT / "sys/class/block" / kernel_name(device))
    return any(layer.name in names or _is_volume(layer) for layer in layers)


def served() -> list[str]:
    """Returns all names below /dev of the NBD devices that have containers' volumes.

    Each has two, such as ``nbd0`` and ``block/43:0``. Kvorum's udev rules prevent those in /dev/disk.
    """
    backends = sorted((ROOT / "sys/block").glob("nbd*/backend"))
    folders = (file.parent for file in backends if value_in(file).startswith(BACKEND))
    return [name for each in folders for name in (each.name, f"block/{value_in(each / 'dev')}")]


def kernel_name(device: str) -> str:
    """Returns the name that a path below /dev has in sysfs."""
    return Path(os.path.realpath(ROOT / device.lstrip("/"))).name


def layers_of(link: Path) -> Iterator[Path]:
    """Yields the folders in sysfs of a device, and of all devices below it."""
    yield (folder := Path(os.path.realpath(link)))
    for lower in [folder.parent] if (folder / "partition").exists() else folder.glob("slaves/*"):
        yield from layers_of(lower)


def _is_volume(folder: Path) -> bool:
    if (folder / "partition").exists():
        return False
    if folder.name.startswith("nbd"):
        return True  # it has no name, and is how administrators look into an image
    if folder.name.startswith("zd"):
        record = value_in(ROOT / f"run/udev/data/b{value_in(folder / 'dev')}")
        if (link := re.search(r"^S:zvol/.*", record, re.MULTILINE)) is None:
            return True  # udev has not named it yet
        name = link[0]
    elif value_in(folder / "dm/uuid").startswith("LVM-"):
        # Device mapper joins the names of group and volume with a hyphen, and doubles their own hyphens.
        name = value_in(folder / "dm/name").replace("--", "\0").replace("-", "/").replace("\0", "-")
    else:
        name = value_in(folder / ("device/name" if folder.name.startswith("rbd") else "loop/backing_file"))
    return _VOLUME.match(name.rpartition("/")[2]) is not None
