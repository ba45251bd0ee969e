"""Lets the return of a failed node cost only what either side has written since the promoted copy.

The new primary tracks its changes from the promotion on. The old primary's node knows its own changes since
the replica's last run, which also cover all that a synchronous session has written to the replica.
"""

from __future__ import annotations

import hashlib

from kvorum.guests.config.devices import STATE_DISKS
from kvorum.qemu.tracking.tracker import Tracker, Volumes
from kvorum.replication.transfer.replica import Draft, Replica
from kvorum.replication.transfer.source import bitmap_prefix


def _origin(base: str) -> str:
    """Returns the id of a promoted state. It differs from its base's, which may have other content."""
    return hashlib.sha256(base.encode()).hexdigest()[:16]


async def begin_tracking(tracker: Tracker, vmid: int, replica: Replica | None) -> None:
    """Track the changes of a copy that is about to be promoted, if that is a replica's newest point."""
    if replica is None or (point := replica.newest) is None:
        await tracker.begin_anew(vmid)
        return
    reader = bitmap_prefix(replica.job)
    volumes = {key: volume for key, volume in point.disks.items() if key not in STATE_DISKS}
    await tracker.begin_anew(vmid, f"{reader}.{_origin(f'{reader}.{point.bitmap_id}')}", volumes)


async def are_untouched(tracker: Tracker, vmid: int, volumes: Volumes) -> bool:
    """Returns whether the tracker knows all changes of the closed disks that a guest has left here."""
    record = await tracker.settled(vmid)
    tracked = {track.volume for track in record.disks.values() if track.is_replicated}
    return not record.doubt and all(
        name in tracked for key, name in volumes.items() if key not in STATE_DISKS
    )


async def of_old_disks(tracker: Tracker, vmid: int, volumes: Volumes, origin: str) -> Draft | None:
    """Returns where the disks that a guest has left here may differ from its new primary's ``origin``."""
    suspects = {
        key: changes.packed
        for key, track in (await tracker.settled(vmid)).disks.items()
        for base, changes in track.since.items()
        if track.volume == volumes.get(key) and _origin(base) == origin
    }
    await tracker.begin_anew(vmid)
    return Draft(base=origin, suspects=suspects) if suspects else None
