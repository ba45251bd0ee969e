"""Storages and their volumes: storage.cfg, the kinds of storage, and disk images.

The exported names are imported on first use, because the HA manager needs only a few of them.
"""

from typing import TYPE_CHECKING

from kvorum.core.first_use import lazy_getattr

if TYPE_CHECKING:
    from kvorum.storage.config import StorageConfig
    from kvorum.storage.entry import StorageEntry
    from kvorum.storage.errors import StorageError
    from kvorum.storage.kind import StorageKind
    from kvorum.storage.model import Source, Volume
    from kvorum.storage.storages import Storages

__all__ = [
    "Source",
    "StorageConfig",
    "StorageEntry",
    "StorageError",
    "StorageKind",
    "Storages",
    "Volume",
]

__getattr__ = lazy_getattr(
    __name__,
    {
        "config": "StorageConfig",
        "entry": "StorageEntry",
        "errors": "StorageError",
        "kind": "StorageKind",
        "model": "Source Volume",
        "storages": "Storages",
    },
)
