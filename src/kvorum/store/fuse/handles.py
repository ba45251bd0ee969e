"""Open files: what was written through each handle, and when it becomes the file's new content.

A handle has uncommitted changes if it has created, written or truncated the file, or was opened with O_TRUNC.

- ``flush`` runs at every close(2), even that of a duplicated descriptor, and commits only if data was
  written. It does not commit O_TRUNC alone, because a shell opens the file with O_TRUNC and closes a
  duplicate descriptor before it writes.
- ``release`` runs after the last close and commits any remaining changes. It does not retry a commit that
  failed in ``flush``: the program has received that error, and others may have written the file since.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field


@dataclass(slots=True)
class Handle:
    """One open file."""

    inode: int
    content: bytes = b""
    """The content of a virtual file, made when it was opened."""
    fixed: bool = False
    """Whether this is a virtual file, which is read from ``content``."""
    who: str = ""
    """The process that opened the file for writing, as the history will show it; empty for a read-only
    handle."""
    buffer: bytearray | None = None
    """The content as this handle sees it, once it differs from the file."""
    written: bool = False
    """Whether the file was written or truncated through this handle since the last commit."""
    pending: bool = False
    """Whether the file was created, or opened with O_TRUNC, and nothing was committed since."""
    failed: bool = False
    """Whether the commit at the last close(2) failed, and nothing has been written since."""
    mtime: float | None = None
    """A modification time that was set through the handle while it has changes to commit."""
    committing: bool = False
    """Whether a commit is in progress. Data that is written in the meantime needs another commit."""
    alone: bool = False
    """Whether the file was created or truncated by a write-only open, and no other handle has it open. The
    kernel then has its whole content."""
    shown: bool = True
    """Whether the kernel may have cached the file's attributes. The kernel drops them at each write."""
    commits: asyncio.Lock = field(default_factory=asyncio.Lock, repr=False, compare=False)
    """Held during a commit, so that a close or sync in the meantime waits for the result."""

    @property
    def dirty(self) -> bool:
        """Whether the handle has changes that the file lacks."""
        return self.written or self.pending

    @property
    def seen(self) -> bytearray | None:
        """The content that only this handle sees, or ``None`` if it sees the file's."""
        return self.buffer if self.dirty or self.committing else None

    def known_to_kernel(self, data: bytes) -> bool:
        """Returns whether the kernel needs no invalidation when the file's content becomes ``data``.

        That is the case if this handle alone wrote exactly ``data``, and the kernel has not cached the file's
        attributes since.
        """
        return self.alone and not self.shown and (self.buffer or b"") == data

    def write(self, offset: int, data: bytes, base: bytes) -> None:
        """Write into the buffer, which starts as ``base``. A gap is filled with zeros."""
        buffer = self._own(base)
        if offset > len(buffer):
            buffer.extend(bytes(offset - len(buffer)))
        buffer[offset : offset + len(data)] = data
        self.written, self.failed, self.shown = True, False, False

    def truncate(self, size: int, base: bytes) -> None:
        """Truncate or extend the buffer to ``size`` bytes."""
        buffer = self._own(base)
        if size < len(buffer):
            del buffer[size:]
        else:
            buffer.extend(bytes(size - len(buffer)))
        self.written, self.failed = True, False

    def committed(self) -> None:
        """Note that the file now has the content of the buffer."""
        self.written = False
        self.pending = False
        self.mtime = None
        self.alone = False

    def _own(self, base: bytes) -> bytearray:
        buffer = self.seen
        if buffer is None:
            buffer = self.buffer = bytearray(base)
        return buffer


class Handles:
    """The open files and directories of all programs."""

    def __init__(self) -> None:
        self.by_number: dict[int, Handle] = {}
        self.changing: dict[int, Handle] = {}
        """Maps each inode with uncommitted changes to the handle that last wrote to it."""
        self._last = 1

    def add(self, handle: Handle) -> int:
        """Register the handle; returns the number by which the kernel refers to it."""
        self._last += 1
        self.by_number[self._last] = handle
        return self._last

    def is_open(self, inode: int) -> bool:
        """Returns whether a program has the file open."""
        return any(handle.inode == inode for handle in self.by_number.values())

    def is_open_for_writing(self, inode: int) -> bool:
        """Returns whether a program has the file open for writing."""
        return any(handle.who for handle in self.by_number.values() if handle.inode == inode)
