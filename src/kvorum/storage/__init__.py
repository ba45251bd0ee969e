"""Storages and their volumes: storage.cfg, the kinds of storage, and disk images.

The exported names are imported on first use, because the HA manager needs only a few of them.
"""

from typing import TYPE_CHECKING

from kvorum.core.first_use import lazy_getattr

if TYPE_CHECKING:
    from kvorum.storage.config import StorageConfig
    from kvorum.storage.entry import StorageEntry
    from kvorum.storage.errors import NoSpace, NotADiskImage, StorageError
    from kvorum.storage.images.operations import convert
    from kvorum.storage.images.protocol import has_file
    from kvorum.storage.imports.ova import read as read_appliance
    from kvorum.storage.imports.ovf import settings as machine_settings
    from kvorum.storage.kind import StorageKind
    from kvorum.storage.kinds.zfspool.zfs import pools as zfs_pools
    from kvorum.storage.model import Source, Volume
    from kvorum.storage.opened import OpenVolume
    from kvorum.storage.statistics import StorageRecord, read_records
    from kvorum.storage.storages import Storages

__all__ = [
    "NoSpace",
    "NotADiskImage",
    "OpenVolume",
    "Source",
    "StorageConfig",
    "StorageEntry",
    "StorageError",
    "StorageKind",
    "StorageRecord",
    "Storages",
    "Volume",
    "convert",
    "has_file",
    "machine_settings",
    "read_appliance",
    "read_records",
    "zfs_pools",
]

__getattr__ = lazy_getattr(
    __name__,
    {
        "config": "StorageConfig",
        "entry": "StorageEntry",
        "errors": "NoSpace NotADiskImage StorageError",
        "images.operations": "convert",
        "kind": "StorageKind",
        "model": "Source Volume",
        "imports.ova": "read_appliance=read",
        "imports.ovf": "machine_settings=settings",
        "images.protocol": "has_file",
        "opened": "OpenVolume",
        "statistics": "StorageRecord read_records",
        "storages": "Storages",
        "kinds.zfspool.zfs": "zfs_pools=pools",
    },
)
