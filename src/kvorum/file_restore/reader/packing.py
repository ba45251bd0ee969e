"""Turns members into a stream, piece by piece: a file's own bytes, a zip archive or a tar archive."""

from __future__ import annotations

import io
import posixpath
import stat
import tarfile
import time
import zipfile
from collections.abc import Iterable, Iterator
from typing import Any

import zstandard

from kvorum.core import plain_text
from kvorum.file_restore.reader.tree import Member, Parts, Unreadable, joined, quoted

_ZIP_TIMES = (315_532_800, 4_354_819_199)
"""The years 1980 to 2107."""


def content(member: Member) -> Iterator[bytes]:
    """Yields a file's bytes. Raises ``Unreadable`` unless they have the promised size."""
    rest = member.entry.size
    for piece in member.data:
        if (rest := rest - len(piece)) < 0:
            break
        yield piece
    if rest:
        raise Unreadable(f"{quoted(member.path)} is damaged: its size is wrong; choose another time")


def as_tar(members: Iterable[Member]) -> Iterator[bytes]:
    """Yields a tar archive with owners, modes and times."""
    for member in members:
        entry, info = member.entry, tarfile.TarInfo(_text(b"/".join(member.path)) or ".")
        info.mode, info.uid, info.gid, info.mtime = entry.mode, entry.uid, entry.gid, entry.mtime
        if entry.is_folder:
            info.type = tarfile.DIRTYPE
        elif entry.type == "l":
            info.type, info.linkname = tarfile.SYMTYPE, _text(member.link)
        elif member.same_as:
            info.type, info.linkname = tarfile.LNKTYPE, _text(b"/".join(member.same_as))
        else:
            info.size = entry.size
        yield info.tobuf(tarfile.GNU_FORMAT, "utf-8")
        if info.isreg():
            yield from content(member)
            yield bytes(-info.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)


def compressed(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yields a Zstandard frame with a checksum."""
    compressor = zstandard.ZstdCompressor(level=1, write_checksum=True).compressobj()
    yield from map(compressor.compress, pieces)
    yield compressor.flush()


class _Sink(io.RawIOBase):
    def __init__(self) -> None:
        self._pieces: list[bytes] = []

    def write(self, data: Any) -> int:
        self._pieces.append(bytes(data))
        return len(data)

    def take(self) -> bytes:
        pieces, self._pieces = self._pieces, []
        return b"".join(pieces)


def as_zip(members: Iterable[Member]) -> Iterator[bytes]:
    """Yields a zip archive. That format has no hard links, so they become symbolic ones."""
    sink: Any = _Sink()
    with zipfile.ZipFile(sink, "w") as archive:
        for member in (each for each in members if each.path):
            entry, link = member.entry, member.link
            if member.same_as:
                link = posixpath.relpath(joined(member.same_as), joined(member.path[:-1]))
            at = time.gmtime(sorted((*_ZIP_TIMES, entry.mtime))[1])
            info = zipfile.ZipInfo(_zip_name(member.path) + "/" * entry.is_folder, at[:6])
            type = stat.S_IFDIR if entry.is_folder else stat.S_IFLNK if link else stat.S_IFREG
            info.external_attr = (type | entry.mode & 0o777) << 16
            if type == stat.S_IFREG:
                info.compress_type, info.file_size = zipfile.ZIP_DEFLATED, entry.size
                setattr(info, "_compresslevel", 1)  # noqa: B010  # public only since Python 3.13
            with archive.open(info, "w") as file:
                for piece in content(member) if type == stat.S_IFREG else (link,):
                    file.write(piece)
                    yield sink.take()
            yield sink.take()
    yield sink.take()


def _zip_name(path: Parts) -> str:
    """Windows would take a backslash for the end of a folder's name."""
    return plain_text.readable(_text(b"/".join(path))).replace("\\", "%5C")


def _text(name: bytes) -> str:
    return name.decode(errors="surrogateescape")
