"""Passes QEMU the drive files that its guest does not own: CDs, other guests' volumes, and host paths.

QEMU runs with the guest's own uid, which may not have access to these files. Their owner and mode must not
change. So the daemon opens them, and QEMU gets each file as an fd set with a fixed number (``-add-fd``). If
the drive is read-only, the file is opened only for reading. The guest's own volumes are chowned to its uid
instead (``HostResources.own_volume``).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from kvorum.guests.config import Disk
from kvorum.guests.errors import GuestError, QmpError
from kvorum.guests.qemu.disks import Drive, blockdev, fd_set, is_read_only, past_the_cache
from kvorum.guests.qemu.process import Identity
from kvorum.guests.qemu.qmp import Monitor

_DENIED = re.compile(r"'(/[^']+)': Permission denied")


def open_all(vmid: int, disks: Mapping[str, Disk], drives: Mapping[str, Drive]) -> dict[str, int]:
    """Open the file of each drive that is passed to QEMU. Returns the descriptors by key. Blocks.

    The caller closes the descriptors. If a file can't be opened, raises a ``GuestError`` that names the file
    and, for a permission problem, the mode that is in the way and how to fix it.
    """
    opened: dict[str, int] = {}
    try:
        for key, drive in drives.items():
            if drive.handed:
                opened[key] = open_one(vmid, key, disks[key], drive)
    except BaseException:
        close_all(opened)
        raise
    return opened


def open_one(vmid: int, key: str, disk: Disk, drive: Drive) -> int:
    """Open the file of one drive, like ``open_all``."""
    access = os.O_RDONLY if is_read_only(disk) else os.O_RDWR
    if past_the_cache(disk, drive):
        access |= os.O_DIRECT  # QEMU refuses a descriptor without this flag if the block node has it
    try:
        return os.open(drive.path, access | os.O_CLOEXEC)
    except OSError as error:
        why = obstacle(Path(drive.path), os.geteuid()) if isinstance(error, PermissionError) else ""
        raise GuestError(
            f"VM {vmid}: {key}: '{drive.path}' can't be opened: {error.strerror}{why and f'; {why}'}"
        ) from error


def close_all(opened: Mapping[str, int]) -> None:
    """Close the daemon's descriptors once QEMU has inherited them or has failed to start."""
    for descriptor in opened.values():
        os.close(descriptor)


def arguments(opened: Mapping[str, int]) -> Iterator[str]:
    """Returns the arguments for QEMU's command line that pass the descriptors."""
    for key, descriptor in opened.items():
        yield from ("-add-fd", f"fd={descriptor},set={fd_set(key)},opaque={key}")


async def add_node(monitor: Monitor, vmid: int, key: str, disk: Disk, drive: Drive) -> None:
    """Have a running QEMU open a drive's file. Raises ``GuestError``; then nothing is left in QEMU."""
    if drive.handed:
        descriptor = await asyncio.to_thread(open_one, vmid, key, disk, drive)
        try:
            await take_back(monitor, key)  # a killed daemon may have left a descriptor in this fd set
            await monitor.give(descriptor, "add-fd", {"fdset-id": fd_set(key), "opaque": key})
        finally:
            os.close(descriptor)
    try:
        await monitor.execute("blockdev-add", blockdev(key, disk, drive))
    except BaseException:
        if drive.handed:
            await take_back(monitor, key)
        raise


async def take_back(monitor: Monitor, key: str) -> None:
    """Have QEMU close the descriptor of a removed drive. Does nothing if QEMU has no such descriptor."""
    with contextlib.suppress(QmpError):
        await monitor.execute("remove-fd", {"fdset-id": fd_set(key)})


def with_obstacle(said: str, who: Identity | None) -> str:
    """If QEMU's message says "Permission denied", append the cause and the remedy (see ``obstacle``)."""
    match = _DENIED.search(said)
    why = obstacle(Path(match[1]), who.uid) if match and who else ""
    return f"{said}; {why}" if why else said


def obstacle(path: Path, uid: int) -> str:
    """Returns a message that explains why ``uid`` can't read ``path``, with the ``chmod`` that fixes it.

    The message names the first component of the path that denies access. It is empty if the modes allow the
    access. Ignores groups and access control lists.
    """
    for each in (*reversed(path.parents), path):
        try:
            found = each.stat()
        except OSError:
            return ""
        folder = each != path
        bits = 0o1 if folder else 0o4
        wanted = bits << 6 if found.st_uid == uid else bits
        if not found.st_mode & wanted:
            mode, may = f"{found.st_mode & 0o7777:04o}", "enter" if folder else "read"
            return (
                f"uid {uid} may not {may} '{each}' (mode {mode}, owner {found.st_uid}); run: chmod "
                f"o+{'x' if folder else 'r'} '{each}'"
            )
    return ""
