"""Encodes and decodes the header of VMA archives.

The header begins with a fixed part of 12288 bytes. The *blob buffer* follows. It stores the name of each
disk, and the name and content of each configuration file. Each of these values is one blob: a length, then
the bytes. The lengths of blobs are little-endian, and all other numbers are big-endian.

Zeros pad the header to a multiple of 512 bytes. The header's size includes this padding, and the blob
buffer's size does not. For example, a real archive has a blob buffer of 453 bytes and a header of 12800.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.backup.errors import BackupError, DamagedArchive

MAGIC = b"VMA\0"
FIXED_BYTES = 12288
"""The size of the header's fixed part, which comes before the blob buffer."""
MAX_CONFIGS = 256
MAX_DEVICES = 255
MAX_BLOB_BYTES = 65535
MAX_BLOBS_BYTES = 32 << 20
"""The size limit of the blob buffer. Even 256 configuration files of 64 KiB each fill only half of it."""

_SECTOR_BYTES = 512
_START = struct.Struct(">4sI16sQ16sIII")
_MD5 = slice(32, 48)
_OFFSETS = struct.Struct(f">{MAX_CONFIGS}I")
_NAMES_OFFSET, _CONTENTS_OFFSET, _DEVICES_OFFSET = 2044, 3068, 4096
_DEVICE = struct.Struct(">IIQ16x")
_LENGTH = struct.Struct("<H")


@dataclass(frozen=True, slots=True)
class Device:
    """A disk in an archive."""

    number: int
    """The number by which extents refer to the device, starting at 1."""
    name: str
    size_bytes: int


@dataclass(frozen=True, slots=True)
class Header:
    """The decoded header of a VMA archive."""

    uuid: bytes
    created: int
    """The time at which the archive was created, in Unix seconds."""
    configs: Mapping[str, bytes]
    devices: tuple[Device, ...]


def render(header: Header) -> bytes:
    """Returns the header's bytes. Raises ``BackupError`` for content that the format does not allow."""
    if len(header.configs) > MAX_CONFIGS or len(header.devices) > MAX_DEVICES:
        raise BackupError(f"a VMA archive has at most {MAX_CONFIGS} files and {MAX_DEVICES} disks")
    blobs = bytearray(1)

    def add(content: bytes, label: str) -> int:
        if len(content) > MAX_BLOB_BYTES:
            raise BackupError(f"{label} has {len(content)} bytes; a VMA archive allows {MAX_BLOB_BYTES}")
        offset = len(blobs)
        blobs.extend(_LENGTH.pack(len(content)) + content)
        return offset

    names, contents = [0] * MAX_CONFIGS, [0] * MAX_CONFIGS
    for index, (name, content) in enumerate(header.configs.items()):
        names[index] = add(_encode_name(name), f"the name '{name[:80]}'")
        contents[index] = add(content, f"'{name}'")
    fixed = bytearray(FIXED_BYTES)
    for device in header.devices:
        offset = _DEVICES_OFFSET + device.number * _DEVICE.size
        _DEVICE.pack_into(
            fixed, offset, add(_encode_name(device.name), "a disk's name"), 0, device.size_bytes
        )
    padding = bytes(-len(blobs) % _SECTOR_BYTES)
    _OFFSETS.pack_into(fixed, _NAMES_OFFSET, *names)
    _OFFSETS.pack_into(fixed, _CONTENTS_OFFSET, *contents)
    size = FIXED_BYTES + len(blobs) + len(padding)
    _START.pack_into(
        fixed, 0, MAGIC, 1, header.uuid, header.created, bytes(16), FIXED_BYTES, len(blobs), size
    )
    data = fixed + blobs + padding
    data[_MD5] = hashlib.md5(data, usedforsecurity=False).digest()
    return bytes(data)


def total_bytes(fixed: bytes) -> int:
    """Returns the total size of a header, given its fixed part. Raises ``DamagedArchive``."""
    if not fixed:
        raise DamagedArchive("is empty: it was not written or copied completely")
    if fixed[: len(MAGIC)] != MAGIC:
        raise DamagedArchive("is not a VMA archive")
    if len(fixed) < FIXED_BYTES:
        raise DamagedArchive("is incomplete: it was not written or copied completely")
    _, version, _, _, _, blobs_offset, blobs_bytes, size = _START.unpack_from(fixed)
    if version != 1:
        raise DamagedArchive(f"is a VMA archive of version {version}; only version 1 is supported")
    if blobs_offset < FIXED_BYTES or not blobs_offset + blobs_bytes <= size <= FIXED_BYTES + MAX_BLOBS_BYTES:
        raise DamagedArchive("is damaged: the sizes in its header contradict each other")
    return int(size)


def parse(data: bytes) -> Header:
    """Parse a whole header. Raises ``DamagedArchive``."""
    if len(data) < total_bytes(data):
        raise DamagedArchive("is incomplete: it was not written or copied completely")
    _, _, uuid, created, md5, blobs_offset, blobs_bytes, _ = _START.unpack_from(data)
    unsigned = bytearray(data)
    unsigned[_MD5] = bytes(16)
    if hashlib.md5(unsigned, usedforsecurity=False).digest() != md5:
        raise DamagedArchive("is damaged: its header has a wrong checksum")
    blobs = data[blobs_offset : blobs_offset + blobs_bytes]
    offsets = zip(
        _OFFSETS.unpack_from(data, _NAMES_OFFSET), _OFFSETS.unpack_from(data, _CONTENTS_OFFSET), strict=True
    )
    configs = {_read_text(blobs, name): _read_blob(blobs, content) for name, content in offsets if name}
    devices = []
    for number in range(1, MAX_DEVICES + 1):
        name, _, size = _DEVICE.unpack_from(data, _DEVICES_OFFSET + number * _DEVICE.size)
        if name:
            devices.append(Device(number, _read_text(blobs, name), size))
    return Header(uuid, created, configs, tuple(devices))


def _encode_name(text: str) -> bytes:
    return text.encode() + b"\0"


def _read_text(blobs: bytes, offset: int) -> str:
    return _read_blob(blobs, offset).removesuffix(b"\0").decode(errors="replace")


def _read_blob(blobs: bytes, offset: int) -> bytes:
    if offset + _LENGTH.size <= len(blobs):
        (length,) = _LENGTH.unpack_from(blobs, offset)
        if offset + _LENGTH.size + length <= len(blobs):
            return blobs[offset + _LENGTH.size : offset + _LENGTH.size + length]
    raise DamagedArchive("is damaged: its header refers to data beyond its end")
