"""Stores a ``LossyDisk``'s synced data in a directory on the host. This data survives a power cut.

The file ``names`` holds all inodes and directory entries. The content of each regular file is stored
separately, under its inode number.

A simulated power cut only kills a process, and the host keeps running. So these files need no fsync(2).
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from pathlib import Path

from kvorum.devtools.lab.lossy_disk import Change, Inode

IGNORE_FLUSHES = "ignore-flushes"
"""With this file in the folder, a sync only adds a byte to the file, until the next power cut."""


def load(folder: Path) -> tuple[dict[int, Inode], dict[int, bytes]]:
    """Returns the synced inodes and the synced content of each file, both by inode number.

    A file that was never synced is empty. Files without a directory entry are deleted from ``folder``, so
    that a new file with the same inode number does not inherit their content.
    """
    (folder / IGNORE_FLUSHES).unlink(missing_ok=True)
    names_file = folder / "names"
    serialized = json.loads(names_file.read_text()) if names_file.exists() else {}
    inodes = {int(ino): Inode(**fields) for ino, fields in serialized.items()}
    linked = {1} | {ino for inode in inodes.values() for ino in inode.entries.values()}
    inodes = {ino: inode for ino, inode in inodes.items() if ino in linked}
    _remove_other_contents(folder, inodes)
    contents = {}
    for ino, inode in inodes.items():
        if not inode.is_directory and not inode.target:
            path = folder / str(ino)
            contents[ino] = path.read_bytes() if path.exists() else b""
    return inodes, contents


def persist(folder: Path, change: Change) -> None:
    """Save ``change`` in ``folder``, so that it survives a simulated power cut.

    If the change is to a regular file, that file's content is written first. If any metadata has changed, all
    inodes are then saved atomically in a file called ``names``.
    """
    if change.is_file:
        descriptor = os.open(folder / str(change.ino), os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            os.ftruncate(descriptor, change.min_length)
            for offset, data in change.ranges:
                view = memoryview(data)
                while view:
                    written = os.pwrite(descriptor, view, offset)
                    view, offset = view[written:], offset + written
            os.ftruncate(descriptor, change.length)
        finally:
            os.close(descriptor)
    if change.inodes is not None:
        _write_names(folder, change.inodes)


def _write_names(folder: Path, inodes: Mapping[int, Inode]) -> None:
    serialized = {
        ino: {
            "mode": inode.mode,
            "uid": inode.uid,
            "gid": inode.gid,
            "mtime_ns": inode.mtime_ns,
            "entries": dict(inode.entries),
            "target": inode.target,
        }
        for ino, inode in inodes.items()
    }
    temp_file = folder / "names.new"
    temp_file.write_text(json.dumps(serialized))
    temp_file.replace(folder / "names")
    _remove_other_contents(folder, inodes)


def _remove_other_contents(folder: Path, inodes: Mapping[int, Inode]) -> None:
    """Delete the content of every file whose inode number is not in ``inodes``."""
    for path in folder.iterdir():
        if path.name.isdigit() and int(path.name) not in inodes:
            path.unlink()
