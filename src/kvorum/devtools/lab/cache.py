"""Caches things that are slow to build, such as root file systems and disk images.

All processes share the cache, which has a folder for each item. There are two kinds of locks:

- A process that uses a folder holds a shared flock(2), which protects the folder from removal. The kernel
  releases this lock when the process ends, even after a crash.
- A process that builds or removes folders must hold the exclusive lock of the whole cache
  (``exclusive_lock``).
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

DEFAULT = Path("/var/cache/kvorum/lab")
MAX_CACHED = 2
"""The number of disks of each kind that stay in the cache."""

_held: dict[Path, int] = {}
"""The folders that this process protects from removal, each with the descriptor that holds its lock."""


def cache_dir() -> Path:
    """Returns the cache's directory: ``KVORUM_LAB_CACHE`` if it is set, else ``DEFAULT``."""
    return Path(os.environ.get("KVORUM_LAB_CACHE") or DEFAULT)


def cached_folder(kind: str, key: str, make: Callable[[Path], None], log: Callable[[str], None]) -> Path:
    """Returns the cache folder for ``kind`` and ``key``. If it is missing, ``make`` is called to fill it.

    The folder is locked against removal until this process ends.
    """
    images = cache_dir() / "images"
    folder = images / f"{kind}-{key}"
    if hold(folder):
        return folder
    with exclusive_lock(images, log):
        fill(kind, folder, make)
    return folder


def fill(kind: str, folder: Path, make: Callable[[Path], None]) -> None:
    """If ``folder`` is missing, build it with ``make``. Lock the folder against removal.

    Old folders of the same kind are removed. Call this only inside an ``exclusive_lock`` block.
    """
    images = folder.parent
    if not folder.is_dir():
        with tempfile.TemporaryDirectory(prefix=".building-", dir=images) as scratch:
            staging = Path(scratch) / "made"
            staging.mkdir()
            make(staging)
            staging.rename(folder)
    hold(folder)
    for old in sorted(images.glob(f"{kind}-*"), key=lambda path: path.stat().st_mtime)[:-MAX_CACHED]:
        remove(old)


def hold(folder: Path) -> bool:
    """Lock ``folder`` against removal until this process ends, and update its mtime.

    Returns False if the folder does not exist.
    """
    if folder in _held and _is_same_folder(folder, _held[folder]):
        os.utime(folder)
        return True
    try:
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    fcntl.flock(descriptor, fcntl.LOCK_SH)  # waits at most as long as a rename takes
    if not _is_same_folder(folder, descriptor):  # it was removed before the lock was taken
        os.close(descriptor)
        return False
    if (stale := _held.pop(folder, None)) is not None:
        os.close(stale)
    _held[folder] = descriptor
    os.utime(folder)
    return True


def remove(folder: Path) -> bool:
    """Remove ``folder`` unless a process has locked it with ``hold``. Returns whether the folder was removed.

    Call this only inside an ``exclusive_lock`` block.
    """
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        trash = folder.with_name(f".removing-{folder.name}")
        folder.rename(trash)
    except BlockingIOError:
        return False
    finally:
        os.close(descriptor)
    shutil.rmtree(trash, ignore_errors=True)
    return True


@contextmanager
def exclusive_lock(folder: Path, log: Callable[[str], None]) -> Iterator[None]:
    """Lock the whole cache at ``folder`` during the ``with`` block.

    Taking the lock deletes all temporary folders in the cache, to clean up after interrupted builds and
    removals. So a build must keep the lock for as long as the build needs its temporary folders.
    """
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            log(f"waiting for another build in {folder}")
            fcntl.flock(file, fcntl.LOCK_EX)
        for pattern in (".building-*", ".making-*", ".removing-*"):
            for leftover in list(folder.glob(pattern)):
                shutil.rmtree(leftover, ignore_errors=True)
        yield


def _is_same_folder(folder: Path, descriptor: int) -> bool:
    """Returns whether ``descriptor`` still refers to the folder at this path."""
    try:
        return os.path.samestat(folder.stat(), os.fstat(descriptor))
    except FileNotFoundError:
        return False
