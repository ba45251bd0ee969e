"""Reads a container's tar archive. It has no index, so one pass makes that, and each transfer is another."""

from __future__ import annotations

import contextlib
import stat
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO, Any

import msgspec

from kvorum.core import programs
from kvorum.guests.container.inside.archives import decompressor_of
from kvorum.workflows.file_restore.reader.protocol import MAX_PATH_BYTES, PIECE_BYTES, Entry, OpenContainer
from kvorum.workflows.file_restore.reader.tree import (
    Member,
    Parts,
    Sparse,
    Tree,
    Unreadable,
    entry_of,
    parts_of,
)

_DAMAGED = "the archive is damaged or incomplete; choose another backup"


class _Item(msgspec.Struct, frozen=True, gc=False):
    entry: Entry
    link: bytes = b""
    offset: int = 0
    """Where the file's data begins in the tar stream."""
    sparse: Any = None
    """For a file with holes: the offset and the length of each part that is stored."""


class _Forward:
    """A pipe that can seek forwards."""

    def __init__(self, pipe: IO[bytes]) -> None:
        self._pipe, self._position = pipe, 0

    def tell(self) -> int:
        return self._position

    def read(self, size: int) -> bytes:
        data = self._pipe.read(size)
        self._position += len(data)
        return data

    def seek(self, position: int) -> None:
        for _ in self.pieces(position - self._position):
            pass

    def pieces(self, size: int) -> Iterator[bytes]:
        while size:
            if size < 0 or not (piece := self.read(min(size, PIECE_BYTES))):
                raise Unreadable(_DAMAGED)
            size -= len(piece)
            yield piece

    def without_holes(self, item: _Item) -> Sparse | None:
        def read(length: int, offset: int) -> Iterator[bytes]:
            yield from (b"" for _ in self.pieces(max(0, item.offset - self._position)))
            yield from self.pieces(length)

        return None if item.sparse is None else Sparse(item.sparse, read)

    def file(self, item: _Item) -> Iterator[bytes]:
        yield from (b"" for _ in self.pieces(item.offset - self._position))
        size, end = item.entry.size, 0
        stored = [(0, size)] if item.sparse is None else [each for each in item.sparse if each[1]]
        for start, length in (*stored, (size, 0)):
            yield from (bytes(min(PIECE_BYTES, start - at)) for at in range(end, start, PIECE_BYTES))
            yield from self.pieces(length)
            end = start + length


class ArchiveTree(Tree):
    """The files in an archive. A member with ``..`` in its name is left out, as in a restore."""

    def __init__(self, request: OpenContainer) -> None:
        super().__init__(request.lacking)
        self._path = Path(request.archive)
        self._folders: dict[Parts, dict[bytes, _Item]] = {(): {}}
        try:
            self._index()
        except (tarfile.TarError, ValueError, OverflowError, RecursionError, IndexError):
            raise Unreadable(_DAMAGED) from None

    def find(self, path: Parts) -> Entry | None:
        return item.entry if (item := self._folders.get(path[:-1], {}).get(path[-1])) else None

    def entries(self, folder: Parts) -> Iterable[Entry]:
        return (item.entry for item in self._folders.get(folder, {}).values())

    def link(self, path: Parts) -> bytes:
        return self._item(path).link

    def read(self, path: Parts, size: int, offset: int = 0) -> Iterator[bytes]:
        with self._unpacked() as process:
            yield from _Forward(process.stdout).file(self._item(path))

    def members(self, path: Parts, entry: Entry) -> Iterator[Member]:
        """Yields the files last, in the archive's order."""
        files = []
        for member in super().members(path, entry):
            if member.entry.type == "f":
                files.append((self._item(member.path).offset, member.path))
            else:
                yield member
        with self._unpacked() as process:
            stream, last = _Forward(process.stdout), (-1, path)
            for offset, file in sorted(files):
                item = self._item(file)
                if offset == last[0]:
                    yield Member(file, item.entry, same_as=last[1])
                else:
                    last = offset, file
                    yield Member(file, item.entry, stream.file(item), sparse=stream.without_holes(item))

    def _item(self, path: Parts) -> _Item:
        return self._folders[path[:-1]][path[-1]]

    @contextlib.contextmanager
    def _unpacked(self) -> Iterator[programs.BlockingProcess]:
        with self._path.open("rb", buffering=0) as file:
            command = decompressor_of(file.read(8))[1:] or ("cat",)
            file.seek(0)
            with programs.BlockingProcess(
                command, stdin=file.fileno(), stderr=programs.DEVNULL, shares_group=True
            ) as process:
                yield process

    def _index(self) -> None:
        with self._unpacked() as process:
            stream: Any = _Forward(process.stdout)
            archive: Any = tarfile.TarFile(fileobj=stream, encoding="utf-8")
            while (info := archive.next()) is not None:
                archive.members.clear()
                if info.sparse is not None:
                    # tarfile takes the wrong field for a long or foreign name, and for over 8 GiB of data.
                    info.name = info.pax_headers.get("GNU.sparse.name", info.name)
                    info.size = int(info.pax_headers.get("GNU.sparse.realsize", info.size))
                    end = info.offset_data + sum(length for _, length in info.sparse)
                    archive.offset = end + -end % tarfile.BLOCKSIZE
                self._add(info)
            # tarfile also stops at a damaged header. At the real end, zeros follow, and nothing else.
            rest = {any(piece) for piece in iter(lambda: stream.read(PIECE_BYTES), b"")}
            if rest != {False} or process.wait():
                raise Unreadable(_DAMAGED)

    def _add(self, info: tarfile.TarInfo) -> None:
        name, link = (each.encode(errors="surrogateescape") for each in (info.name, info.linkname))
        if not (path := parts_of(name)) or b".." in path or len(name) >= MAX_PATH_BYTES:
            return
        numbers = (info.size, int(info.mtime), info.uid, info.gid)
        if any(abs(each) >= 1 << 55 for each in numbers):
            raise Unreadable(_DAMAGED)
        type = stat.S_IFDIR * info.isdir() | stat.S_IFLNK * info.issym() | stat.S_IFREG * info.isreg()
        if entry := entry_of(path[-1], type | info.mode & 0o7777, *numbers):
            item = _Item(entry, link, info.offset_data, info.sparse)
        elif info.islnk() and (first := parts_of(link)) and (entry := self.find(first)):
            entry = msgspec.structs.replace(entry, name=path[-1])
            item = msgspec.structs.replace(self._item(first), entry=entry)
        else:
            return
        if path[:-1] not in self._folders:
            for depth, part in enumerate(path[:-1]):
                self._folders.setdefault(path[:depth], {}).setdefault(part, _Item(Entry(part, "d")))
        self._folders.setdefault(path[:-1], {})[path[-1]] = item
