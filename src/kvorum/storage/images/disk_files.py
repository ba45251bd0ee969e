"""Manages disk image files and their folders. All functions block.

Renames and removals are synced to disk before the function returns. A caller may keep a record of its
operation, so that it can recover after a crash. It deletes that record next, so the rename or removal must
already be safe from a power failure.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from kvorum.core import durable
from kvorum.storage.errors import StorageError
from kvorum.storage.images import lock_generations, qcow2


def virtual_size(path: Path, format: str, file_size: int) -> int:
    """Returns the size that a guest sees: the file size for raw, or the size in the header for qcow2."""
    header_size = qcow2.virtual_size(path) if format == "qcow2" else None
    return file_size if header_size is None else header_size


def backing(path: Path, format: str) -> str:
    """Returns the backing file of a qcow2 image, or "" if it has none.

    For a raw image, the result is always "", even if the guest has written a qcow2 header to its disk.
    """
    return qcow2.backing_file(path) if format == "qcow2" else ""


def make_folder(folder: Path) -> None:
    """Create a guest's folder with mode 0711: every uid can traverse it, but only its owner can list it."""
    folder.mkdir(parents=True, exist_ok=True)
    for directory in (folder, folder.parent):
        if directory.stat().st_uid == os.geteuid():
            directory.chmod(0o711)


def in_folders(images: Path, names: str, vmid: int | None = None) -> Iterator[Path]:
    """Yields the files that match the pattern ``names``, in the folders of all guests or of one."""
    return images.glob(f"{'[0-9]*' if vmid is None else vmid}/{names}")


def rename(old: Path, new: Path) -> None:
    """Rename a disk, possibly into another guest's folder. Removes the old folder if it is then empty.

    An interrupted call can be repeated.
    """
    try:
        if old.exists():
            if new.exists():
                raise StorageError(f"'{new}' already exists, so '{old}' keeps its name")
            make_folder(new.parent)
            lock_generations.copy(old, new)
            old.rename(new)
        elif not new.exists():
            raise StorageError(f"'{old}' no longer exists")
        durable.sync_folder(new.parent)
        durable.sync_folder(new.parent.parent)  # the guest's folder may be new
        lock_generations.forget(old)
        with contextlib.suppress(OSError):
            old.parent.rmdir()
        _make_removal_durable(old)
    except OSError as error:
        raise StorageError(f"could not rename '{old}' to '{new}': {error.strerror}") from error


def remove(path: Path, is_disk: bool) -> bool:
    """Remove a file, and return whether it existed.

    If ``is_disk`` is true and the file's folder is now empty, the folder is removed too.
    """
    existed = True
    try:
        try:
            path.unlink()
        except FileNotFoundError:
            existed = False
        if is_disk:
            lock_generations.forget(path)
            # Remove the folder before the fsync, so that a daemon that is killed during the fsync leaves no
            # empty folder.
            with contextlib.suppress(OSError):
                path.parent.rmdir()
        _make_removal_durable(path)
    except OSError as error:
        raise StorageError(f"could not remove '{path}': {error.strerror}") from error
    return existed


def _make_removal_durable(path: Path) -> None:
    folder = path.parent
    durable.sync_folder(folder if folder.exists() else folder.parent)


def make_traversable_dir(path: Path) -> None:
    """Create a directory and its missing parents with mode 0755, so that guests' uids can traverse them.

    The umask has no effect.
    """
    missing = [folder for folder in (path, *path.parents) if not folder.exists()]
    for folder in reversed(missing):
        folder.mkdir(exist_ok=True)
        folder.chmod(0o755)
