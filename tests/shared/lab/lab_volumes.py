"""Finds the files of volumes on lab nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    pass


def path_of(volume: str) -> str:
    """Returns a volume's path."""
    storage, _, name = volume.partition(":")
    return {
        "local": f"/var/lib/vz/images/{name}",
        "bt": f"/mnt/btrfs/images/{name.removesuffix('.raw')}/disk.raw",
        "zp": f"/tank/{name}/disk.raw",
    }[storage]
