"""Storages and their volumes: storage.cfg, the kinds of storage, and disk images.

The exported names are imported on first use, because the HA manager needs only a few of them.
"""

from typing import TYPE_CHECKING

from kvorum.core.first_use import first_use

if TYPE_CHECKING:
    from kvorum.storage.bandwidth import UsedStorage, rate_kib_s
    from kvorum.storage.config import StorageConfig
    from kvorum.storage.direct_io import guests_take_direct_io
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
    from kvorum.storage.half_made import HalfMade
    from kvorum.storage.images import Progress, convert, make_last
    from kvorum.storage.inspection import check_importable, inspect
    from kvorum.storage.kind import (
        Capabilities,
        SnapshotBy,
        Source,
        StorageKind,
        StorageStatus,
        Verification,
        Volume,
        snapshot_name,
    )
    from kvorum.storage.ova import Part, part
    from kvorum.storage.ova import read as read_appliance
    from kvorum.storage.ovf import Appliance
    from kvorum.storage.ovf import settings as machine_settings
    from kvorum.storage.protocol import protocol_of
    from kvorum.storage.statistics import StorageRecord, read_records
    from kvorum.storage.storages import Storages, StorageState
    from kvorum.storage.zfs import pools as zfs_pools

__all__ = [
    "Appliance",
    "Capabilities",
    "HalfMade",
    "NoSpace",
    "NoVolume",
    "NotADiskImage",
    "NotAnAppliance",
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
    "check_importable",
    "convert",
    "guests_take_direct_io",
    "inspect",
    "machine_settings",
    "make_last",
    "part",
    "protocol_of",
    "rate_kib_s",
    "read_appliance",
    "read_records",
    "snapshot_name",
    "zfs_pools",
]

__getattr__ = first_use(
    __name__,
    {
        "bandwidth": "UsedStorage rate_kib_s",
        "config": "StorageConfig",
        "direct_io": "guests_take_direct_io",
        "entry": "StorageEntry",
        "errors": (
            "NoSpace NoVolume NotADiskImage NotAnAppliance StorageConfigError StorageError UnreadableImage"
        ),
        "half_made": "HalfMade",
        "images": "Progress convert make_last",
        "inspection": "check_importable inspect",
        "kind": "Capabilities SnapshotBy Source StorageKind StorageStatus Verification Volume snapshot_name",
        "ova": "Part part read_appliance=read",
        "ovf": "Appliance machine_settings=settings",
        "protocol": "protocol_of",
        "statistics": "StorageRecord read_records",
        "storages": "Storages StorageState",
        "zfs": "zfs_pools=pools",
    },
)
