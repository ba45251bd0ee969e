"""Remembers when a key such as ``scsi0`` lost its disk. An older backup has another disk under that key.

Volumes' names can't tell that, because they are reused, and change when a disk moves. Nor can ``disk_ids``,
because a failover or a rollback ends an id, and leaves the backups good.
"""

from __future__ import annotations

import time
from collections.abc import Collection

import msgspec

from kvorum.core import lenient
from kvorum.guests.config import GuestConfig
from kvorum.guests.disk_ids import volumes_of
from kvorum.store import Delete, Store, Write

PATH = "replaced-disks/{vmid}"
_BACKUPS = "backup-state.json"
"""A cluster without this file has never made a backup."""


class _Loss(msgspec.Struct, frozen=True, omit_defaults=True):
    """It is stored, so fields may only be added. Times are in Unix seconds."""

    at: float
    volume: str = ""
    """The lost disk, for as long as the guest has it. Its return to the key takes the loss back."""
    earlier: float = 0
    """The time of the key's previous loss."""


def times(store: Store, vmid: int) -> dict[str, float]:
    """Returns when each key last lost its disk."""
    return {key: loss.at for key, loss in _read(store, vmid).items()}


def following(
    store: Store, before: GuestConfig, after: GuestConfig, moved: Collection[str] = ()
) -> list[Write | Delete]:
    """Returns the operations for the transaction that writes ``after``. The ``moved`` volumes are no loss."""
    if before.lock or after.lock or store.read(_BACKUPS) is None:
        return []  # an operation that takes a lock keeps the disks' history
    stored, old, new = _read(store, after.vmid), _attached(before), _attached(after)
    losses = dict(stored)
    for key, volume in old.items():
        if new.get(key) != volume and volume not in moved:
            losses[key] = _Loss(time.time(), volume, stored.get(key, _Loss(0)).at)
    for key, loss in losses.items():
        if new.get(key) == loss.volume:
            losses[key] = _Loss(loss.earlier)
        elif loss.volume and loss.volume not in volumes_of(after):
            losses[key] = _Loss(loss.at)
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
