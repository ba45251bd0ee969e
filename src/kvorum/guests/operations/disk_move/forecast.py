"""Tells what a disk would be like after its move, for the features that depend on that."""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.api.declaration import Context
from kvorum.core.dependents import Subject
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.disk_move.options import DiskMoveOptions, format_after, volume_of
from kvorum.storage import Storages


@dataclass(frozen=True, slots=True)
class Move:
    """A move that has not begun."""

    config: GuestConfig
    key: str
    volume: VolumeId
    is_in_place: bool
    """Whether the disk has the storage and the format already."""
    ends_snapshots: bool
    """Whether the disk can have snapshots now, and can't afterwards."""


def of(ctx: Context, subject: Subject) -> Move:
    """Returns the move of a disk of this node. Raises ``KvorumError``."""
    storages, key = ctx.service(Storages), subject.id.partition("/")[2]
    config = Registry(ctx.store).config(subject.vmid)
    volume = volume_of(config, key)
    source, target = storages.of(volume), storages.get(subject.storage)
    old = source.format(volume)
    new = format_after(storages, config, DiskMoveOptions(config.vmid, key, target.id, subject.format))
    before = source.capabilities.snapshots_of(old, small=key in STATE_DISKS)
    after = target.capabilities.snapshots_of(new, small=key in STATE_DISKS)
    return Move(
        config,
        key,
        volume,
        is_in_place=(source.id, old) == (target.id, new),
        ends_snapshots=key in config.disks and before is not None and after is None,
    )
