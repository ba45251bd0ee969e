"""Finds the snapshots in a volume that its guest's configuration does not list. No copy takes them along."""

from __future__ import annotations

from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.config.references import volume_references
from kvorum.storage import Storages
from kvorum.storage.images.inspection import inspect
from kvorum.storage.roles.snapshots import Snapshots

_OF_REPLICATION = ("replica-", "last-state-")
"""Begin the names of restore points and of last states. Replication itself says what becomes of them."""
_MAX_NAMED = 5


async def unlisted_snapshots(storages: Storages, config: GuestConfig, volume: VolumeId) -> str:
    """Returns the quoted names of these snapshots, or "" if there are none. Raises ``StorageError``."""
    kind, references = storages.of(volume), [ref for ref in volume_references(config) if ref.volume == volume]
    is_small = any(ref.key in STATE_DISKS for ref in references)
    if kind.format(volume) == "qcow2":  # also on btrfs, where Kvorum makes no snapshots in images
        async with storages.volumes.open(volume, "a look at its snapshots", None) as opened:
            info = await kind.run_with_watchdog(inspect(opened.path, "qcow2"))
        found = frozenset(snapshot.name for snapshot in info.snapshots)
    elif kind.capabilities.snapshots_of(kind.format(volume), small=is_small):
        found = await Snapshots.of(kind).snapshots(volume)
    else:
        return ""
    listed = {ref.snapshot for ref in references}
    names = sorted(name for name in found - listed if not name.startswith(_OF_REPLICATION))
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return ", ".join(f"'{name}'" for name in names[:_MAX_NAMED]) + more
