"""Storages and their volumes: storage.cfg, the kinds of storage, and disk images.

The exported names are imported on first use, because the HA manager needs only a few of them.
"""

from typing import TYPE_CHECKING

from kvorum.core.first_use import lazy_getattr

if TYPE_CHECKING:
    from kvorum.storage.bandwidth import UsedStorage, rate_kib_s
    from kvorum.storage.config import StorageConfig
    from kvorum.storage.entry import StorageEntry
    from kvorum.storage.errors import (
        NoSpace,
        NotADiskImage,
        NotAnAppliance,
        NoVolume,
        StorageConfigError,
        StorageError,
        UnreadableImage,
    )
    from kvorum.storage.half_made import IncompleteVolumes
    from kvorum.storage.images.direct_io import supports_guest_direct_io
    from kvorum.storage.images.inspection import check_complete, check_importable, inspect
    from kvorum.storage.images.operations import Progress, convert, make_durable
    from kvorum.storage.images.protocol import has_file, protocol_options
    from kvorum.storage.imports.ova import part
    from kvorum.storage.imports.ova import read as read_appliance
    from kvorum.storage.imports.ovf import Appliance
    from kvorum.storage.imports.ovf import settings as machine_settings
    from kvorum.storage.kind import StorageKind
    from kvorum.storage.kinds.zfspool.zfs import pools as zfs_pools
    from kvorum.storage.model import (
        Capabilities,
        Part,
        SnapshotBy,
        Source,
        StorageStatus,
        Verification,
        Volume,
        snapshot_name,
    )
    from kvorum.storage.opened import OpenVolume
    from kvorum.storage.statistics import StorageRecord, read_records
    from kvorum.storage.storages import Storages, StorageState

__all__ = [
    "Appliance",
    "Capabilities",
    "IncompleteVolumes",
    "NoSpace",
    "NoVolume",
    "NotADiskImage",
    "NotAnAppliance",
    "OpenVolume",
    "Part",
    "Progress",
    "SnapshotBy",
    "Source",
    "StorageConfig",
    "StorageConfigError",
    "StorageEntry",
    "StorageError",
    "StorageKind",
    "StorageRecord",
    "StorageState",
    "StorageStatus",
    "Storages",
    "UnreadableImage",
    "UsedStorage",
    "Verification",
    "Volume",
    "check_complete",
    "check_importable",
    "convert",
    "has_file",
    "inspect",
    "machine_settings",
    "make_durable",
    "part",
    "protocol_options",
    "rate_kib_s",
    "read_appliance",
    "read_records",
    "snapshot_name",
    "supports_guest_direct_io",
    "zfs_pools",
]

__getattr__ = lazy_getattr(
    __name__,
    {
        "bandwidth": "UsedStorage rate_kib_s",
        "config": "StorageConfig",
        "images.direct_io": "supports_guest_direct_io",
        "entry": "StorageEntry",
        "errors": (
            "NoSpace NoVolume NotADiskImage NotAnAppliance StorageConfigError StorageError UnreadableImage"
        ),
        "half_made": "IncompleteVolumes",
        "images.operations": "Progress convert make_durable",
        "images.inspection": "check_complete check_importable inspect",
        "kind": "StorageKind",
        "model": "Capabilities Part SnapshotBy Source StorageStatus Verification Volume snapshot_name",
        "imports.ova": "part read_appliance=read",
        "imports.ovf": "Appliance machine_settings=settings",
        "images.protocol": "has_file protocol_options",
        "opened": "OpenVolume",
        "statistics": "StorageRecord read_records",
        "storages": "Storages StorageState",
        "kinds.zfspool.zfs": "zfs_pools=pools",
    },
)
