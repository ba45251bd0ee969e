"""Finds a backup's copies among the volumes of their places. Does no I/O."""

from __future__ import annotations

from collections.abc import Container, Iterable

from kvorum.core.keep.backups import Backup, Copy, Place
from kvorum.storage import Volume, pins, prune
from kvorum.storage.identities import ORIGINAL

__all__ = ["Backup", "Copy", "Place", "backup_of", "copies_of"]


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
            backup,
            place,
            volume.volid,
            order=volume.made.order if volume.made else backup.at.timestamp(),
            owner=volume.made.owner if volume.made else None,
            is_pinned=bool(volume.protected) or pins.key_of(volume.volid) in pinned,
            test=volume.verification.state if volume.verification else "",
            rescue=volume.made.rescue if volume.made else 0,
            unreadable=volume.unreadable,
        )
        for volume in volumes
        if (backup := backup_of(volume)) is not None
    ]
