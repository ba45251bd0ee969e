"""Keeps checksums for each file, each directory and the whole tree.

The tree's checksum (``root``) is the sum of all the other checksums. So when a file changes, updating
``root`` takes the same time however large the tree is. The checksums detect bugs and lost writes. They do not
protect against forgery, since anyone who can send Corosync messages to the stores can change files anyway.
Each checksum is a truncated SHA-256, because processors accelerate SHA-256.

Members exchange the tree's checksum in their ``State`` messages. A new checksum algorithm would need an
additional field in ``State``, because the existing fields must never change (``wire.HANDSHAKE_VERSION``).
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256

from kvorum.store.api import Change, File
from kvorum.store.tree import Tree

_SIZE = 16
_MASK = (1 << 8 * _SIZE) - 1


def checksum(path: str, file: File | None) -> bytes:
    """Returns the checksum of a file, or of a directory when ``file`` is ``None``."""
    head = f"{path}\0d" if file is None else f"{path}\0f{file.version}:{file.mtime!r}\0"
    entry = head.encode("utf-8", "surrogatepass")
    return sha256(entry if file is None else entry + file.data).digest()[:_SIZE]


class Checksums:
    """The checksums of one tree by path, and their sum."""

    def __init__(self, tree: Tree) -> None:
        self.entries: dict[str, bytes] = {}
        self._sum = 0
        for path in tree.directories():
            self._set(path, checksum(path, None))
        for file in tree.files():
            self._set(file.path, checksum(file.path, file))

    @property
    def root(self) -> bytes:
        """The checksum of the whole tree, 16 bytes."""
        return self._sum.to_bytes(_SIZE, "big")

    def update(self, changes: Iterable[Change]) -> None:
        """Update the checksums of the changed paths."""
        for change in changes:
            present = change.file is not None or change.directory
            self._set(change.path, checksum(change.path, change.file) if present else None)

    def _set(self, path: str, value: bytes | None) -> None:
        old = self.entries.pop(path, None)
        if old is not None:
            self._sum -= int.from_bytes(old, "big")
        if value is not None:
            self.entries[path] = value
            self._sum += int.from_bytes(value, "big")
        self._sum &= _MASK
