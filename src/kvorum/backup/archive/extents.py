"""Encodes and decodes the extents of VMA archives.

The VMA format divides a disk into *clusters*, each with 16 blocks of 4 KiB. An *extent* stores several
clusters. It begins with a 512-byte *head* that lists these clusters. Their non-zero blocks follow.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from kvorum.backup.errors import DamagedArchive

MAGIC = b"VMAE"
HEAD_BYTES = 512
BLOCK_BYTES = 4096
BLOCKS = 16
"""The number of blocks in a cluster."""
CLUSTER_BYTES = BLOCK_BYTES * BLOCKS
MAX_CLUSTERS = 59

_START = struct.Struct(">4sHH16s16s")
_MD5 = slice(24, 40)
_ENTRY = struct.Struct(">HBBI")
_ZERO_CLUSTER = bytes(CLUSTER_BYTES)
_ZERO_BLOCK = bytes(BLOCK_BYTES)
_FULL_MASK = (1 << BLOCKS) - 1


@dataclass(frozen=True, slots=True)
class Run:
    """Consecutive bytes on a device."""

    device: int
    offset: int
    data: memoryview


class ExtentWriter:
    """Collects clusters until they fill an extent."""

    def __init__(self, uuid: bytes) -> None:
        self._uuid = uuid
        self._entries: list[bytes] = []
        self._blocks: list[bytes] = []
        self._block_count = 0
        self.zero_bytes = 0
        """The total size of the zero blocks, which are not stored."""

    def add(self, device: int, index: int, data: bytes | None) -> bytes | None:
        """Add a cluster (64 KiB of a disk) to the extent that this writer is filling.

        Returns the encoded extent if it is now full, else ``None``. ``data`` is ``None`` for a cluster of
        zeros. The last cluster of a disk may be shorter than the others.
        """
        mask = 0
        if data is not None and data != _ZERO_CLUSTER[: len(data)]:
            mask = self._add_blocks(data)
        self.zero_bytes += (BLOCKS - mask.bit_count()) * BLOCK_BYTES
        self._entries.append(_ENTRY.pack(mask, 0, device, index))
        return self.finish() if len(self._entries) == MAX_CLUSTERS else None

    def finish(self) -> bytes | None:
        """Encode and return the current extent, or ``None`` if it is empty. Then start a new extent."""
        if not self._entries:
            return None
        head = bytearray(HEAD_BYTES)
        _START.pack_into(head, 0, MAGIC, 0, self._block_count, self._uuid, bytes(16))
        entries = b"".join(self._entries)
        head[_START.size : _START.size + len(entries)] = entries
        head[_MD5] = hashlib.md5(head, usedforsecurity=False).digest()
        extent = b"".join([bytes(head), *self._blocks])
        self._entries, self._blocks, self._block_count = [], [], 0
        return extent

    def _add_blocks(self, data: bytes) -> int:
        """Add the non-zero blocks of ``data`` to the extent, and return a bit mask of their positions.

        A short last block is padded with zeros.
        """
        if padding := -len(data) % BLOCK_BYTES:
            data += bytes(padding)
        mask = 0
        for number in range(len(data) // BLOCK_BYTES):
            if not data.startswith(_ZERO_BLOCK, number * BLOCK_BYTES):
                mask |= 1 << number
        for first_block, end_block in _bit_runs(mask):
            self._blocks.append(data[first_block * BLOCK_BYTES : end_block * BLOCK_BYTES])
        self._block_count += mask.bit_count()
        return mask


@dataclass(slots=True)
class ExtentHead:
    """The list of clusters in an extent."""

    blocks: int
    entries: Sequence[tuple[int, int, int]] = field(default_factory=tuple)
    """One tuple per disk cluster: (bit mask of non-zero blocks, device number, index on the device)."""

    @classmethod
    def parse(cls, head: bytes | memoryview, uuid: bytes) -> ExtentHead:
        """Parse the first 512 bytes of an extent. Raises ``DamagedArchive``."""
        if len(head) < HEAD_BYTES:
            raise DamagedArchive("is incomplete: it was not written or copied completely")
        magic, _, blocks, extent_uuid, md5 = _START.unpack_from(head)
        unsigned = bytearray(head)
        unsigned[_MD5] = bytes(16)
        if magic != MAGIC or hashlib.md5(unsigned, usedforsecurity=False).digest() != md5:
            raise DamagedArchive("is damaged: a part has a wrong checksum")
        if extent_uuid != uuid:
            raise DamagedArchive("is damaged: it contains a part of another archive")
        raw_entries = _ENTRY.iter_unpack(head[_START.size : _START.size + MAX_CLUSTERS * _ENTRY.size])
        entries = [(mask, device, index) for mask, _, device, index in raw_entries if device]
        if sum(mask.bit_count() for mask, _, _ in entries) != blocks:
            raise DamagedArchive("is damaged: a part lists other blocks than it contains")
        return cls(blocks, entries)

    def runs(self, data: memoryview) -> Iterator[Run]:
        """Yield the extent's non-zero blocks, with adjacent blocks merged into one ``Run``."""
        device, start, end, position = 0, 0, 0, 0
        for mask, number, index in self.entries:
            for first_block, end_block in _bit_runs(mask):
                offset = index * CLUSTER_BYTES + first_block * BLOCK_BYTES
                if (device, end) != (number, offset):
                    if end > start:
                        yield Run(device, start, data[position : position + end - start])
                    position += end - start
                    device, start = number, offset
                end = offset + (end_block - first_block) * BLOCK_BYTES
        if end > start:
            yield Run(device, start, data[position : position + end - start])


def _bit_runs(mask: int) -> Iterator[tuple[int, int]]:
    """Yield (start, end) for each run of set bits. For example, ``0b0110`` gives (1, 3)."""
    if mask == _FULL_MASK:
        yield 0, BLOCKS
        return
    number = 0
    while mask >> number:
        if mask >> number & 1:
            first_block = number
            while mask >> number & 1:
                number += 1
            yield first_block, number
        else:
            number += 1
