"""Reads a qcow2 image's header. Running qemu-img each time would be too slow.

The format is that of QEMU's docs/interop/qcow2.
"""

from __future__ import annotations

import os
import struct
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, NamedTuple

from kvorum.storage.images.delegations import open_to_read

MAGIC = b"QFI\xfb"
_MAX_NAME_BYTES = 1023
_FIELDS, _VERSION_2_BYTES = struct.Struct(">4xIQIIQ4xIQQI12xQ16xII"), 72
_HAS_DATA_FILE, _DATA_FILE_EXTENSION = 1 << 2, b"DATA"
OFFSET = (1 << 56) - (1 << 9)
"""The bits of a table's entry that are an offset in the file."""
_COMPRESSED_OR_ZERO = 1 << 62 | 1
_SECTOR_BYTES = 512


@dataclass(frozen=True, slots=True)
class Header:
    """What an image says about itself."""

    size: int
    backing_file: str
    data_file: str | None
    """The file that has the image's data, or ``None`` if the image has it."""
    first_bytes: bytes
    """The guest's first sector. It is empty unless the image itself has the sector, and uncompressed."""


class Fields(NamedTuple):
    """The numbers in an image's header. Version 2 lacks the last three."""

    version: int
    backing_offset: int
    backing_length: int
    cluster_bits: int
    size: int
    l1_entries: int
    l1_offset: int
    refcounts_offset: int
    refcounts_clusters: int
    incompatible_features: int = 0
    refcount_order: int = 4
    length: int = _VERSION_2_BYTES


def fields(file: BinaryIO) -> Fields | None:
    """Returns an image's numbers, or ``None`` if the file is not qcow2. Blocks. Raises ``OSError``."""
    data = _read(file, 0, _FIELDS.size)
    if len(data) < 32 or not data.startswith(MAGIC):
        return None
    numbers = _FIELDS.unpack(data.ljust(_FIELDS.size, b"\0"))
    return Fields(*(numbers if numbers[0] >= 3 else numbers[:-3]))


def header(file: BinaryIO) -> Header | None:
    """Returns an image's header, or ``None`` if the file is not qcow2. Blocks. Raises ``OSError``."""
    if file.seek(0, os.SEEK_END) < _FIELDS.size or (head := fields(file)) is None:
        return None
    data_file = None
    if head.incompatible_features & _HAS_DATA_FILE:
        extension = _read(file, head.length, 4096).partition(_DATA_FILE_EXTENSION)[2]
        data_file = extension[4:][: int.from_bytes(extension[:4], "big")].decode(errors="replace")
    entry = _entry(file, _entry(file, head.l1_offset)) if head.l1_entries else 0
    is_plain = entry & OFFSET and not entry & _COMPRESSED_OR_ZERO
    first_bytes = _read(file, entry & OFFSET, _SECTOR_BYTES) if is_plain else b""
    return Header(head.size, _backing_file(file, head), data_file, first_bytes)


def virtual_size(path: Path) -> int | None:
    """Returns the virtual size of a qcow2 image in bytes, or ``None`` if the file is not qcow2.

    This call blocks. Raises ``OSError`` if the file can't be read.
    """
    with open_to_read(path) as file:
        return head.size if (head := fields(file)) else None


def backing_file(path: Path) -> str:
    """Returns the backing file of an image, or "" if it has none. This call blocks. Raises ``OSError``."""
    with open_to_read(path) as file:
        return _backing_file(file, head) if (head := fields(file)) else ""


def _backing_file(file: BinaryIO, head: Fields) -> str:
    if not head.backing_offset or not 0 < head.backing_length <= _MAX_NAME_BYTES:
        return ""
    return _read(file, head.backing_offset, head.backing_length).decode(errors="replace")


def _entry(file: BinaryIO, table: int) -> int:
    """Returns the first entry of the table to which an entry leads, or 0 if there is no table."""
    return int.from_bytes(_read(file, table & OFFSET, 8), "big") if table & OFFSET else 0


def _read(file: BinaryIO, offset: int, length: int) -> bytes:
    if offset >= file.seek(0, os.SEEK_END):  # a damaged header can have an offset that ``seek`` refuses
        return b""
    file.seek(offset)
    return file.read(length)
