"""Turns members into a stream, piece by piece: a file's own bytes, a zip archive or a tar archive."""

from __future__ import annotations

import io
import posixpath
import stat
import struct
import tarfile
import time
import zipfile
from collections.abc import Generator, Iterable, Iterator
from typing import Any

import zstandard

from kvorum.core import plain_text
from kvorum.workflows.file_restore.reader.tree import Member, Parts, Range, Sparse, Unreadable, joined, quoted

_ZIP_TIMES = (315_532_800, 4_354_819_199)
"""The years 1980 to 2107."""
_MAX_RANGES = 500_000
"""A file with more parts loses its holes, because their list would take too much memory."""


def content(member: Member) -> Iterator[bytes]:
    """Yields a file's bytes. Raises ``Unreadable`` unless they have the promised size."""
    return _exactly(member.entry.size, member.data, member.path)


def _exactly(rest: int, pieces: Iterable[bytes], path: Parts) -> Iterator[bytes]:
    for piece in pieces:
        if (rest := rest - len(piece)) < 0:
            break
        yield piece
    if rest:
        raise Unreadable(f"{quoted(path)} is damaged: its size is wrong; choose another backup or snapshot")


def as_tar(members: Iterable[Member]) -> Iterator[bytes]:
    """Yields a tar archive with owners, modes, times and holes."""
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
        if member.sparse and (ranges := (yield from _ranges(member.sparse, entry.size))):
            info.size = sum(length for _, length in ranges)
            yield from _sparse_header(info, ranges, entry.size)
            for offset, length in ranges:
                yield from _exactly(length, member.sparse.read(length, offset), member.path)
        else:
            yield info.tobuf(tarfile.GNU_FORMAT, "utf-8")
            yield from content(member) if info.isreg() else ()
        yield bytes(-info.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)


def _ranges(file: Sparse, size: int) -> Generator[bytes, None, list[Range]]:
    """Returns a file's data and its end, or nothing if tar can't take that. Yields empty pieces meanwhile."""
    ranges, end = list[Range](), 0
    for offset, length in file.ranges:
        yield b""
        if not length:
            continue
        is_aligned = not (offset | end) % tarfile.BLOCKSIZE
        if not (is_aligned and end <= offset < offset + length <= size and len(ranges) < _MAX_RANGES):
            return []
        start, end = ranges.pop()[0] if ranges and offset == end else offset, offset + length
        ranges.append((start, end - start))
    return [*ranges, (size, 0)]


def _sparse_header(info: tarfile.TarInfo, ranges: list[Range], size: int) -> Iterator[bytes]:
    """tarfile can't write this header. See "Old GNU Format" in the appendix of GNU tar's manual."""

    def number(value: int) -> bytes:
        return b"%011o\0" % value if value < 8**11 else b"\x80" + value.to_bytes(11)

    def table(start: int, count: int) -> bytes:
        rows = b"".join(number(value) for each in ranges[start : start + count] for value in each)
        return rows.ljust(24 * count, b"\0") + bytes([start + count < len(ranges)])

    info.type = tarfile.GNUTYPE_SPARSE
    blocks = bytearray(info.tobuf(tarfile.GNU_FORMAT, "utf-8"))
    header = memoryview(blocks)[-tarfile.BLOCKSIZE :]  # a long name comes before it
    header[386:495], header[148:156] = table(0, 4) + number(size), b" " * 8
    header[148:155] = b"%06o\0" % sum(header)
    yield bytes(blocks)
    yield from (table(start, 21).ljust(tarfile.BLOCKSIZE, b"\0") for start in range(4, len(ranges), 21))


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
            if 0 <= entry.mtime < 1 << 31:  # without Info-ZIP's extended timestamp, the time counts as local
                info.extra = struct.pack("<HHBi", 0x5455, 5, 1, entry.mtime)
            type = stat.S_IFDIR if entry.is_folder else stat.S_IFLNK if link else stat.S_IFREG
            info.external_attr = (type | entry.mode & 0o777) << 16
            if type == stat.S_IFREG:
                info.compress_type, info.file_size = zipfile.ZIP_DEFLATED, entry.size
                info.compress_level = 1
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
