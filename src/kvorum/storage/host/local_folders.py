"""Tells apart the folders that several nodes have under one path."""

from __future__ import annotations

import os
from pathlib import Path

from kvorum.storage.host import mount_table

_OF_ONE_NODE = frozenset({"btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "xfs", "zfs"})
"""The file systems that only one kernel can mount."""


def local_identity(folder: Path) -> str:
    """Returns a value that differs between folders on nodes' own file systems, or "" for any other folder.

    So two nodes with different values can't see the same files. This call blocks, and raises ``OSError``.
    """
    real = folder.resolve()
    holders = [mount for mount in mount_table.read() if real.is_relative_to(mount.path)]
    holder = max(reversed(holders), key=lambda mount: len(mount.path), default=None)  # the last one covers
    if holder is None or holder.type not in _OF_ONE_NODE:
        return ""
    return f"{os.statvfs(real).f_fsid:x}:{real.stat().st_ino:x}"
