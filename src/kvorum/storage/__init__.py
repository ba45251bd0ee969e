"""Manages storages and their volumes: storage.cfg, the kinds of storage, and disk images.

``Storages`` (``storages.py``) is the service that other packages use. ``kind.py`` defines what each kind of
storage implements.

- ``methods/`` is the API.
- ``kinds/`` has the kinds of storage, and ``roles/`` has the interfaces that a kind may add.
- ``images/`` inspects, locks and converts disk images.
- ``blocks/`` reads, writes and copies disks by NBD.
- ``imports/`` reads VMs that other products have exported.
- ``host/`` inspects this node's mounts and processes, and file systems that may hang.

Other packages reach a disk only through ``volumes.py``::

    async with ctx.service(Storages).volumes.reading(volume, "a backup") as source:
        ...  # source.path, source.format

The exported names are imported on first use, because the HA manager needs only a few of them.

**How to add**

- A kind of storage: ``kinds/__init__.py``.
- A feature that copies disks: reserve the space with ``storages.space.reserve``, and run the copy in
  ``Room.guard``. ``space.py`` has an example.
- A feature that keeps disks: write a ``Claimant`` (``claims.py``), and add it to ``base.get(Claimants)`` with
  its ``Holder``. No command then removes these disks. ``tests/system/tables/test_volume_claims.py`` fails
  until it can make your type of claim, and then tries every deleting command against it.
- A feature that removes disks: ``core/keep/__init__.py``.

A new module needs a layer in ``pyproject.toml``.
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
