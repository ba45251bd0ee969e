"""Reads the size and the backing file from a qcow2 header. Running qemu-img each time would be too slow.

According to QEMU's docs/interop/qcow2.txt, the header has the magic number at byte 0 and the virtual size at
byte 24. The offset of the backing file's name is at byte 8, and the name's length is at byte 16.
"""

from __future__ import annotations

from pathlib import Path

from kvorum.storage.images.delegations import open_to_read

_MAGIC = b"QFI\xfb"
_MAX_NAME_BYTES = 1023


def virtual_size(path: Path) -> int | None:
    """Returns the virtual size of a qcow2 image in bytes, or ``None`` if the file is not qcow2.

    This call blocks. Raises ``OSError`` if the file can't be read.
    """
    with open_to_read(path) as file:
        header = file.read(32)
    return int.from_bytes(header[24:32], "big") if header[:4] == _MAGIC and len(header) == 32 else None


def backing_file(path: Path) -> str:
    """Returns the backing file of an image, or "" if it has none. This call blocks. Raises ``OSError``."""
    with open_to_read(path) as file:
        header = file.read(20)
        if header[:4] != _MAGIC or len(header) < 20:
            return ""
        offset, length = int.from_bytes(header[8:16], "big"), int.from_bytes(header[16:20], "big")
        if not offset or not 0 < length <= _MAX_NAME_BYTES:
            return ""
        file.seek(offset)
        return file.read(length).decode(errors="replace")
