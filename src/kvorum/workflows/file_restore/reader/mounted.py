"""Reads a container's mounted volumes. This is an extension of the jail, in which they are the root."""

# ruff: noqa: PTH115, PTH123, PTH208

from __future__ import annotations

import codecs
import errno
import os
from collections.abc import Iterable, Iterator

from kvorum.workflows.file_restore.reader.protocol import PIECE_BYTES, Entry, OpenContainer, OpenDisks
from kvorum.workflows.file_restore.reader.server import Server
from kvorum.workflows.file_restore.reader.tree import Parts, Range, Tree, entry_of, joined


class MountedTree(Tree):
    """The files below the folder ``top``."""

    def __init__(self, top: bytes, lacking: Iterable[str] = ()) -> None:
        super().__init__(lacking)
        self._top = top

    def find(self, path: Parts) -> Entry | None:
        try:
            found = os.lstat(self._top + joined(path))
        except FileNotFoundError:
            return None
        return entry_of(
            path[-1],
            found.st_mode,
            found.st_size,
            int(found.st_mtime),
            found.st_uid,
            found.st_gid,
            found.st_blocks,
        )

    def entries(self, folder: Parts) -> Iterable[Entry]:
        try:
            names = os.listdir(self._top + joined(folder))
        except PermissionError:
            if folder[-1:] != (b"lost+found",):  # with shifted owners, it belongs to no user of the container
                raise
            return ()
        return filter(None, (self.find((*folder, name)) for name in names))

    def link(self, path: Parts) -> bytes:
        return os.readlink(self._top + joined(path))

    def read(self, path: Parts, size: int, offset: int = 0) -> Iterator[bytes]:
        with open(self._top + joined(path), "rb") as file:
            file.seek(offset)
            while piece := file.read(min(size, PIECE_BYTES)):
                size -= len(piece)
                yield piece

    def data_ranges(self, path: Parts, size: int) -> Iterator[Range]:
        with open(self._top + joined(path), "rb", buffering=0) as file:
            try:
                while True:
                    start = file.seek(file.tell(), os.SEEK_DATA)
                    yield start, file.seek(start, os.SEEK_HOLE) - start
            except OSError as error:
                if error.errno != errno.ENXIO:  # no more data follows
                    raise


def _open(request: OpenDisks | OpenContainer) -> Tree:
    assert isinstance(request, OpenContainer)
    return MountedTree(b"", request.lacking)


codecs.lookup("cp1252")  # for names that are not UTF-8; the jail can import nothing
REQUESTS = {"serve": lambda _: Server(_open).run()}
