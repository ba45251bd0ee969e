"""Brings one member's copy of the store up to date with the leader's copy.

The leader sends the differences in pieces. It waits until each piece has been delivered before it sends the
next one, so a transfer never floods the group with messages.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from kvorum.store.api import Change, File
from kvorum.store.protocol.messages import Piece, Tag
from kvorum.store.tree import Tree

PIECE_BYTES = 512 * 1024
PIECE_ENTRIES = 2000


def pieces(
    tree: Tree, ours: Mapping[str, bytes], theirs: Mapping[str, bytes], tag: Tag, to: int
) -> Iterator[Piece]:
    """Yields the pieces that make a member's tree equal to the leader's.

    ``to`` identifies the member. ``ours`` has the leader's checksums by path; ``theirs`` has the member's.
    """
    deleted = [path for path in theirs if path not in ours]
    changed = [path for path, value in ours.items() if theirs.get(path) != value]
    for start in range(0, len(deleted), PIECE_ENTRIES):
        yield Piece(tag, to, last=False, deleted=tuple(deleted[start : start + PIECE_ENTRIES]))
    files: list[File] = []
    directories: list[str] = []
    size = 0
    for path in changed:
        file = tree.read(path)
        if file is None:
            directories.append(path)
        else:
            files.append(file)
            size += len(file.data)
        if size >= PIECE_BYTES or len(files) + len(directories) >= PIECE_ENTRIES:
            yield Piece(tag, to, last=False, files=tuple(files), directories=tuple(directories))
            files, directories, size = [], [], 0
    yield Piece(tag, to, last=True, files=tuple(files), directories=tuple(directories))


class Fetched:
    """Collects the changes that a member needs to make its tree equal to the leader's.

    The leader sends the changes in pieces. They are applied together after the last piece has arrived.
    """

    def __init__(self) -> None:
        self._files: list[File] = []
        self._directories: list[str] = []
        self._deleted: list[str] = []

    def add(self, piece: Piece) -> bool:
        """Add a piece; returns whether it was the last one."""
        self._files += piece.files
        self._directories += piece.directories
        self._deleted += piece.deleted
        return piece.last

    def patch(self, tree: Tree, version: int) -> tuple[tuple[Change, ...], tuple[File | None, ...]]:
        """Apply the collected pieces to ``tree``. Returns the changes, and the previous file at each path."""
        replaced = [path for path in (file.path for file in self._files) if tree.is_directory(path)] + [
            path for path in self._directories if tree.read(path) is not None
        ]
        paths = list(
            dict.fromkeys([*self._deleted, *replaced, *self._directories, *(f.path for f in self._files)])
        )
        before = tuple(tree.read(path) for path in paths)
        tree.patch([*self._deleted, *replaced], self._directories, self._files)
        return tuple(tree.change(version, path) for path in paths), before
