"""Reads the sparse files of VMware's disks in the file's order, and says where each piece belongs.

A snapshot's grains lie in the order of writing. Reading them in the disk's order would take a request to the
host for each. So the grain tables are read first, and turned into an index from the file to the disk.

vmfsSparse and Workstation's format are in VMware's "Virtual Disk Format 5.0". seSparse has no public
specification; its layout is that which QEMU reads. Positions are in sectors unless their names say bytes.
"""

from __future__ import annotations

import struct
import zlib
from array import array
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from kvorum.storage.errors import NotADiskImage
from kvorum.storage.imports.vmware.vmdk import SECTOR, Extent

Read = Callable[[int, int, int], bytes]
"""Returns the bytes at an offset, with a length. The third argument is up to where further reads follow."""
MAX_RUNS = 4 << 20
"""How many runs of grains the index holds, at 16 bytes each. For further ones, the tables are read again.

Each such reading costs at most 0.2 % of the disk's size for seSparse, and 0.8 % for vmfsSparse.
"""
_SECTION = 1 << 15
"""The index divides the file into sections of this size. Each takes one request."""
_PIECE = 2048
_MAX_TABLES = 4 << 20
_ZERO = -1
_AT_END, _ZEROED_GRAINS, _COMPRESSED, _MARKERS = (1 << 64) - 1, 4, 1 << 16, 1 << 17


class Piece(NamedTuple):
    """A range of bytes in the extent. ``data`` is ``None`` for zeroes."""

    offset: int
    length: int
    data: bytes | None


@dataclass(frozen=True, slots=True)
class _Layout:
    directory: int
    entries: int
    """The number of entries in a grain table."""
    grain: int
    code: str = "I"
    """The type of an entry, for ``struct``."""
    table_at: Callable[[int], int] = int
    """Returns the position that an entry of the directory names. Raises ``ValueError``."""
    grain_at: Callable[[int], int] = lambda entry: _ZERO if entry == 1 else entry
    """Returns the position that an entry of a table names, or ``_ZERO``. Raises ``ValueError``."""
    is_compressed: bool = False


def _vmfs_sparse(read: Callable[[int], bytes], extent: Extent) -> _Layout:
    sectors, grain, directory, tables = struct.unpack_from("<4I", read(0), 12)
    if min(sectors, tables * 4096 * grain) < extent.sectors:
        raise ValueError("it is smaller than its descriptor says")
    return _Layout(directory, 4096, grain)


def _se_sparse(read: Callable[[int], bytes], extent: Extent) -> _Layout:
    fields = struct.unpack_from("<26Q", read(0))
    if fields[1] != 0x200000001 or fields[3:10] != (8, 64, 0, 0, 0, 0, 0):
        raise ValueError("its version of seSparse is unknown")
    if min(fields[2], fields[17] * 64 * 4096 * 8) < extent.sectors:
        raise ValueError("it is smaller than its descriptor says")
    magic, _, _, has_journal = struct.unpack_from("<4Q", read(fields[10]))
    if magic != 0xCAFECAFE or has_journal:
        raise ValueError("VMware has not closed it")

    def table_at(entry: int) -> int:
        if entry >> 32 != 1 << 28:
            raise ValueError("its directory has an unknown entry")
        return int(fields[18]) + (entry & 0xFFFFFFFF) * 64

    def grain_at(entry: int) -> int:
        if entry >> 60 == 3:
            return int(fields[24]) + 8 * ((entry >> 48 & 0xFFF) | (entry & 0xFFFFFFFFFFFF) << 12)
        if entry >> 60 not in (1, 2):  # unmapped, or zeroed
            raise ValueError("a grain table has an unknown entry")
        return _ZERO

    return _Layout(fields[16], 4096, 8, "Q", table_at, grain_at)


def _hosted_sparse(read: Callable[[int], bytes], extent: Extent) -> _Layout:
    header = struct.Struct("<4sIIQQ16xI8xQ")
    if (fields := header.unpack_from(read(0)))[-1] == _AT_END:
        fields = header.unpack_from(read(extent.file_bytes // SECTOR - 2))
    magic, version, flags, _, grain, entries, directory = fields
    if magic != b"KDMV" or version > 3 or entries > 512 or (flags & _COMPRESSED and not flags & _MARKERS):
        raise ValueError("its header is unknown")
    zero = 1 if flags & _ZEROED_GRAINS else 0
    return _Layout(
        directory, entries, grain, grain_at=lambda entry: _ZERO if entry == zero else entry,
        is_compressed=bool(flags & _COMPRESSED),
    )  # fmt: skip


_LAYOUTS = {"VMFSSPARSE": _vmfs_sparse, "SESPARSE": _se_sparse, "SPARSE": _hosted_sparse}


class _Index:
    """The runs of grains in the sections from ``first`` to before ``end``. It lowers ``end`` when full."""

    def __init__(self, first: int, end: int) -> None:
        self.first, self.end = first, end
        self._sections: dict[int, array[int]] = {}
        self._count = 0

    def add(self, in_file: int, in_disk: int, count: int) -> None:
        while count:
            section, start = divmod(in_file, _SECTION)
            length = min(count, _SECTION - start)
            if self.first <= section < self.end:
                runs = self._sections.get(section) or self._sections.setdefault(section, array("Q"))
                runs.extend((in_file << 16 | length, in_disk))
                self._count += 1
                if len(runs) > 4 * _SECTION:
                    raise ValueError("its grains overlap")
                while self._count > MAX_RUNS and len(self._sections) > 1:
                    self.end = max(self._sections)
                    self._count -= len(self._sections.pop(self.end)) // 2
            in_file, in_disk, count = in_file + length, in_disk + length, count - length

    def runs(self, section: int) -> list[tuple[int, int, int]]:
        """Returns each run's position in the file and in the disk, and its length, in the file's order."""
        runs = self._sections.get(section, array("Q"))
        return sorted((a >> 16, b, a & 0xFFFF) for a, b in zip(runs[::2], runs[1::2], strict=True))


class SparseFile:
    """A sparse extent. ``read`` is its only I/O."""

    def __init__(self, extent: Extent, read: Read) -> None:
        self._extent, self._read_bytes = extent, read
        self._sectors = -(-extent.file_bytes // SECTOR)
        self._index = _Index(0, 0)
        self._layout: _Layout | None = None

    def pieces(self, part: range) -> Iterator[Piece]:
        """Yields the data in a range of the file's bytes. The range at 0 also has all that was zeroed.

        The range must consist of whole sectors. Raises ``NotADiskImage``, and what ``read`` raises.
        """
        try:
            yield from self._pieces(part.start // SECTOR, part.stop // SECTOR)
        except (ValueError, zlib.error) as error:
            raise NotADiskImage(
                f"'{self._extent.path}' can't be read, because {error}; start and stop the VM in VMware, or "
                "delete its snapshots there"
            ) from None

    def check_header(self) -> None:
        """Raise ``NotADiskImage`` if the file's header rules it out."""
        next(self.pieces(range(0)), None)

    def _pieces(self, start: int, stop: int) -> Iterator[Piece]:
        if (layout := self._layout) is None:
            layout = self._layout = _LAYOUTS[self._extent.type](
                lambda at: self._read(at, SECTOR), self._extent
            )
        if not 0 < layout.grain <= _PIECE or not layout.entries:
            raise ValueError("its header is unknown")
        for section in range(start // _SECTION, -(-stop // _SECTION)):
            if (is_first := start == section == 0) or not self._index.first <= section < self._index.end:
                self._index = index = _Index(section, self._sectors // _SECTION + 1)
                for in_file, in_disk, count in self._runs(layout):
                    if in_file != _ZERO:
                        index.add(in_file, in_disk, count)
                    elif is_first:
                        yield Piece(in_disk * SECTOR, count * SECTOR, None)
            runs = [run for run in self._index.runs(section) if start < run[0] + run[2] and run[0] < stop]
            if runs and layout.is_compressed:
                yield from self._inflated(layout, runs)
            elif runs:
                yield from self._plain(runs, start, min(stop, max(at + count for at, _, count in runs)))

    def _plain(self, runs: Sequence[tuple[int, int, int]], start: int, stop: int) -> Iterator[Piece]:
        for in_file, in_disk, count in runs:
            end = min(stop, in_file + count)
            for at in range(max(start, in_file), end, _PIECE):
                data = self._read(at, min(_PIECE, end - at) * SECTOR, stop)
                yield Piece((in_disk + at - in_file) * SECTOR, len(data), data)

    def _inflated(self, layout: _Layout, runs: Sequence[tuple[int, int, int]]) -> Iterator[Piece]:
        for in_file, in_disk, _ in runs:
            first = self._read(in_file, SECTOR, runs[-1][0])
            (size,) = struct.unpack_from("<I", first, 8)
            if size > 2 * layout.grain * SECTOR + SECTOR:
                raise ValueError("a compressed grain is too large")
            rest = self._read(in_file + 1, size + 12 - SECTOR, runs[-1][0]) if size + 12 > SECTOR else b""
            length = min(layout.grain, self._extent.sectors - in_disk) * SECTOR
            data = zlib.decompressobj().decompress((first + rest)[12 : 12 + size], length)
            if len(data) < length:
                raise ValueError("a compressed grain is too short")
            yield Piece(in_disk * SECTOR, length, data)

    def _runs(self, layout: _Layout) -> Iterator[tuple[int, int, int]]:
        """Yields the grains that follow each other in both the file and the disk, like ``_Index.runs``.

        A compressed grain is a run of one sector.
        """
        grain, grain_at = layout.grain, layout.grain_at
        for in_disk, entries in self._tables(layout):
            runs: list[list[int]] = []
            next_in_file = next_in_disk = -2
            for place, entry in zip(range(in_disk, self._extent.sectors, grain), entries, strict=False):
                if entry:
                    at = grain_at(entry)
                    if at == next_in_file and place == next_in_disk and not layout.is_compressed:
                        runs[-1][2] += grain
                    else:
                        runs.append([at, place, grain])
                    next_in_file, next_in_disk = at if at == _ZERO else at + grain, place + grain
            for at, place, count in runs:
                count = (
                    1 if layout.is_compressed and at != _ZERO else min(count, self._extent.sectors - place)
                )
                if at != _ZERO and at + count > self._sectors:
                    raise ValueError("it is incomplete")
                yield at, place, count

    def _tables(self, layout: _Layout) -> Iterator[tuple[int, Sequence[int]]]:
        """Yields each grain table with its position in the disk. Adjacent tables take one request."""
        table, span = struct.Struct(f"<{layout.entries}{layout.code}"), layout.entries * layout.grain
        if (count := -(-self._extent.sectors // span)) > _MAX_TABLES:
            raise ValueError("its directory is too large")
        entry, step = struct.Struct(f"<{layout.code}"), -(-table.size // SECTOR)
        directory = entry.iter_unpack(self._read(layout.directory, count * entry.size))
        tables = sorted(layout.table_at(at) * count + number for number, (at,) in enumerate(directory) if at)
        if len(tables) > self._sectors // step:  # or else a small file could take hours
            raise ValueError("it is incomplete")
        last = -1
        for place, both in enumerate(tables):
            if place > last:
                last = place
                while last + 1 < len(tables) and tables[last + 1] // count == tables[last] // count + step:
                    last += 1
            data = self._read(both // count, table.size, tables[last] // count + step)
            yield both % count * span, table.unpack(data)

    def _read(self, at: int, length_bytes: int, until: int = 0) -> bytes:
        end_bytes = at * SECTOR + length_bytes
        if at < 0 or end_bytes > self._extent.file_bytes:
            raise ValueError("it is incomplete")
        until_bytes = min(max(end_bytes, until * SECTOR), self._extent.file_bytes)
        return self._read_bytes(at * SECTOR, length_bytes, until_bytes)
