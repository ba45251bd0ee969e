"""Names the devices on which a storage lies. Two storages that share a name are lost together.

    of_folder(Path("/var/lib/vz")) & of_volume_group("pve")    # {"sda"}

It reads only what the kernel keeps in memory, apart from the links in a folder's path.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from kvorum.core.small_files import value_in
from kvorum.storage.host import guest_devices, mount_table


def of_folder(folder: Path) -> set[str]:
    """Returns a folder's file system, and all devices below it. Raises ``OSError``."""
    real = Path(os.path.realpath(folder))
    above = [mounted for mounted in mount_table.read() if real.is_relative_to(mounted.path)]
    if (mounted := max(reversed(above), key=lambda each: len(each.path), default=None)) is None:
        return set()
    if mounted.type == "zfs":
        return of_dataset(mounted.source)
    number = f"{os.major(mounted.device)}:{os.minor(mounted.device)}"
    found = {number} | _below(guest_devices.ROOT / "sys/dev/block" / number)
    if mounted.source.startswith("/dev/"):  # btrfs makes its number up
        name = guest_devices.kernel_name(mounted.source)
        found |= _below(guest_devices.ROOT / "sys/class/block" / name)
        for member in guest_devices.ROOT.glob(f"sys/fs/btrfs/*/devices/{name}"):
            found.update(*map(_below, member.parent.iterdir()))
    return found


def of_dataset(dataset: str) -> set[str]:
    """Returns the pool of a ZFS dataset."""
    return {f"zfs {dataset.partition('/')[0]}"}


def of_volume_group(name: str) -> set[str]:
    """Returns the devices below the active volumes of an LVM volume group."""
    own = re.compile(re.escape(name.replace("-", "--")) + "-[^-]")
    volumes = (guest_devices.ROOT / "sys/class/block").glob("dm-*")
    return {device for each in volumes if own.match(value_in(each / "dm/name")) for device in _below(each)}


def _below(link: Path) -> set[str]:
    return {folder.name for folder in guest_devices.layers_of(link)} if link.exists() else set()
