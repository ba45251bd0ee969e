"""Manages btrfs subvolumes with ioctl calls, so that btrfs-progs need not be installed.

The calls and their arguments are defined in linux/btrfs.h. The two argument structures,
``btrfs_ioctl_vol_args`` and ``btrfs_ioctl_vol_args_v2``, are 4096 bytes each. All functions are blocking, and
raise ``OSError`` if they fail.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_ARGUMENTS = struct.Struct("=q4088s")
_ARGUMENTS_V2 = struct.Struct("=qQQ32x4040s")
_SUBVOL_CREATE = 0x5000940E
_SNAP_DESTROY = 0x5000940F
_SNAP_CREATE_V2 = 0x50009417
_FS_INFO = 0x8400941F
_READ_ONLY = 1 << 1
_GET_FLAGS = 0x80086601
_SET_FLAGS = 0x40086602
_NO_COPY_ON_WRITE = 0x00800000
_EXCHANGE = 2


def is_btrfs(folder: Path) -> bool:
    """Returns whether a directory is on btrfs."""
    with _opened(folder) as descriptor:
        try:
            fcntl.ioctl(descriptor, _FS_INFO, bytearray(1024))
        except OSError as error:
            if error.errno in (errno.ENOTTY, errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP):
                return False
            raise
    return True


def create(path: Path) -> None:
    """Create an empty subvolume. Raises ``FileExistsError`` if the path exists."""
    with _opened(path.parent) as parent:
        _ioctl(parent, _SUBVOL_CREATE, _ARGUMENTS.pack(0, os.fsencode(path.name)), path)


def snapshot(source: Path, target: Path, *, read_only: bool = False) -> None:
    """Create the subvolume ``target`` as an atomic snapshot of ``source``."""
    with _opened(source) as origin, _opened(target.parent) as parent:
        flags = _READ_ONLY if read_only else 0
        _ioctl(
            parent, _SNAP_CREATE_V2, _ARGUMENTS_V2.pack(origin, 0, flags, os.fsencode(target.name)), target
        )


def delete(path: Path) -> None:
    """Remove a subvolume with its content. Raises ``FileNotFoundError`` if it does not exist."""
    with _opened(path.parent) as parent:
        _ioctl(parent, _SNAP_DESTROY, _ARGUMENTS.pack(0, os.fsencode(path.name)), path)


def exchange(first: Path, second: Path) -> None:
    """Exchange two paths atomically (renameat2(2), ``RENAME_EXCHANGE``)."""
    libc = ctypes.CDLL(None, use_errno=True)
    at_cwd = ctypes.c_int(-100)  # AT_FDCWD
    if libc.renameat2(at_cwd, os.fsencode(first), at_cwd, os.fsencode(second), ctypes.c_uint(_EXCHANGE)):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code), str(first))


def set_nocow(folder: Path) -> None:
    """Disable copy-on-write and checksums for new files in a directory (``chattr +C``)."""
    with _opened(folder) as descriptor:
        flags = bytearray(8)
        fcntl.ioctl(descriptor, _GET_FLAGS, flags)
        value = struct.unpack("=l", flags[: struct.calcsize("=l")])[0] | _NO_COPY_ON_WRITE
        fcntl.ioctl(descriptor, _SET_FLAGS, struct.pack("=q", value))


def keeps_checksums(path: Path) -> bool:
    """Returns whether a file is on btrfs and has checksums. A file marked with ``chattr +C`` has none."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.ioctl(descriptor, _FS_INFO, bytearray(1024))
        flags = bytearray(8)
        fcntl.ioctl(descriptor, _GET_FLAGS, flags)
    except OSError:
        return False
    finally:
        os.close(descriptor)
    return not struct.unpack("=l", flags[: struct.calcsize("=l")])[0] & _NO_COPY_ON_WRITE


def _ioctl(descriptor: int, request: int, arguments: bytes, path: Path) -> None:
    try:
        # Pass a bytearray, because fcntl.ioctl accepts at most 1 KiB as ``bytes``.
        fcntl.ioctl(descriptor, request, bytearray(arguments))
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(path)) from None


@contextmanager
def _opened(folder: Path) -> Iterator[int]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
