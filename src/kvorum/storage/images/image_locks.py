"""Keeps a second writer away from a disk image on a file server, where locks outlive their node.

QEMU locks some bytes near the start of each image. On a local file system, that is all there is to it. On a
file server, two things differ:

- A dead node's locks stay: on NFS 4 until its lease ends, on NFS 3 and SMB for hours or for ever. No client
  can remove them.
- SMB locks are mandatory, so QEMU's locks would make its own writes to the first sector fail.

So Kvorum has a lock of its own: a byte far behind the end of the image. Which byte that is depends on the
image's *generation* (``lock_generations``). To *pass* a dead node's lock means to advance the generation.
From then on, the old lock means nothing, and the lock of the new generation keeps a second writer away.

    file server   generation   QEMU locks the image   the guest holds
    NFS           0            yes                    nothing else
    NFS           1 or more    no                     Kvorum's byte, and QEMU's bytes for other programs
    SMB           any          on this node only      Kvorum's byte

An image on NFS returns to generation 0 as soon as nobody has a lock on it.

All locks are shared locks on an open file description, like QEMU's. So the source and the target of a
migration can hold them together, and they end with the last process that has the descriptor. The daemon
takes the locks, and passes the descriptor to QEMU.

All functions block, and hang while the server is down. They raise ``OSError``.
"""

from __future__ import annotations

import fcntl
import os
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from kvorum.storage.host import mount_table
from kvorum.storage.images import lock_generations

NFS_TYPES = ("nfs", "nfs4")
SMB_TYPES = ("cifs", "smb3")
_QEMU_BYTES = (101, 201)
"""The bytes with which QEMU says "I write" and "nobody else may write" (block/file-posix.c in QEMU)."""
_GENERATION_0_BYTE = 1 << 60
_FLOCK = struct.Struct("hhqqi4x")


@dataclass(frozen=True, slots=True)
class Image:
    """The paths of a disk image."""

    path: Path
    lock_path: Path
    """The same file in a mount that sends locks to the server (``GuestDisks.lock_path``)."""


@dataclass(frozen=True, slots=True)
class Lock:
    """How a writer locks an image on a file server, and whether somebody has done so."""

    image: Image
    generation: int
    is_held: bool
    """Whether a writer holds the lock. The writer's node may be dead."""
    by_qemu: bool
    """Whether QEMU may use its own locks (its option ``locking``)."""
    offsets: tuple[int, ...]
    """The bytes that the daemon must lock for a guest."""
    on_smb: bool = False


def inspect(image: Image) -> Lock | None:
    """Returns the lock of an image, or ``None`` if the image is missing or not on a file server."""
    mounted = mount_table.of_file(image.path)
    if mounted is None or mounted.type not in (*NFS_TYPES, *SMB_TYPES):
        return None
    generation = lock_generations.current(image.path)
    own_byte = _GENERATION_0_BYTE + 2 * generation  # ``_lock_on_smb`` needs two bytes

    def is_locked(*offsets: int) -> bool:
        return _is_locked(image.lock_path, offsets, by_locking=mounted.type == "nfs")

    if mounted.type in SMB_TYPES:
        # Never test QEMU's bytes here. The client tests a byte by locking it, which fails guests' writes.
        return Lock(image, generation, is_locked(own_byte), "nobrl" in mounted.options, (own_byte,), True)
    has_qemu_lock = is_locked(*_QEMU_BYTES)
    if generation and has_qemu_lock:
        return Lock(image, generation, is_locked(own_byte), False, (*_QEMU_BYTES, own_byte))
    if generation:
        lock_generations.forget(image.path)
    return Lock(image, 0, has_qemu_lock, True, ())


def inspect_all(images: Iterable[Image]) -> list[Lock | None]:
    """Returns the result of ``inspect`` for each image."""
    return [inspect(image) for image in images]


def take(lock: Lock, *, shared: bool) -> int:
    """Lock ``lock.offsets``, and return the descriptor that holds the locks. The caller closes it.

    Raises ``BlockingIOError`` if somebody has taken the lock since ``inspect``, unless ``shared`` is set.
    """
    if not shared and (current := inspect(lock.image)) is not None and current.is_held:
        raise BlockingIOError
    descriptor = _open(lock.image.lock_path, os.O_RDONLY)
    try:
        for offset in lock.offsets:
            if lock.on_smb:
                _lock_on_smb(descriptor, offset)
            else:
                _request(descriptor, fcntl.F_OFD_SETLK, fcntl.F_RDLCK, offset)
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


def lock_like_qemu(descriptor: int) -> None:
    """Lock a local image as its only writer, until the last copy of the descriptor is closed.

    Raises ``BlockingIOError`` if another writer has locked the image.
    """
    for offset in _QEMU_BYTES:
        _request(descriptor, fcntl.F_OFD_SETLK, fcntl.F_RDLCK, offset)
        if _request(descriptor, fcntl.F_OFD_GETLK, fcntl.F_WRLCK, offset) != fcntl.F_UNLCK:
            raise BlockingIOError


def has_writer(path: Path) -> bool:
    """Returns whether a program holds QEMU's locks of a writer on an image that is on no file server."""
    with path.open("rb", buffering=0) as file:
        found = [_request(file.fileno(), fcntl.F_OFD_GETLK, fcntl.F_WRLCK, byte) for byte in _QEMU_BYTES]
    return any(kind != fcntl.F_UNLCK for kind in found)


def has_passed_lock(path: Path) -> bool:
    """Returns whether a dead node's lock was passed, and would still stop a program that locks like QEMU.

    The result is ``False`` while a guest uses the image, because such a program must then be stopped.
    It is also ``False`` after an error, which the program will then report.
    """
    mounted = mount_table.of_file(path)
    try:
        if mounted is None or mounted.type not in NFS_TYPES or not lock_generations.current(path):
            return False
        lock = inspect(Image(path, path))
    except OSError:
        return False
    return lock is not None and not lock.by_qemu and not lock.is_held


def is_locked_here(path: Path, table: Path = Path("/proc/locks")) -> bool:
    """Returns whether a process on this node has a lock on a file. For the table, see proc_locks(5)."""
    info = path.stat()
    return f" {os.major(info.st_dev):02x}:{os.minor(info.st_dev):02x}:{info.st_ino} " in table.read_text()


def _lock_on_smb(descriptor: int, offset: int) -> None:
    """Lock two bytes on an SMB server, until the last copy of the descriptor is closed.

    Linux's SMB client gives up an OFD lock as soon as the process that took it closes its own copy, as the
    daemon does. But that happens only while the kernel lists a lock on the file. Unlocking each byte by
    itself clears that list. The server keeps the lock, because SMB can only unlock a range as a whole.
    """
    _request(descriptor, fcntl.F_OFD_SETLK, fcntl.F_RDLCK, offset, length=2)
    for byte in (offset, offset + 1):
        _request(descriptor, fcntl.F_OFD_SETLK, fcntl.F_UNLCK, byte)


def _is_locked(path: Path, offsets: Iterable[int], *, by_locking: bool) -> bool:
    """Returns whether somebody else has locked one of these bytes.

    NFS 3 needs ``by_locking``, which takes an exclusive lock for a moment. When the lock daemon of Linux 6.12
    is only asked about a byte, it overlooks shared locks. So QEMU's own test finds nothing on such a server.
    """
    descriptor = _open(path, os.O_RDWR if by_locking else os.O_RDONLY)
    command = fcntl.F_OFD_SETLK if by_locking else fcntl.F_OFD_GETLK
    try:
        found = [_request(descriptor, command, fcntl.F_WRLCK, offset) for offset in offsets]
    except BlockingIOError:
        return True
    finally:
        os.close(descriptor)
    return not by_locking and any(kind != fcntl.F_UNLCK for kind in found)


def _request(descriptor: int, command: int, kind: int, offset: int, length: int = 1) -> int:
    """Send a lock request. Returns the type of lock in the answer."""
    answer = fcntl.fcntl(descriptor, command, _FLOCK.pack(kind, os.SEEK_SET, offset, length, 0))
    return int(_FLOCK.unpack(answer)[0])


def _open(path: Path, access: int) -> int:
    return os.open(path, access | os.O_DIRECT | os.O_CLOEXEC)  # for O_DIRECT, see ``delegations``
