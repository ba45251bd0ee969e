"""Defines a backup's copies and their places. Does no I/O."""

from __future__ import annotations

import datetime
from collections.abc import Container, Hashable, Iterable
from typing import NamedTuple

from kvorum.storage import Volume, pins, prune
from kvorum.storage.identities import ORIGINAL


class Place(NamedTuple):
    """A storage, and the node through which it is reached."""

    storage: str
    node: str

    def __str__(self) -> str:
        return f"storage '{self.storage}' on {self.node}"


class Backup(NamedTuple):
    """Identifies a backup in all its places."""

    series: Hashable
    """What is backed up. Only a backup of the same series displaces another."""
    at: datetime.datetime
    """The local time in the backup's name."""


class Copy(NamedTuple):
    """A backup in one place."""

    backup: Backup
    place: Place
    name: str
    """The volume id, or the name of an archive of the cluster's settings."""
    is_pinned: bool = False
    """Whether this copy or another one is protected."""
    test: str = ""
    """``ok`` or ``failed``, if the copy was tested or has proved damaged."""


def backup_of(volume: Volume) -> Backup | None:
    """Returns ``None`` for a renamed backup. Guests that had the same id have different series."""
    if (parsed := prune.parse_backup_name(volume.volid)) is None:
        return None
    type, vmid, at = parsed
    return Backup((type, vmid, volume.identity or ORIGINAL), at)


def copies_of(place: Place, volumes: Iterable[Volume], pinned: Container[str] = ()) -> list[Copy]:
    """Returns a place's backups, except renamed ones. ``pinned`` is the result of ``pins.pinned``."""
    return [
        Copy(
            backup, place, volume.volid, bool(volume.protected) or pins.key_of(volume.volid) in pinned,
            volume.verification.state if volume.verification else "",
        )
        for volume in volumes
        if (backup := backup_of(volume)) is not None
    ]  # fmt: skip
