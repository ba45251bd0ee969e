"""Reads the names in an ISO image's primary volume descriptor (ECMA-119, 8.4). They are foreign text."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from kvorum.storage.images.delegations import open_to_read

_OFFSET, _SECTOR_BYTES, _PRIMARY = 0x8000, 2048, b"\x01CD001"


@dataclass(frozen=True, slots=True)
class Header:
    """What an image says about itself. The texts are printable ASCII, and empty for any other file."""

    label: str = ""
    system: str = ""
    publisher: str = ""
    application: str = ""
    size_bytes: int = 0


def parse(sector: bytes) -> Header:
    """Returns the header in a volume descriptor."""
    if not sector.startswith(_PRIMARY):
        return Header()

    def text(start: int, length: int) -> str:
        field = sector[start : start + length].partition(b"\0")[0]
        return "".join(chr(byte) if 32 <= byte < 127 else "?" for byte in field).strip()

    blocks, block_bytes = int.from_bytes(sector[80:84], "little"), int.from_bytes(sector[128:130], "little")
    return Header(text(40, 32), text(8, 32), text(318, 128), text(574, 128), blocks * block_bytes)


def read_all(paths: Sequence[Path]) -> list[Header]:
    """Returns a header for each file. An unreadable file gets an empty one. Blocks."""
    return [*map(_read, paths)]


def _read(path: Path) -> Header:
    try:
        if not path.is_file():  # a pipe would block for ever
            return Header()
        with open_to_read(path) as file:
            file.seek(_OFFSET)
            return parse(file.read(_SECTOR_BYTES))
    except OSError:
        return Header()
