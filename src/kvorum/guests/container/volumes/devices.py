"""Makes loop devices, and reads the state of block devices in sysfs. The functions raise ``OSError``."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import struct
from collections.abc import Iterator
from pathlib import Path

from kvorum.core.small_files import value_in
from kvorum.storage.images import image_locks

SYS_BLOCK = Path("/sys/block")
_SET_CAPACITY, _CONFIGURE, _GET_FREE = 0x4C07, 0x4C0A, 0x4C82
_AUTOCLEAR, _DIRECT_IO = 4, 16
_LOOP_CONFIG = struct.Struct("=II52xI240x")
"""``struct loop_config`` in loop(4): the descriptor, the block size, and ``info.lo_flags``."""
_ATTEMPTS = 100


@contextlib.contextmanager
def loop(file: Path, *, direct_io: bool, lock: bool) -> Iterator[str]:
    """Yields a loop device for a file. The device ends when the block has ended and nobody has it mounted.

    With ``lock``, the device holds QEMU's locks on the file. Raises ``BlockingIOError`` if they are taken.
    """
    with file.open("r+b", buffering=0) as backing:
        if lock:
            image_locks.lock_like_qemu(backing.fileno())
        config = _LOOP_CONFIG.pack(backing.fileno(), 512, _AUTOCLEAR | (_DIRECT_IO if direct_io else 0))
        device, descriptor = _configure_free_loop(config)
    try:
        yield device
    finally:
        os.close(descriptor)


def _configure_free_loop(config: bytes) -> tuple[str, int]:
    with Path("/dev/loop-control").open("rb", buffering=0) as control:
        for _ in range(_ATTEMPTS):
            device = node(f"loop{fcntl.ioctl(control, _GET_FREE)}")
            descriptor = os.open(device, os.O_RDWR)
            try:
                fcntl.ioctl(descriptor, _CONFIGURE, config)
                return device, descriptor
            except OSError as error:
                os.close(descriptor)
                if error.errno != errno.EBUSY:  # somebody else has taken the device meanwhile
                    raise
    raise OSError(errno.EBUSY, "no loop device is free")


def grow_loop(device: str, file: Path, size_bytes: int) -> None:
    """Enlarge a loop device and its file."""
    with file.open("r+b", buffering=0) as backing, Path(device).open("rb", buffering=0) as opened:
        if backing.seek(0, os.SEEK_END) < size_bytes:
            backing.truncate(size_bytes)
            os.fsync(backing.fileno())
        fcntl.ioctl(opened, _SET_CAPACITY)


def node(name: str) -> str:
    """Returns the path of a block device. Makes the node if it is missing, as on a node in a container."""
    path = f"/dev/{name}"
    if not Path(path).exists():
        major, minor = map(int, (SYS_BLOCK / name / "dev").read_text().split(":"))
        with contextlib.suppress(FileExistsError):
            os.mknod(path, stat.S_IFBLK | 0o600, os.makedev(major, minor))
    return path


def attribute(device: str, name: str) -> str:
    """Returns a device's file in sysfs, or "" if either is missing. Never waits for the device."""
    return value_in(SYS_BLOCK / Path(device).name / name)


def sequence(device: str) -> int:
    """Returns a number that changes whenever a loop device gets or loses its file."""
    return int(attribute(device, "diskseq") or 0)


def activity(device: str) -> tuple[int, int]:
    """Returns the numbers of a device's completed and waiting requests (block/stat.rst in Linux)."""
    fields = [int(field) for field in attribute(device, "stat").split()] + [0] * 17
    return fields[0] + fields[4] + fields[11] + fields[15], fields[8]


def is_claimed(device: str) -> bool:
    """Returns whether a device is mounted in any mount namespace, or is opened exclusively."""
    try:
        os.close(os.open(device, os.O_RDONLY | os.O_EXCL))
    except OSError as error:
        return error.errno == errno.EBUSY
    return False


def error_count(device: str) -> int:
    """Returns how many errors the ext4 on a device has had since its last check."""
    try:
        return int(Path("/sys/fs/ext4", Path(device).name, "errors_count").read_text())
    except OSError:
        return 0
