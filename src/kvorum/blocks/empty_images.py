"""Makes and reads qcow2 images without data, which carry a dirty bitmap or a write-intent log. Does no I/O.

The format is from QEMU's docs/interop/qcow2.rst. An image has a header, a refcount table, one refcount block,
the L1 table, and then the caller's own clusters.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from kvorum.blocks.block_set import BLOCK_BYTES, BlockSet

EXTERNAL_DATA = 1 << 2
"""The incompatible feature of an image whose data goes to another block node."""
_HEADER = struct.Struct(">4sIQIIQIIQQIIQQQQII")
_BYTE_REFCOUNTS = 3
_BITMAPS, _HAS_BITMAPS = 0x23852875, 1
_EXTENSION = struct.Struct(">IIIIQQ")
_ENTRY = struct.Struct(">QIIBBHI")
_IN_USE, _DIRTY_TRACKING = 1, 1
_CLUSTER_BYTES = 64 << 10
_OFFSET = 0x00FF_FFFF_FFFF_FE00


class Layout(NamedTuple):
    """Where the parts of an image are."""

    size_bytes: int
    cluster_bytes: int = _CLUSTER_BYTES

    @property
    def l1_entries(self) -> int:
        """The length of the L1 table. An entry has 8 bytes."""
        return -(-self.size_bytes // (self.cluster_bytes**2 // 8))

    @property
    def l1_offset(self) -> int:
        """Where the L1 table begins."""
        return 3 * self.cluster_bytes

    @property
    def own_offset(self) -> int:
        """Where the caller's clusters begin."""
        return self.l1_offset + self.rounded(8 * self.l1_entries)

    def rounded(self, size_bytes: int) -> int:
        """Returns the size of the clusters that so many bytes need."""
        return -(-size_bytes // self.cluster_bytes) * self.cluster_bytes

    def image(self, own: bytes = b"", features: int = 0, bitmaps: bytes = b"") -> bytes:
        """Returns the image. ``bitmaps`` is the header's extension for them."""
        cluster, own = self.cluster_bytes, own.ljust(self.rounded(len(own)), b"\0")
        header = _HEADER.pack(
            b"QFI\xfb", 3, 0, 0, cluster.bit_length() - 1, self.size_bytes, 0, self.l1_entries,
            self.l1_offset, cluster, 1, 0, 0, features, 0, _HAS_BITMAPS if bitmaps else 0, _BYTE_REFCOUNTS,
            _HEADER.size,
        )  # fmt: skip
        used = (self.own_offset + len(own)) // cluster
        assert used < cluster, "one refcount block covers the image"
        parts = (header + bitmaps, struct.pack(">Q", 2 * cluster), b"\1" * used)
        return b"".join(part.ljust(cluster, b"\0") for part in parts).ljust(self.own_offset, b"\0") + own


def size_in(image: bytes) -> int:
    """Returns the size of an image's disk. Raises ``ValueError``."""
    if len(image) < _HEADER.size or not image.startswith(b"QFI\xfb"):
        raise ValueError("it is no qcow2 image")
    return int(_HEADER.unpack_from(image)[5])


def with_bitmap(name: str, blocks: BlockSet, size_bytes: int = 0) -> bytes:
    """Returns an image with one bitmap. Without a size, the disk ends after the last block."""
    layout = Layout(size_bytes or max(1, blocks.bits.bit_length()) * BLOCK_BYTES)
    bits = (blocks & BlockSet.of([(0, layout.size_bytes)])).bitmap()
    length = layout.rounded(-(-layout.size_bytes // (8 * BLOCK_BYTES)))
    directory, table, data = (layout.own_offset + number * _CLUSTER_BYTES for number in range(3))
    offsets = [data + at if at < len(bits) else 0 for at in range(0, length, _CLUSTER_BYTES)]
    entry = _ENTRY.pack(table, len(offsets), 0, _DIRTY_TRACKING, BLOCK_BYTES.bit_length() - 1, len(name), 0)
    entry += name.encode() + bytes(-len(name) % 8)
    clusters = (entry, struct.pack(f">{len(offsets)}Q", *offsets))
    own = b"".join(each.ljust(_CLUSTER_BYTES, b"\0") for each in clusters) + bits
    return layout.image(own, bitmaps=_EXTENSION.pack(_BITMAPS, 24, 1, 0, len(entry), directory))


def bitmap_in(image: bytes, size_bytes: int) -> BlockSet:
    """Returns the only bitmap of an image that QEMU has closed. Raises ``ValueError``."""
    try:
        at = _HEADER.unpack_from(image)[-1]
        while (extension := _EXTENSION.unpack_from(image, at))[0] not in (0, _BITMAPS):
            at += 8 + extension[1] + -extension[1] % 8
        table, count, flags, *_ = _ENTRY.unpack_from(image, extension[-1])
        if (
            not extension[0]
            or flags & _IN_USE
            or count != -(-size_bytes // (8 * BLOCK_BYTES * _CLUSTER_BYTES))
        ):
            raise ValueError("QEMU has not saved the bitmap")
        parts = list[bytes]()
        for entry in struct.unpack_from(f">{count}Q", image, table):
            same = (b"\xff" if entry & 1 else b"\0") * _CLUSTER_BYTES
            parts += (
                struct.unpack_from(f"{len(same)}s", image, entry & _OFFSET) if entry & _OFFSET else [same]
            )
    except (struct.error, OverflowError):
        raise ValueError("QEMU has saved only a part of the bitmap") from None
    return BlockSet.from_bitmap(b"".join(parts)) & BlockSet.of([(0, size_bytes)])
