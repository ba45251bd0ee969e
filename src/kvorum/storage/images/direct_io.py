"""Decides whether QEMU can use a file without the host's page cache (O_DIRECT).

When an image is copied with O_DIRECT, the data goes straight to disk, so nothing is left to flush at the end.
The host also saves the work of copying the data into its cache first.
"""

from __future__ import annotations

import os
from pathlib import Path

from kvorum.storage.host import mount_table, subvolumes

_BLOCK_BYTES = 4096


def supports_direct_io(path: Path, format: str) -> bool:
    """Returns whether QEMU can use a file with O_DIRECT (``False`` for a missing file). This call blocks."""
    try:
        # Some file systems allow direct I/O only in whole blocks. There, QEMU refuses a raw file that ends
        # with a partial block.
        if format == "raw" and path.is_file() and path.stat().st_size % _BLOCK_BYTES:
            return False
        os.close(os.open(path, os.O_RDONLY | os.O_DIRECT | os.O_CLOEXEC))
    except OSError:
        return False
    return True


def supports_guest_direct_io(path: Path, format: str) -> bool:
    """Returns whether QEMU can use a file with O_DIRECT as a guest's drive. This call blocks.

    The result is ``False`` for a file on btrfs with checksums, because its data could become unreadable. With
    O_DIRECT, a guest can change a buffer while the host is writing the buffer to disk. The stored checksum
    then does not match the data, and btrfs refuses to read that data. The same holds for a file on ZFS,
    which fails such a write with EIO (zfs(4), ``zfs_vdev_direct_write_verify``). Zvols are not affected.
    """
    return supports_direct_io(path, format) and not subvolumes.keeps_checksums(path) and not _is_on_zfs(path)


def _is_on_zfs(path: Path) -> bool:
    mounted = mount_table.of_file(path)
    return mounted is not None and mounted.type == "zfs"
