"""Checks whether a QEMU process on this node has a file or block device open.

Storages run this check before they remove a disk.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import stat
import struct
from pathlib import Path

from kvorum.storage.errors import StorageError

_PROGRAM = "qemu-system"

# See statx(2). Python has no binding for it.
_LIBC = ctypes.CDLL(None, use_errno=True)
_AT_FDCWD, _AT_STATX_DONT_SYNC, _STATX_TYPE_AND_INO, _STATX_BYTES = -100, 0x4000, 0x101, 256
_STATX = struct.Struct("=28xH2xQ88x4I")
"""The mode, the inode, and the major and minor numbers of the device itself and of its file system."""


def check_not_in_use(name: str, path: Path, proc: Path = Path("/proc")) -> None:
    """Raise ``StorageError`` if a QEMU has ``path`` open. ``name`` is the volume's name for the message.

    This call blocks. It sees only the processes that the current user may inspect. Root may inspect them all.
    """
    try:
        file_identity, file_name = _identity(path), path.resolve().name
    except OSError:
        return
    for process in proc.glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if not (process / "comm").read_text(errors="replace").startswith(_PROGRAM):
                continue
            for descriptor in (process / "fd").iterdir():
                with contextlib.suppress(OSError):
                    # The name comes first, because the SMB client may ask its server despite DONT_SYNC.
                    opened = descriptor.readlink().name.removesuffix(" (deleted)")
                    if opened == file_name and _identity(descriptor) == file_identity:
                        raise StorageError(f"'{name}' is in use by QEMU (pid {process.name})")


def _identity(path: Path) -> tuple[int, int]:
    """Returns a key that identifies a file or block device, whichever path was used to reach it.

    This asks only the kernel's cache. A plain ``stat`` would wait for ever at any guest's disk on a dead NAS.
    """
    info = ctypes.create_string_buffer(_STATX_BYTES)
    if _LIBC.statx(_AT_FDCWD, bytes(path), _AT_STATX_DONT_SYNC, _STATX_TYPE_AND_INO, info) != 0:
        raise OSError(ctypes.get_errno(), "statx failed", str(path))
    mode, inode, *numbers = _STATX.unpack_from(info)
    return (0, os.makedev(*numbers[:2])) if stat.S_ISBLK(mode) else (os.makedev(*numbers[2:]), inode)
