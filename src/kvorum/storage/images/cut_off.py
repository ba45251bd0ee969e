"""Finds out whether a qcow2 image has lost its end. QEMU would read the missing part as zeroes.

``qemu-img check`` finds that too, but reads all tables, which are 128 MiB for each TiB. Here the refcounts
say first whether any cluster beyond the end is allocated. A power cut can leave such clusters, so the tables
then decide whether the guest has data there. It can't leave an entry for them, because QEMU flushes a cluster
before it links it. With ``cache=unsafe`` it can, but then the guest has really lost data. With lazy refcounts
QEMU does not flush, so an image that it has not closed is not judged.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from pathlib import Path

from kvorum.storage.images.delegations import open_to_read
from kvorum.storage.images.qcow2 import OFFSET, Fields, fields

_DIRTY, _EXTENDED_L2 = 1, 1 << 4
_COMPRESSED, _ZERO, _HAS_SUBCLUSTERS = 1 << 62, 1, (1 << 32) - 1
_MAX_TABLE_BYTES = 32 << 20


def is_cut_off(path: Path) -> bool:
    """Returns whether an image's tables or present data lie beyond its end. Blocks. Raises ``OSError``."""
    with open_to_read(path) as file:
        head = fields(file)
        if head is None or not _is_valid(head) or head.incompatible_features & _DIRTY:
            return False
        image = _Image(file.fileno(), head)
        try:
            l1 = [entry & OFFSET for entry in image.table(head.l1_offset, 8 * head.l1_entries)]
            if max(l1, default=0) >= image.end():
                return True
            return image.has_refcounts_beyond_end() and any(map(image.has_data_beyond_end, filter(None, l1)))
        except EOFError:
            return True


def _is_valid(head: Fields) -> bool:
    """QEMU refuses any other image by itself."""
    return (
        9 <= head.cluster_bits <= 21
        and head.refcount_order <= 6
        and max(8 * head.l1_entries, head.refcounts_clusters << head.cluster_bits) <= _MAX_TABLE_BYTES
    )


class _Image:
    def __init__(self, descriptor: int, head: Fields) -> None:
        self._descriptor, self._head, self._bits = descriptor, head, head.cluster_bits
        self._is_extended = bool(head.incompatible_features & _EXTENDED_L2)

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
        blocks = self.table(self._head.refcounts_offset, self._head.refcounts_clusters * cluster)
        number, first = divmod(-(-self.end() // cluster), 8 * cluster >> self._head.refcount_order)
        own, *later = blocks[number:] or (0,)
        counts = self._read(own & ~(cluster - 1), cluster) if own else b""
        return any(later) or any(counts[(first << self._head.refcount_order) // 8 :])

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
                yield entry & OFFSET


def _entries(table: bytes | bytearray) -> tuple[int, ...]:
    return struct.unpack(f">{len(table) // 8}Q", table)
