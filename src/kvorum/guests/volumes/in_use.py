"""Finds the guests whose configurations name a volume. Such a volume must not be removed."""

from __future__ import annotations

import re

from kvorum.core.ids import VolumeId
from kvorum.storage import Storages
from kvorum.store import Store


def guests_naming(store: Store, storages: Storages, volume: VolumeId) -> set[str]:
    """Returns the paths of the configurations that name a volume, even in a snapshot or a pending change.

    Searches the guests of all nodes if the volume's storage is shared, and otherwise only this node's guests.
    """
    shared = any(entry.id == volume.storage and entry.shared for entry in storages.config().entries)
    pattern = re.compile(rf"(?<![\w.-]){re.escape(str(volume))}(?![\w.-])")
    paths = set()
    for node in store.names("nodes") if shared else (store.node,):
        for name in store.names(f"nodes/{node}/qemu-server"):
            path = f"nodes/{node}/qemu-server/{name}"
            if (file := store.read(path)) is not None and pattern.search(file.text):
                paths.add(path)
    return paths
