"""Makes and reads qcow2 images without data, which carry a dirty bitmap. Does no I/O.

The format is from QEMU's docs/interop/qcow2.rst. An image has a header, a refcount table, one refcount block,
the L1 table, and then the bitmap's clusters.
"""

from __future__ import annotations

import struct

from kvorum.storage.blocks.block_set import BLOCK_BYTES, BlockSet

_HEADER = struct.Struct(">4sIQIIQIIQQIIQQQQII")
_BYTE_REFCOUNTS = 3
_BITMAPS, _HAS_BITMAPS = 0x23852875, 1
_EXTENSION = struct.Struct(">IIIIQQ")
_ENTRY = struct.Struct(">QIIBBHI")
_IN_USE, _DIRTY_TRACKING = 1, 1
_CLUSTER_BYTES = 64 << 10
_L1_OFFSET = 3 * _CLUSTER_BYTES
_OFFSET = 0x00FF_FFFF_FFFF_FE00


def image(size_bytes: int, bitmap: bytes = b"", extension: bytes = b"") -> bytes:
    """Returns an image. ``bitmap`` has the clusters of its bitmap, which the header's ``extension`` names."""
    cluster, bitmap = _CLUSTER_BYTES, bitmap.ljust(_rounded(len(bitmap)), b"\0")
    header = _HEADER.pack(
        b"QFI\xfb", 3, 0, 0, cluster.bit_length() - 1, size_bytes, 0, _l1_entries(size_bytes), _L1_OFFSET,
        cluster, 1, 0, 0, 0, 0, _HAS_BITMAPS if extension else 0, _BYTE_REFCOUNTS, _HEADER.size,
    )  # fmt: skip
    used = (_bitmap_offset(size_bytes) + len(bitmap)) // cluster
    assert used < cluster, "one refcount block covers the image"
    parts = (header + extension, struct.pack(">Q", 2 * cluster), b"\1" * used)
    tables = b"".join(part.ljust(cluster, b"\0") for part in parts)
    return tables.ljust(_bitmap_offset(size_bytes), b"\0") + bitmap


def _l1_entries(size_bytes: int) -> int:
    return -(-size_bytes // (_CLUSTER_BYTES**2 // 8))


def _bitmap_offset(size_bytes: int) -> int:
    return _L1_OFFSET + _rounded(8 * _l1_entries(size_bytes))


def _rounded(size_bytes: int) -> int:
    return -(-size_bytes // _CLUSTER_BYTES) * _CLUSTER_BYTES


def with_bitmap(name: str, blocks: BlockSet, size_bytes: int = 0) -> bytes:
    """Returns an image with one bitmap. Without a size, the disk ends after the last block."""
    size_bytes = size_bytes or max(1, blocks.bits.bit_length()) * BLOCK_BYTES
    bits = (blocks & BlockSet.of([(0, size_bytes)])).bitmap()
    length = _rounded(-(-size_bytes // (8 * BLOCK_BYTES)))
    directory, table, data = (_bitmap_offset(size_bytes) + number * _CLUSTER_BYTES for number in range(3))
    offsets = [data + at if at < len(bits) else 0 for at in range(0, length, _CLUSTER_BYTES)]
    entry = _ENTRY.pack(table, len(offsets), 0, _DIRTY_TRACKING, BLOCK_BYTES.bit_length() - 1, len(name), 0)
    entry += name.encode() + bytes(-len(name) % 8)
    clusters = (entry, struct.pack(f">{len(offsets)}Q", *offsets))
    own = b"".join(each.ljust(_CLUSTER_BYTES, b"\0") for each in clusters) + bits
    return image(size_bytes, own, _EXTENSION.pack(_BITMAPS, 24, 1, 0, len(entry), directory))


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
