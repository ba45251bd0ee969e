"""Decides whether QEMU can use a file without the host's page cache (O_DIRECT).

With O_DIRECT, a copy is on disk as soon as it is finished. It also takes less work, because the data is not
first copied to the cache and flushed later.
"""

from __future__ import annotations

import os
from pathlib import Path

from kvorum.storage import subvolumes

_BLOCK_BYTES = 4096


def takes_direct_io(path: Path, format: str) -> bool:
    """Returns whether QEMU can use a file with O_DIRECT; ``False`` if it does not exist. Blocks.

    On file systems that only allow whole blocks, QEMU refuses raw data that does not end with a complete
    block.
    """
    try:
        if format == "raw" and path.is_file() and path.stat().st_size % _BLOCK_BYTES:
            return False
        os.close(os.open(path, os.O_RDONLY | os.O_DIRECT | os.O_CLOEXEC))
    except OSError:
        return False
    return True


def guests_take_direct_io(path: Path, format: str) -> bool:
    """Returns whether QEMU can use a file with O_DIRECT as a guest's drive. Blocks.

    The result is ``False`` for a file on btrfs that has checksums. A guest may change a buffer while the host
    writes it. The checksum then does not match, and btrfs refuses to read the data.
    """
    return takes_direct_io(path, format) and not subvolumes.keeps_checksums(path)
