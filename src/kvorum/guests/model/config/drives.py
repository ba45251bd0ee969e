"""Decides which volumes belong to a guest, and what happens to them when its drives change.

Two rules apply. First, a volume that the guest owns is destroyed only if the user asks for that. Second, no
volume is attached twice.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping

from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config.devices import BUSES, STATE_DISKS, Disk, parse_size, render_size
from kvorum.storage.names import content, is_cloudinit_volume, is_own, owner

PREVIOUS = "previous"
"""The only option of an unused volume. It marks the root volume of a container's previous OCI image."""
_SINGLE_DISKS = (*STATE_DISKS, "rootfs")
_NUMBERED_DISKS = (*BUSES, "mp")
_NON_DISK_CONTENT = {
    "iso": "an ISO image; add media=cdrom to use it as a CD",
    "import": "an image to import; write STORAGE:0,import-from=VOLUME to create a disk with its content",
    "backup": "a backup, not a disk; choose a disk image",
    "snippets": "a snippet, not a disk; choose a disk image",
    "vztmpl": "a container template, not a disk; choose a disk image",
}
"""The content types that can't serve as a disk. Each text completes the error message "'VOLUME' is …"."""


def is_disk_key(key: str) -> bool:
    """Returns whether a setting is a drive, a volume of the firmware or the TPM, or a container's mount."""
    return key in _SINGLE_DISKS or (key.rstrip("0123456789") in _NUMBERED_DISKS and key[-1].isdigit())


def parse_drives(settings: Mapping[str, str]) -> dict[str, Disk]:
    """Parses the drives among ``settings`` and returns them sorted by key. Skips those that don't parse."""
    drives = {}
    for key, value in sorted(settings.items()):
        if is_disk_key(key):
            with contextlib.suppress(ValueError):
                drives[key] = Disk.parse(value)
    return drives


def is_cloudinit(disk: Disk) -> bool:
    """Returns whether this is a cloud-init drive. Its content can be generated again at any time."""
    volume = disk.volume
    return volume is not None and (volume.name == "cloudinit" or is_cloudinit_volume(volume))


def migrates_without_copy(key: str, disk: Disk, *, running: bool) -> bool:
    """Returns whether a guest can migrate without copying this drive's volume to the target node.

    A cloud-init drive needs no copy, because the target generates it again. The TPM state of a running guest
    needs no copy either, because it is transferred with the guest's memory.
    """
    return is_cloudinit(disk) or (running and key == "tpmstate0")


def content_type_error(disk: Disk) -> str:
    """Returns an error message if a drive's volume has the wrong content type, else an empty string.

    A disk needs a disk image. A CD drive needs an ISO image or a disk image. Other volumes, such as backups,
    must never be passed to QEMU.
    """
    volume = disk.volume
    kind = content(volume) if volume is not None else "images"
    if kind == "images" or (kind == "iso" and disk.is_cdrom):
        return ""
    return f"'{volume}' is {_NON_DISK_CONTENT[kind]}"


def is_foreign(vmid: int, disk: Disk) -> bool:
    """Returns whether a drive's volume is foreign, which means that it is not named after this guest's id.

    A foreign volume is not moved, renamed or removed with this guest. CDs are never foreign, because guests
    share them. Cloud-init drives are never foreign, because each guest gets a new one.
    """
    is_cd = disk.is_cdrom or is_cloudinit(disk)
    return disk.volume is not None and not is_cd and owner(disk.volume) != vmid


def owned(vmid: int, disk: Disk) -> VolumeId | None:
    """Returns the drive's volume if it certainly belongs to this guest (``is_own``), else ``None``.

    Of the CD drives, only a cloud-init drive can have a volume that belongs to the guest.
    """
    volume = disk.volume
    own = volume is not None and is_own(vmid, volume)
    return volume if own and (not disk.is_cdrom or is_cloudinit(disk)) else None


def kept_volumes(
    settings: Mapping[str, str], delete: Iterable[str], changes: Mapping[str, str], taken: Iterable[str] = ()
) -> dict[str, str]:
    """Returns new ``unused`` settings for the volumes of drives that are removed or replaced.

    ``settings`` are the current settings, ``delete`` contains the keys to remove, and ``changes`` contains
    the new values. ``taken`` lists keys that the result must not use, although they are not in ``settings``.
    An example is ``unused0``, if the configuration file has an invalid line with that key.
    """
    unused: dict[str, str] = {}
    used = {*settings, *changes, *taken}
    attached, deleted = _attached(changes), frozenset(delete)
    for key, disk in _drives(settings).items():
        detached = key in deleted or (key in changes and Disk.parse(changes[key]).file != disk.file)
        if detached and disk.volume is not None and not disk.is_cdrom and disk.file not in attached:
            unused[free_key("unused", {*used, *unused})] = disk.file
    return unused


def reattached_unused_keys(settings: Mapping[str, str], changes: Mapping[str, str]) -> frozenset[str]:
    """Returns the keys of the unused disks, such as ``unused0``, that ``changes`` attaches as drives.

    ``settings`` contains the current settings, and ``changes`` contains the new values.
    """
    attached = _attached(changes)
    unused = {key: Disk.parse(value) for key, value in settings.items() if key.startswith("unused")}
    return frozenset(key for key, disk in unused.items() if disk.file in attached)


def free_key(family: str, taken: Iterable[str]) -> str:
    """Returns the first free key of a numbered family, such as ``unused2`` for ``unused``."""
    used = frozenset(taken)
    return next(key for number in range(10_000) if (key := f"{family}{number}") not in used)


def _drives(settings: Mapping[str, str]) -> dict[str, Disk]:
    return {key: Disk.parse(value) for key, value in settings.items() if is_disk_key(key)}


def _attached(changes: Mapping[str, str]) -> set[str]:
    return {disk.file for disk in _drives(changes).values()}


def grown_size(key: str, old_bytes: int, size: str) -> int:
    """Returns a drive's new size for ``32G`` or ``+4G``. Raises ``GuestError`` if it shrinks.

    A changed size is a multiple of 4 KiB. On a disk with such sectors, a running QEMU can use no other.
    """
    new_bytes = -(-parse_size(size.removeprefix("+")) // 1024) * 1024
    new_bytes += old_bytes if size.startswith("+") else 0
    rounded = new_bytes + -new_bytes % 4096
    if new_bytes > old_bytes or rounded == old_bytes:
        return rounded
    if new_bytes < old_bytes:
        sizes = f"{render_size(old_bytes)} to {render_size(new_bytes)}"
        raise GuestError(f"shrinking disks is not supported: {key} would go from {sizes}")
    return new_bytes
