"""Decides what going back may overwrite, and when the state from before it may go."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.keep.replicas import UNDO_S

SETTLED_S = 60.0
"""A younger state never gives way, because the task that has kept it may still need it."""


def undo_state(state: Thing, *, age_s: float, is_short: bool) -> Permit:
    """Permits a state that undoes going back after its day, or earlier if its storage is nearly full.

    ``age_s`` must be measured without the wall clock.
    """
    return Permit([state] if age_s >= (SETTLED_S if is_short else UNDO_S) else ())


def replaced_by_restore(
    volumes: Iterable[object], states: Iterable[Thing], *, needed: Collection[object]
) -> Permit:
    """Permits the volumes and snapshots that a restore takes from a guest, except the ``needed`` volumes."""
    return Permit([*(Thing.of_volume(volume) for volume in volumes if volume not in needed), *states])


@dataclass(frozen=True, slots=True)
class Disk:
    """One of a guest's present disks."""

    volume: str
    id: str
    is_writable: bool


@dataclass(frozen=True, slots=True)
class Match:
    """Says which of a guest's disks get the content of a replica's disks."""

    targets: Mapping[str, str]
    """Maps a key in the replica to the key that this disk has now."""
    permit: Permit
    gone: list[str]
    """The replica's keys whose disks the guest no longer has attached."""
    unchanged: list[str]
    """The guest's keys whose disks the replica lacks, or which are read-only."""


def match(
    then: Mapping[str, str], now: Mapping[str, Disk], *, known: Collection[str], replaced: Collection[str]
) -> Match:
    """Pairs the disks of a replica with the guest's. ``then`` has each one's id, or "", by its key.

    An id decides. A rollback or a failover ends a disk's id, so a disk whose id is not among the ``known``
    ones goes by its key, unless that key is among those whose disk was ``replaced`` since.
    """
    keys = {disk.id: key for key, disk in now.items() if disk.id}
    pairs = {key: keys[id] for key, id in then.items() if id in keys}
    for key, id in then.items():
        is_free = key in now and key not in pairs.values() and key not in replaced
        if key not in pairs and id not in known and is_free:
            pairs[key] = key
    targets = {old: new for old, new in sorted(pairs.items()) if now[new].is_writable}
    permit = Permit(Thing.of_content(now[key].volume) for key in targets.values())
    return Match(targets, permit, sorted(then.keys() - pairs.keys()), sorted(now.keys() - targets.values()))


def is_another_disk(then: str, now: str, *, known: Collection[str], is_replaced: bool) -> bool:
    """Returns whether a volume that had the id ``then`` now holds another disk. See ``match``."""
    return then != now if then and then in known else is_replaced
