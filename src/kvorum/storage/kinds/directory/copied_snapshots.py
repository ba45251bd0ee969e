"""Takes snapshots of small raw volumes by copying them to files such as ``vm-100-disk-1.raw@NAME``.

This is meant for a guest's TPM state. swtpm needs a raw file, and raw files have no internal snapshots. The
state is only 4 MiB in size, so copying it is cheap. All functions block.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from kvorum.core import durable
from kvorum.storage.errors import StorageError

MAX_BYTES = 64 << 20


def names(path: Path) -> frozenset[str]:
    """Returns the names of a volume's snapshots.

    Raises ``StorageError`` if the volume is too large to have snapshots (over ``MAX_BYTES``).
    """
    if (size := path.stat().st_size) > MAX_BYTES:
        raise StorageError(
            f"'{path.name}' can't have snapshots, because it is raw and has {size >> 20} MiB, more than "
            f"{MAX_BYTES >> 20} MiB; convert it to qcow2"
        )
    return frozenset(name for name in map(_snapshot_name, copies(path)) if not name.endswith("~"))


def copies(path: Path) -> list[Path]:
    """Returns the files of all snapshots of a volume, including an unfinished one."""
    return sorted(file for file in path.parent.glob("*@*") if file.name.partition("@")[0] == path.name)


def copy_of(path: Path, name: str) -> Path:
    """Returns the file of a snapshot."""
    return path.with_name(f"{path.name}@{name}")


def take(path: Path, name: str) -> None:
    """Take a snapshot by copying the volume. Nothing may write to the volume meanwhile."""
    temporary = copy_of(path, f"{name}~")
    _copy(path, temporary)
    temporary.rename(copy_of(path, name))
    durable.sync_folder(path.parent)


def roll_back(path: Path, name: str) -> None:
    """Copy a snapshot back into the volume's file. The file's owner does not change.

    An interrupted call can be repeated.
    """
    _copy(copy_of(path, name), path)


def delete(path: Path, name: str) -> bool:
    """Remove a snapshot. Returns whether it existed."""
    copy_of(path, f"{name}~").unlink(missing_ok=True)
    existed = copy_of(path, name).exists()
    copy_of(path, name).unlink(missing_ok=True)
    durable.sync_folder(path.parent)
    return existed


def _snapshot_name(copy: Path) -> str:
    return copy.name.partition("@")[2]


def _copy(source: Path, target: Path) -> None:
    target.touch(0o600)
    with source.open("rb") as source_file, target.open("r+b") as target_file:
        shutil.copyfileobj(source_file, target_file)
        target_file.truncate()
        target_file.flush()
        os.fsync(target_file.fileno())
