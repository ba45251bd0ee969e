"""Finds out whether a qcow2 image has lost its end. QEMU would read the missing part as zeroes.

``qemu-img check`` finds that too, but reads all tables, which are 128 MiB for each TiB. Here the refcounts
say first whether any cluster beyond the end is allocated. A power cut can leave such clusters, so the tables
then decide whether the guest has data there. It can't leave an entry for them, because QEMU flushes a cluster
before it links it. The format is that of QEMU's docs/interop/qcow2.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from pathlib import Path

from kvorum.storage.images.qcow2 import MAGIC

_HEADER = struct.Struct(">4sI12xI12xIQQI12xQ16xI")
_OFFSET = (1 << 56) - (1 << 9)
_COMPRESSED, _ZERO, _EXTENDED_L2, _HAS_SUBCLUSTERS = 1 << 62, 1, 1 << 4, (1 << 32) - 1
_MAX_TABLE_BYTES = 32 << 20


def is_cut_off(path: Path) -> bool:
    """Returns whether an image's tables or present data lie beyond its end. Blocks. Raises ``OSError``."""
    with path.open("rb") as file:
        image = _Image(file.fileno())
        if not image.is_valid:
            return False  # QEMU refuses it
        try:
            l1 = [entry & _OFFSET for entry in image.table(image.l1_offset, 8 * image.l1_entries)]
            if max(l1, default=0) >= image.end():
                return True
            return image.has_refcounts_beyond_end() and any(map(image.has_data_beyond_end, filter(None, l1)))
        except EOFError:
            return True


class _Image:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        fields = _HEADER.unpack(os.pread(descriptor, _HEADER.size, 0).ljust(_HEADER.size, b"\0"))
        magic, version, self._bits, self.l1_entries, self.l1_offset = fields[:5]
        self._refcounts_offset, self._refcounts_clusters = fields[5:7]
        features, self._refcount_order = fields[7:] if version >= 3 else (0, 4)
        self._is_extended = bool(features & _EXTENDED_L2)
        self.is_valid = (
            magic == MAGIC
            and 9 <= self._bits <= 21
            and self._refcount_order <= 6
            and max(8 * self.l1_entries, self._refcounts_clusters << self._bits) <= _MAX_TABLE_BYTES
        )

    def end(self) -> int:
        return os.lseek(self._descriptor, 0, os.SEEK_END)

    def _read(self, offset: int, length: int) -> bytes:
        """Raises ``EOFError``. The last cluster of a sound image may lack trailing zeroes."""
        if length and offset >= self.end():
            raise EOFError
        return os.pread(self._descriptor, length, offset).ljust(length, b"\0") if length else b""

    def table(self, offset: int, length: int) -> tuple[int, ...]:
        return _entries(self._read(offset, length))

    def has_refcounts_beyond_end(self) -> bool:
        """May also count the file's last few clusters, if a refcount has less than a byte."""
        cluster = 1 << self._bits
        blocks = self.table(self._refcounts_offset, self._refcounts_clusters * cluster)
        number, first = divmod(-(-self.end() // cluster), 8 * cluster >> self._refcount_order)
        own, *later = blocks[number:] or (0,)
        counts = self._read(own & ~(cluster - 1), cluster) if own else b""
        return any(later) or any(counts[(first << self._refcount_order) // 8 :])

    def has_data_beyond_end(self, l2_offset: int) -> bool:
        data = self._read(l2_offset, 1 << self._bits)
        end = self.end()  # only now, because a guest may be running
        without_flags = bytearray(data)
        without_flags[::8] = bytes(len(data) // 8)
        if max(_entries(without_flags)) < end:  # the quick answer for nearly all tables
            return False
        return max(self._data_offsets(_entries(data)), default=0) >= end

    def _data_offsets(self, l2: tuple[int, ...]) -> Iterator[int]:
        for place in range(0, len(l2), 1 + self._is_extended):
            if (entry := l2[place]) & _COMPRESSED:
                yield entry & ((1 << (62 - (self._bits - 8))) - 1)
            elif l2[place + 1] & _HAS_SUBCLUSTERS if self._is_extended else not entry & _ZERO:
                yield entry & _OFFSET


def _entries(table: bytes | bytearray) -> tuple[int, ...]:
    return struct.unpack(f">{len(table) // 8}Q", table)
