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
            if not image.has_refcounts_beyond_end():
                return False
            # The end is read last, because a guest may be running.
            return max(image.data_offsets(l1), default=0) >= image.end()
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
        return struct.unpack(f">{length // 8}Q", self._read(offset, length))

    def has_refcounts_beyond_end(self) -> bool:
        """May also count the file's last few clusters, if a refcount has less than a byte."""
        cluster = 1 << self._bits
        blocks = self.table(self._refcounts_offset, self._refcounts_clusters * cluster)
        number, first = divmod(-(-self.end() // cluster), 8 * cluster >> self._refcount_order)
        own, *later = blocks[number:] or (0,)
        counts = self._read(own & ~(cluster - 1), cluster) if own else b""
        return any(later) or any(counts[(first << self._refcount_order) // 8 :])

    def data_offsets(self, l1: list[int]) -> Iterator[int]:
        """Yields the offset of each cluster with data of the guest's present state."""
        compressed_offset = (1 << (62 - (self._bits - 8))) - 1
        for offset in filter(None, l1):
            l2 = self.table(offset, 1 << self._bits)
            for place in range(0, len(l2), 1 + self._is_extended):
                if (entry := l2[place]) & _COMPRESSED:
                    yield entry & compressed_offset
                elif l2[place + 1] & _HAS_SUBCLUSTERS if self._is_extended else not entry & _ZERO:
                    yield entry & _OFFSET
