"""Defines a set of a disk's blocks, such as those that have changed. Does no I/O."""

from __future__ import annotations

import base64
import re
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

BLOCK_BYTES = 64 << 10
_MAX_BITMAP_BYTES = 128 << 20
"""Enough for a disk of 64 TiB."""


@dataclass(frozen=True, slots=True, repr=False)
class BlockSet:
    """Blocks of ``BLOCK_BYTES``. Bit n stands for block n, so a terabyte takes 2 MiB."""

    bits: int = 0

    @classmethod
    def of(cls, ranges: Iterable[tuple[int, int]]) -> BlockSet:
        """Returns the blocks that some ranges touch. A range is an offset and a length, in bytes."""
        bitmap = bytearray()
        for offset, length in ranges:
            if length > 0:
                first, end = offset // BLOCK_BYTES, -(-(offset + length) // BLOCK_BYTES)
                low, high = first // 8, -(-end // 8)
                bitmap.extend(bytes(max(0, high - len(bitmap))))
                part = int.from_bytes(bitmap[low:high], "little") | ((1 << (end - first)) - 1) << first % 8
                bitmap[low:high] = part.to_bytes(high - low, "little")
        return cls.from_bitmap(bytes(bitmap))

    @classmethod
    def from_bitmap(cls, bitmap: bytes) -> BlockSet:
        """The opposite of ``bitmap``."""
        return cls(int.from_bytes(bitmap, "little"))

    @classmethod
    def unpack(cls, text: str) -> BlockSet:
        """The opposite of ``pack``. Raises ``ValueError``."""
        unpacker = zlib.decompressobj()
        try:
            bitmap = unpacker.decompress(base64.b64decode(text, validate=True), _MAX_BITMAP_BYTES)
        except zlib.error as error:
            raise ValueError(f"a list of blocks is damaged: {error}") from None
        if text and not unpacker.eof:
            raise ValueError("a list of blocks is incomplete, or too long")
        return cls.from_bitmap(bitmap)

    def bitmap(self) -> bytes:
        """Returns the bits in qcow2's order, up to the last one that is set."""
        return self.bits.to_bytes(-(-self.bits.bit_length() // 8), "little")

    def pack(self) -> str:
        """Returns a compressed text, which is empty for no blocks. This format is stored."""
        return base64.b64encode(zlib.compress(self.bitmap(), 1)).decode() if self else ""

    def ranges(self, size_bytes: int | None = None) -> Iterator[tuple[int, int]]:
        """Yields the offset and length of each run of blocks, in order, within a disk of ``size_bytes``."""
        for stretch in re.finditer(rb"[^\0]+", self.bitmap()):
            digits = f"{int.from_bytes(stretch[0], 'little'):b}"[::-1]
            for run in re.finditer("1+", digits):
                start, end = ((8 * stretch.start() + at) * BLOCK_BYTES for at in run.span())
                if size_bytes is not None and (end := min(end, size_bytes)) <= start:
                    return
                yield start, end - start

    @property
    def size_bytes(self) -> int:
        """The size of all blocks together."""
        return self.bits.bit_count() * BLOCK_BYTES

    def __contains__(self, offset: int) -> bool:
        return bool(self.bits >> (offset // BLOCK_BYTES) & 1)

    def __bool__(self) -> bool:
        return self.bits != 0

    def __or__(self, other: BlockSet) -> BlockSet:
        return BlockSet(self.bits | other.bits)

    def __and__(self, other: BlockSet) -> BlockSet:
        return BlockSet(self.bits & other.bits)

    def __sub__(self, other: BlockSet) -> BlockSet:
        return BlockSet(self.bits & ~other.bits)

    def __repr__(self) -> str:
        return f"BlockSet.of({list(self.ranges())})"
