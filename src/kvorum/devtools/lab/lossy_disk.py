"""Models the file system of ``kvorum lab up --lossy``: a power cut destroys all unsynced data. Does no I/O.

The model follows the defaults in ext4(5), which are data=ordered and delayed allocation:

- A file keeps the content and length that it had at its last ``sync``. Later writes and truncations are lost,
  even if the file's name survives. A file that was never synced loses all its content.
- All metadata changes go through one journal, in order. Metadata means directory entries, modes and owners.
  A ``sync`` of any file or directory makes all earlier metadata changes durable.
- Nothing becomes durable without a ``sync``, because no write-back timer runs. A test therefore notices every
  missing sync.

There is room for ``CAPACITY_BYTES`` of file content. Writes beyond that limit fail with ``ENOSPC``.

The model leaves out three things:

- Torn writes within one sync.
- The reordering of unsynced writes. In this model, none of them survives.
- The flush that ext4 does when a rename replaces a file (auto_da_alloc). Portable programs must not rely
  on that flush.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

ROOT = 1
CAPACITY_BYTES = 256 << 20
"""The default size of the file system.

It has room for a full configuration store with its write-ahead log and history, but is small enough for a
test to fill.
"""


@dataclass(frozen=True, slots=True)
class Inode:
    """The metadata of a file, directory or symbolic link. Times are in nanoseconds."""

    mode: int
    uid: int
    gid: int
    mtime_ns: int
    entries: Mapping[str, int] = field(default_factory=dict)
    target: str = ""

    @property
    def is_directory(self) -> bool:
        """Whether the inode is a directory."""
        return stat.S_ISDIR(self.mode)


@dataclass(slots=True)
class Content:
    """A file's current bytes, and the byte ranges that were written since the last sync."""

    data: bytearray = field(default_factory=bytearray)
    dirty: list[tuple[int, int]] = field(default_factory=list)
    min_length: int = 0
    """The shortest length that the file has had since the last sync.

    The next sync first truncates the durable copy to this length.
    """


@dataclass(frozen=True, slots=True)
class Change:
    """The data that one sync must make durable.

    The sync updates the file's durable copy, which is the copy that survives a power cut:

    - It truncates the copy to ``min_length``, the file's shortest length since the last sync.
    - It writes ``ranges``, the parts of the file that have changed.
    - It sets the copy's final size to ``length``.

    If any metadata has changed, ``inodes`` has all inodes of the file system. Otherwise, ``inodes`` is
    ``None``.
    """

    ino: int
    min_length: int
    length: int
    ranges: tuple[tuple[int, bytes], ...]
    inodes: Mapping[int, Inode] | None
    is_file: bool


class LossyDisk:
    """The file system as programs see it, including unsynced changes. Its methods raise ``OSError``."""

    def __init__(
        self, inodes: Mapping[int, Inode], contents: Mapping[int, bytes], capacity: int = CAPACITY_BYTES
    ) -> None:
        self._inodes = dict(inodes) or {ROOT: Inode(stat.S_IFDIR | 0o755, 0, 0, 0)}
        self._contents = {
            ino: Content(bytearray(data), min_length=len(data)) for ino, data in contents.items()
        }
        self._metadata_dirty = False
        self._next_ino = max(self._inodes) + 1
        self._capacity = capacity
        self._used_bytes = sum(len(content.data) for content in self._contents.values())

    @property
    def capacity(self) -> int:
        """The room for file content in bytes."""
        return self._capacity

    @property
    def free(self) -> int:
        """How many more bytes of file content fit on the disk."""
        return max(0, self._capacity - self._used_bytes)

    def inode(self, ino: int) -> Inode:
        """Returns the inode. Raises ``ENOENT`` if it was removed."""
        if ino not in self._inodes:
            raise OSError(errno.ENOENT, "no such inode")
        return self._inodes[ino]

    def size(self, ino: int) -> int:
        """Returns the length in bytes of a file or symbolic link, and 0 for a directory."""
        inode = self.inode(ino)
        return len(inode.target.encode()) or len(self._contents.get(ino, Content()).data)

    def links(self, ino: int) -> int:
        """Returns an inode's link count. For a directory it is always 2, which is good enough in practice."""
        if self.inode(ino).is_directory:
            return 2
        return sum(list(i.entries.values()).count(ino) for i in self._inodes.values())

    def find(self, parent: int, name: str) -> int:
        """Returns the number of the inode with this name. Raises ``ENOENT`` or ``ENOTDIR``."""
        folder = self.inode(parent)
        if not folder.is_directory:
            raise OSError(errno.ENOTDIR, "not a directory")
        if name not in folder.entries:
            raise OSError(errno.ENOENT, f"no '{name}'")
        return folder.entries[name]

    def add(self, parent: int, name: str, inode: Inode) -> int:
        """Add a new inode under a name and return its number. Raises ``EEXIST``."""
        self._require_free_name(parent, name)
        ino = self._next_ino
        self._next_ino += 1
        self._inodes[ino] = inode
        if stat.S_ISREG(inode.mode):
            self._contents[ino] = Content()
        self._set_entry(parent, name, ino)
        return ino

    def link(self, ino: int, parent: int, name: str) -> None:
        """Give a file a second name. Raises ``EEXIST``, or ``EPERM`` for a directory."""
        if self.inode(ino).is_directory:
            raise OSError(errno.EPERM, "a directory has one name")
        self._require_free_name(parent, name)
        self._set_entry(parent, name, ino)

    def remove(self, parent: int, name: str, *, directory: bool) -> int:
        """Remove a directory entry and return its inode number. The inode stays until ``forget`` is called.

        Raises ``ENOTEMPTY``, ``ENOENT``, ``ENOTDIR`` or ``EISDIR``.
        """
        ino = self.find(parent, name)
        inode = self.inode(ino)
        if inode.is_directory != directory:
            raise OSError(errno.ENOTDIR if directory else errno.EISDIR, name)
        if inode.entries:
            raise OSError(errno.ENOTEMPTY, name)
        self._set_entry(parent, name, None)
        return ino

    def rename(self, parent: int, name: str, new_parent: int, new_name: str) -> int | None:
        """Rename an inode. Returns the inode that had the new name before, if any."""
        ino = self.find(parent, name)
        replaced = self.inode(new_parent).entries.get(new_name)
        if replaced == ino:
            return None
        if replaced is not None:
            self.remove(new_parent, new_name, directory=self.inode(ino).is_directory)
        self._set_entry(parent, name, None)
        self._set_entry(new_parent, new_name, ino)
        return replaced

    def change(
        self,
        ino: int,
        *,
        mode: int | None = None,
        uid: int | None = None,
        gid: int | None = None,
        mtime_ns: int | None = None,
    ) -> None:
        """Change an inode's attributes. ``mode`` holds the permission bits."""
        old = self.inode(ino)
        self._inodes[ino] = replace(
            old,
            mode=old.mode if mode is None else stat.S_IFMT(old.mode) | stat.S_IMODE(mode),
            uid=old.uid if uid is None else uid,
            gid=old.gid if gid is None else gid,
            mtime_ns=old.mtime_ns if mtime_ns is None else mtime_ns,
        )
        self._metadata_dirty = True

    def read(self, ino: int, offset: int, length: int) -> bytes:
        """Returns ``length`` bytes of a file from ``offset`` on, or fewer if the file ends earlier."""
        return bytes(self._content(ino).data[offset : offset + length])

    def write(self, ino: int, offset: int, data: bytes) -> int:
        """Write bytes to a file and return their count. Raises ``ENOSPC`` if there is not enough room.

        If ``offset`` is beyond the end of the file, the gap is filled with zeros.
        """
        content = self._content(ino)
        old_length = len(content.data)
        self._reserve_space(offset + len(data) - old_length)
        if offset > old_length:
            content.data.extend(bytes(offset - old_length))
        content.data[offset : offset + len(data)] = data
        content.dirty.append((min(offset, old_length), offset + len(data)))
        return len(data)

    def truncate(self, ino: int, length: int) -> None:
        """Set a file's length. Added bytes are zeros. Raises ``ENOSPC`` without enough room."""
        content = self._content(ino)
        old_length = len(content.data)
        self._reserve_space(length - old_length)
        if length < old_length:
            del content.data[length:]
            self._used_bytes -= old_length - length
            content.min_length = min(content.min_length, length)
            content.dirty = [(a, min(b, length)) for a, b in content.dirty if a < length]
        elif length > old_length:
            content.data.extend(bytes(length - old_length))
            content.dirty.append((old_length, length))

    def sync(self, ino: int) -> Change:
        """Mark an inode as synced, and return the data to make durable.

        The caller must save this data before reporting success.
        """
        self.inode(ino)
        inodes = dict(self._inodes) if self._metadata_dirty else None
        self._metadata_dirty = False
        content = self._contents.get(ino)
        if content is None:
            return Change(ino, 0, 0, (), inodes, is_file=False)
        ranges = tuple((a, bytes(content.data[a:b])) for a, b in _merged(content.dirty))
        change = Change(ino, content.min_length, len(content.data), ranges, inodes, is_file=True)
        content.dirty, content.min_length = [], len(content.data)
        return change

    def forget(self, ino: int) -> bool:
        """Remove an inode if no directory entry refers to it, and return whether it was removed.

        The caller must make sure that the file is not open.
        """
        if ino == ROOT or ino not in self._inodes or self._has_name(ino):
            return False
        del self._inodes[ino]
        content = self._contents.pop(ino, None)
        self._used_bytes -= len(content.data) if content is not None else 0
        self._metadata_dirty = True
        return True

    def _has_name(self, ino: int) -> bool:
        return any(ino in inode.entries.values() for inode in self._inodes.values())

    def _content(self, ino: int) -> Content:
        if self.inode(ino).is_directory or ino not in self._contents:
            raise OSError(errno.EISDIR, "not a file")
        return self._contents[ino]

    def _reserve_space(self, added_bytes: int) -> None:
        if added_bytes > self.free:
            raise OSError(errno.ENOSPC, "the disk is full")
        self._used_bytes += max(0, added_bytes)

    def _require_free_name(self, parent: int, name: str) -> None:
        if name in self.inode(parent).entries:
            raise OSError(errno.EEXIST, name)
        if not self.inode(parent).is_directory:
            raise OSError(errno.ENOTDIR, "not a directory")
        if len(os.fsencode(name)) > 255:
            raise OSError(errno.ENAMETOOLONG, name)

    def _set_entry(self, parent: int, name: str, ino: int | None) -> None:
        entries = dict(self.inode(parent).entries)
        if ino is None:
            del entries[name]
        else:
            entries[name] = ino
        self._inodes[parent] = replace(self.inode(parent), entries=entries)
        self._metadata_dirty = True


def _merged(ranges: list[tuple[int, int]]) -> list[tuple[int, int]]:
    merged: list[tuple[int, int]] = []
    for start, end in sorted(ranges):
        if merged and start <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], end))
        else:
            merged.append((start, end))
    return merged
