"""Has a checksum for each piece of a backup, by which any repository tells the new pieces. Does no I/O.

**The file is a stored format.** It has one line for each piece, of the disks in the order of their names:
the first 16 bytes of the piece's SHA-256 in hexadecimal, or zeros if these are unknown or the piece is empty.
Backups of Kvorum 0.5 lack the file.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from kvorum.backup.pieces import piece_count

FILE = "sums"
"""restic reads files in the order of their names, so this one comes after the pieces."""
_BYTES = 16
_UNKNOWN = bytes(_BYTES)


def sum_of(data: bytes) -> bytes:
    """Returns the checksum of a piece."""
    return hashlib.sha256(data).digest()[:_BYTES]


class Sums:
    """The checksums of all pieces of some disks. An unknown one is ``None``."""

    def __init__(self, sizes: Mapping[str, int], packed: bytes = b"") -> None:
        """``packed`` is the result of ``pack``. If it is too short, no checksum is known."""
        self._ranges: dict[str, range] = {}
        count = 0
        for device in sorted(sizes):
            self._ranges[device] = range(count, count := count + piece_count(sizes[device]))
        size = count * _BYTES
        self._packed = bytearray(packed[:size] if len(packed) >= size else size)

    @classmethod
    def parse(cls, sizes: Mapping[str, int], text: bytes | str) -> Sums:
        """Reads the file. If it is invalid, no checksum is known."""
        try:
            return cls(sizes, bytes.fromhex(text if isinstance(text, str) else text.decode()))
        except ValueError:
            return cls(sizes)

    @property
    def are_unknown(self) -> bool:
        """Whether no piece has a checksum."""
        return not any(self._packed)

    @property
    def file_bytes(self) -> int:
        """The size of the file."""
        return len(self._packed) // _BYTES * (2 * _BYTES + 1)

    def get(self, device: str, number: int) -> bytes | None:
        """Returns the checksum of a piece, which need not exist."""
        if number >= len(indexes := self._ranges.get(device, ())):
            return None
        found = self._at(indexes[number])
        return None if found == _UNKNOWN else found

    def _at(self, index: int) -> bytes:
        return bytes(self._packed[index * _BYTES : (index + 1) * _BYTES])

    def put(self, device: str, number: int, checksum: bytes | None) -> None:
        """Set the checksum of a piece."""
        start = self._ranges[device][number] * _BYTES
        self._packed[start : start + _BYTES] = checksum or _UNKNOWN

    def agree(self, other: Sums, device: str, number: int) -> bool:
        """Returns whether a piece is known to be the same in another backup."""
        own = self.get(device, number)
        return own is not None and own == other.get(device, number)

    def pack(self) -> bytes:
        """Returns all checksums as bytes."""
        return bytes(self._packed)

    def render(self) -> bytes:
        """Returns the file."""
        return f"{self._packed.hex(chr(10), _BYTES)}\n".encode() if self._packed else b""
