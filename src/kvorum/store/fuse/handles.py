"""Buffers each file handle's changes until they are committed to the store.

Creating, writing and truncating a file all count as changes. When a program closes the file, the kernel calls
two FUSE operations:

- ``flush`` runs at every close(2), and commits only if data was written. A shell opens a file with O_TRUNC
  and closes a duplicate descriptor before writing. A commit at that point would briefly empty the file on all
  nodes.
- ``release`` runs after the last close(2), and commits any remaining changes. It does not retry a failed
  ``flush``: the program has already received the error, and others may have written the file since.

If a write is refused, the handle's buffered changes are never committed: the file would be incomplete.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field


@dataclass(slots=True)
class Handle:
    """One open file."""

    inode: int
    content: bytes = b""
    """For a virtual file, the content that was generated when the file was opened."""
    virtual: bool = False
    """Whether the file is generated instead of stored, like ``.members``. If so, reads use ``content``."""
    who: str = ""
    """The process that opened the file for writing, to be recorded as the author in the history. Empty for a
    read-only handle.
    """
    buffer: bytearray | None = None
    """This handle's private copy of the content, including its changes. ``None`` until the first change."""
    written: bool = False
    """Whether the file was written or truncated through this handle since the last commit."""
    pending: bool = False
    """Whether this handle has created the file or opened it with O_TRUNC, and has not committed that yet."""
    failed: bool = False
    """Whether the commit at the last close(2) failed, and nothing has been written since."""
    refusal: int = 0
    """The errno of a write that was refused while the handle had uncommitted changes, or 0. Every later
    write, sync and close fails with this errno.
    """
    mtime: float | None = None
    """A modification time that was set while the handle had uncommitted changes. It is committed together
    with them.
    """
    committing: bool = False
    """Whether a commit is in progress. Data that is written in the meantime needs another commit."""
    sole_writer: bool = False
    """Whether this handle wrote the file's whole content. If so, the kernel has seen all of the data.

    The flag is set when a write-only open(2) creates or truncates a file that nobody else has open. Another
    open(2) or a commit clears the flag.
    """
    attributes_cached: bool = True
    """Whether the kernel may have cached the file's attributes. The kernel drops them at each write."""
    commits: asyncio.Lock = field(default_factory=asyncio.Lock, repr=False, compare=False)
    """Held during a commit, so that other operations on the file can wait for the commit to end."""

    @property
    def dirty(self) -> bool:
        """Whether the handle has uncommitted changes."""
        return self.written or self.pending

    @property
    def uncommitted_content(self) -> bytearray | None:
        """The file's content including this handle's uncommitted changes, or ``None`` if there are none.

        A read through this handle uses this content if it exists, and the stored file otherwise.
        """
        return self.buffer if self.dirty or self.committing else None

    def known_to_kernel(self, data: bytes) -> bool:
        """Returns whether the kernel's cache is still valid after the stored file's content becomes ``data``.

        The cache is valid if ``data`` is exactly what this handle wrote, no other handle had the file open,
        and the kernel has not cached the file's attributes since the last write.
        """
        return self.sole_writer and not self.attributes_cached and (self.buffer or b"") == data

    def write(self, offset: int, data: bytes, base: bytes) -> None:
        """Write ``data`` into the buffer at ``offset``, and fill any gap before it with zeros.

        ``base`` is the file's stored content. If the handle has no uncommitted changes yet, the buffer starts
        as a copy of ``base``.
        """
        buffer = self._writable_buffer(base)
        if offset > len(buffer):
            buffer.extend(bytes(offset - len(buffer)))
        buffer[offset : offset + len(data)] = data
        self.written, self.failed, self.attributes_cached = True, False, False

    def truncate(self, size: int, base: bytes) -> None:
        """Truncate or extend the buffer to ``size`` bytes. ``base`` is the file's stored content."""
        buffer = self._writable_buffer(base)
        if size < len(buffer):
            del buffer[size:]
        else:
            buffer.extend(bytes(size - len(buffer)))
        self.written, self.failed = True, False

    def committed(self) -> None:
        """Record that the file now has the content of the buffer."""
        self.written = False
        self.pending = False
        self.mtime = None
        self.sole_writer = False

    def _writable_buffer(self, base: bytes) -> bytearray:
        buffer = self.uncommitted_content
        if buffer is None:
            buffer = self.buffer = bytearray(base)
        return buffer


class Handles:
    """The open files and directories of all programs."""

    def __init__(self) -> None:
        self.by_number: dict[int, Handle] = {}
        self.dirty_by_inode: dict[int, Handle] = {}
        """Maps each inode with uncommitted changes to the handle that last wrote to it."""
        self._last_number = 1

    def add(self, handle: Handle) -> int:
        """Register the handle; returns the number by which the kernel refers to it."""
        self._last_number += 1
        self.by_number[self._last_number] = handle
        return self._last_number

    def is_open(self, inode: int) -> bool:
        """Returns whether a program has the file open."""
        return any(handle.inode == inode for handle in self.by_number.values())

    def is_open_for_writing(self, inode: int) -> bool:
        """Returns whether a program has the file open for writing."""
        return any(handle.who for handle in self.by_number.values() if handle.inode == inode)
