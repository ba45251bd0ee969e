"""Remembers when a key such as ``scsi0`` lost its disk. An older copy has another disk under that key.

Volumes' names can't tell that, because they are reused, and change when a disk moves. Nor can ``disk_ids``,
because a failover or a rollback ends an id, and leaves the backups good.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping

import msgspec

from kvorum.core import lenient
from kvorum.core.keep import going_back
from kvorum.guests.model import disk_ids
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.disk_ids import volumes_of
from kvorum.store import Delete, Store, Write

PATH = "replaced-disks/{vmid}"
_COPIES = ("backup-state.json", "replication.cfg")
"""A cluster without these files has never made a backup or a replica."""
_MAX_IDS = 8


class _Loss(msgspec.Struct, frozen=True, omit_defaults=True):
    """It is stored, so fields may only be added. Times are in Unix seconds."""

    at: float
    volume: str = ""
    """The lost disk, for as long as the guest has it. Its return to the key takes the loss back."""
    earlier: float = 0
    """The time of the key's previous loss."""
    ids: tuple[str, ...] = ()
    """The ids of the last disks that the key has lost."""
    ended: tuple[str, ...] = ()
    """The last ids that the key's present disk had before rollbacks."""


def times(store: Store, vmid: int) -> dict[str, float]:
    """Returns when each key last lost its disk."""
    return {key: loss.at for key, loss in _read(store, vmid).items()}


def since_replica(store: Store, vmid: int, at: float, ids: Mapping[str, str]) -> set[str]:
    """Returns the keys that have lost their disk since a replica of the time ``at``, with these ids.

    The times, in whole seconds, decide only for an id that is not remembered.
    """
    losses = ((key, loss) for key, loss in _read(store, vmid).items() if ids.get(key) not in loss.ended)
    return {key for key, loss in losses if int(loss.at) > at or ids.get(key) in loss.ids}


def in_snapshot(store: Store, config: GuestConfig, name: str) -> set[str]:
    """Returns the keys of a replica in the guest's own disks whose volumes now hold another disk.

    On a job's target, a key's new disk takes the volume of its earlier one, and that one's states stay in it.
    """
    if not tree.is_point_name(name):
        return set()
    point, ids = tree.snapshot(config, name), disk_ids.read(store, config.vmid) or {}
    losses, present = _read(store, config.vmid), volumes_of(config)
    replaced = since_replica(store, config.vmid, point.taken_at, point.ids)
    # The only disk that a key has lost since is the replica's own.
    returned = {
        (key, loss.volume)
        for key, loss in losses.items()
        if int(loss.earlier) <= point.taken_at and point.ids.get(key) not in loss.ids[:-1]
    }
    return {
        key
        for key, disk in point.disks.items()
        if disk.file in present
        and going_back.is_another_disk(
            point.ids.get(key, ""),
            disk_ids.of(ids, disk.file).id,
            known={each.id for each in ids.values()},
            is_replaced=key in replaced and (key, disk.file) not in returned,
        )
    }


def since_backup(store: Store, config: GuestConfig, at: float, volumes: Mapping[str, str]) -> set[str]:
    """Returns the keys that may have another disk than in a backup of the time ``at``, with these volumes.

    The volumes' names count too, because a clock may have been wrong.
    """
    losses, present = _read(store, config.vmid), _attached(config)
    keys = losses.keys() & present.keys()
    return {key for key in keys if losses[key].at >= at or volumes.get(key, present[key]) != present[key]}


def following(
    store: Store,
    before: GuestConfig,
    after: GuestConfig,
    moved: Collection[str] = (),
    rewritten: Collection[str] = (),
) -> list[Write | Delete]:
    """Returns the operations for the transaction that writes ``after``. The ``moved`` volumes are no loss."""
    old, new = _attached(before), _attached(after)
    if before.lock or after.lock:
        # An operation that takes a lock keeps the disks' history, unless it attaches an unused disk.
        unused = (
            {disk.file for disk in before.unused.values()} if before.lock == tree.Step.ROLL_BACK.lock else ()
        )
        old = {key: volume for key, volume in old.items() if new.get(key) in unused}
        if not (old or rewritten):
            return []
    if not any(map(store.read, _COPIES)) and not tree.may_have_undo(before):
        return []
    stored = _read(store, after.vmid)
    losses = dict(stored)
    known = disk_ids.read(store, after.vmid)
    for key, volume in old.items():
        if new.get(key) != volume and volume not in moved:
            last = stored.get(key, _Loss(0))
            ids = (*last.ids, disk_ids.of(known, volume).id)
            losses[key] = _Loss(time.time(), volume, last.at, tuple(filter(None, ids))[-_MAX_IDS:])
    for key, loss in losses.items():
        id = disk_ids.of(known, new.get(key, "")).id
        if new.get(key) == loss.volume:
            loss = _Loss(loss.earlier, ids=tuple(each for each in loss.ids if each != id))
        elif loss.volume and loss.volume not in volumes_of(after):
            loss = msgspec.structs.replace(loss, volume="", earlier=0)
        if id and new[key] in rewritten:
            loss = msgspec.structs.replace(loss, ended=(*loss.ended, id)[-_MAX_IDS:])
        losses[key] = loss
    if not (losses := {key: loss for key, loss in losses.items() if loss.at}):
        return forgetting(store, after.vmid)
    return [] if losses == stored else [Write(PATH.format(vmid=after.vmid), msgspec.json.encode(losses))]


def forgetting(store: Store, vmid: int) -> list[Write | Delete]:
    """Returns the operations for a guest that gets all its disks from a backup."""
    return [Delete(file.path)] if (file := store.read(PATH.format(vmid=vmid))) else []


def _attached(config: GuestConfig) -> dict[str, str]:
    disks = config.disks.items()  # a TPM's state gets a new volume when Kvorum converts it
    return {key: disk.file for key, disk in disks if not disk.is_cdrom and key != "tpmstate0"}


def _read(store: Store, vmid: int) -> dict[str, _Loss]:
    file = store.read(PATH.format(vmid=vmid))
    return (lenient.from_json(file.data, dict[str, _Loss]) if file else None) or {}
