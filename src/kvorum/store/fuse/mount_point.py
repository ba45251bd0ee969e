"""Protects the mount point /etc/pve against writes while the store is not mounted.

A file written to the bare mount point would never reach the cluster, and the next mount would hide it. So the
folder is made immutable (chattr(1)), and writes fail with EPERM. If the underlying file system does not
support this flag, an empty read-only file system is mounted on the folder instead, and writes fail with
EROFS.

``python -m kvorum.store.fuse.mount_point`` removes either protection when the package is removed.
"""

from __future__ import annotations

import array
import contextlib
import ctypes
import errno
import fcntl
import logging
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

log = logging.getLogger(__name__)

_GET_FLAGS, _SET_FLAGS = 0x80086601, 0x40086602
"""The ioctl numbers of FS_IOC_GETFLAGS and FS_IOC_SETFLAGS on 64-bit machines (ioctl_iflags(2))."""
_IMMUTABLE = 0x10
_MNT_DETACH = 2
_MS_RDONLY, _MS_NOSUID, _MS_NODEV, _MS_NOEXEC = 1, 2, 4, 8
_MAX_NAMED = 20
"""The maximum number of stray files that a warning lists.

A stray file is one that was written to the mount point while the store was not mounted.
"""


def guard(mount_point: Path, rescue_dir: Path) -> None:
    """Protect ``mount_point`` against writes while the store is not mounted.

    Any files in ``mount_point`` are moved to a new folder under ``rescue_dir``, and their names are logged.
    """
    if os.path.ismount(mount_point):
        return  # an earlier start has already mounted the empty file system
    try:
        mount_point.mkdir(parents=True, exist_ok=True)
        if any(mount_point.iterdir()):
            with contextlib.suppress(OSError):
                _set_immutable(mount_point, False)
            _move_aside(mount_point, rescue_dir / time.strftime("written-without-store-%Y%m%d-%H%M%S"))
        _protect(mount_point)
    except OSError as error:
        if error.errno != errno.EROFS:  # a read-only file system needs no protection
            log.warning(
                "'%s' is not protected against writes while the store is not running: %s", mount_point, error
            )


def _move_aside(mount_point: Path, target: Path) -> None:
    names = list(_files(mount_point))
    target.mkdir(mode=0o700, parents=True)
    for entry in list(mount_point.iterdir()):
        shutil.move(entry, target / entry.name)
    name_list = ", ".join(names[:_MAX_NAMED]) + (
        f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    )
    log.warning(
        "%d files were written to '%s' while the store was not running, so the cluster does not have "
        "them: %s; they are saved in '%s'. Copy back the ones that you need",
        len(names),
        mount_point,
        name_list,
        target,
    )


def _files(mount_point: Path) -> Iterator[str]:
    for folder, _, names in os.walk(mount_point):
        for name in sorted(names):
            yield str((Path(folder) / name).relative_to(mount_point))


def _protect(mount_point: Path) -> None:
    try:
        _set_immutable(mount_point, True)
    except OSError as error:
        if error.errno == errno.EROFS:
            raise
        log.info(
            "can't make '%s' immutable (%s); mounting an empty file system there instead", mount_point, error
        )
        _mount_empty(mount_point)


def _set_immutable(mount_point: Path, immutable: bool) -> None:
    descriptor = os.open(mount_point, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        flags = array.array("L", [0])
        fcntl.ioctl(descriptor, _GET_FLAGS, flags)
        new_flags = flags[0] | _IMMUTABLE if immutable else flags[0] & ~_IMMUTABLE
        if new_flags != flags[0]:
            fcntl.ioctl(descriptor, _SET_FLAGS, array.array("L", [new_flags]))
    finally:
        os.close(descriptor)


def _mount_empty(mount_point: Path) -> None:
    flags = _MS_RDONLY | _MS_NOSUID | _MS_NODEV | _MS_NOEXEC
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(b"kvorum-is-down", os.fsencode(mount_point), b"tmpfs", flags, b"size=4k,mode=755"):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), str(mount_point))


def free(mount_point: Path) -> None:
    """Unmount ``mount_point`` and make it an ordinary, writable folder.

    This runs when Kvorum's package is uninstalled.
    """
    libc = ctypes.CDLL(None)
    while libc.umount2(os.fsencode(mount_point), _MNT_DETACH) == 0:
        pass
    if mount_point.is_dir():
        with contextlib.suppress(OSError):  # a file system without such flags
            _set_immutable(mount_point, False)


if __name__ == "__main__":
    free(Path("/etc/pve"))
