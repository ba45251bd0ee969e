"""Mounts and unmounts below a container's folder. The functions raise ``GuestError`` or ``OSError``."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import struct
from collections.abc import Sequence
from pathlib import Path

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.volumes import programs
from kvorum.storage.host import mount_table

_SHUTDOWN, _AFTER_FLUSH = 0x8004587D, 0
"""``EXT4_IOC_SHUTDOWN``, and its flag ``EXT4_GOING_FLAGS_DEFAULT``."""
_PLAIN = ("--no-canonicalize", "--internal-only", "--no-mtab")
_FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


async def mount(device: str, path: Path, options: str) -> None:
    """Mount a volume. The type is fixed, so that no other driver ever reads what a guest has written."""
    await programs.run("mount", *_PLAIN, "-t", "ext4", "-o", options, device, str(path))


async def bind(source: Path, path: Path) -> None:
    """Show a mounted volume at a second place."""
    await programs.run("mount", *_PLAIN, "--bind", str(source), str(path))


async def unmount(paths: Sequence[str], *, lazy: bool = False) -> None:
    """Unmount in this order. A lazy unmount only hides a file system that is still in use."""
    if paths:
        await programs.run("umount", *_PLAIN, *(["--lazy"] if lazy else []), *paths)


def below(folder: Path) -> list[str]:
    """Returns the mounts below a folder, the deepest first."""
    paths = (each.path for each in mount_table.read() if each.path.startswith(f"{folder}/"))
    return sorted(paths, key=len, reverse=True)


def make_mount_point(root: Path, target: str) -> Path:
    """Returns the folder ``target`` in a stopped container's tree, and makes it if needed. This blocks.

    The tree is untrusted, so no link is followed. New folders get the owner of the tree's root.
    """
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, folder := os.open(root, _FOLDER))
        owner = os.fstat(folder)
        for name in filter(None, target.split("/")):
            with contextlib.suppress(FileExistsError):
                os.mkdir(name, dir_fd=folder)
                os.chmod(name, 0o755, dir_fd=folder)  # noqa: S103
                os.chown(name, owner.st_uid, owner.st_gid, dir_fd=folder)
            try:
                stack.callback(os.close, folder := os.open(name, _FOLDER, dir_fd=folder))
            except OSError as error:
                if error.errno not in (errno.ELOOP, errno.ENOTDIR):
                    raise
                raise GuestError(
                    f"'{name}' in the path '{target}' is a link or a file; set mp= to a folder's real path"
                ) from None
    return root / target.lstrip("/")


def shut_down(path: str) -> None:
    """Write out a file system, and let all further access fail. This blocks."""
    descriptor = os.open(path, _FOLDER)
    try:
        fcntl.ioctl(descriptor, _SHUTDOWN, struct.pack("=I", _AFTER_FLUSH))
    finally:
        os.close(descriptor)
