"""Decides how each guest comes back. Does no I/O.

A local volume counts only on the node that had the guest's primary. Elsewhere, a volume of that name is a
replica or a last state, which may be old or half written.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.references import volume_references
from kvorum.storage import names, prune
from kvorum.storage.identities import VmIdentity
from kvorum.storage.model import Volume
from kvorum.workflows.config_backup.runs import Run


@dataclass(slots=True)
class Found:
    """What this node sees on the storages."""

    shared: frozenset[str] = frozenset()
    usable: set[str] = field(default_factory=set)
    disks: dict[int | None, set[VolumeId]] = field(default_factory=dict)
    backups: dict[int | None, list[Volume]] = field(default_factory=dict)
    """Both are by the guest in their names."""

    def add(self, storage: str, volumes: list[Volume]) -> None:
        """Add the list of a storage."""
        self.usable.add(storage)
        for each in volumes:
            if each.content == "backup":
                self.backups.setdefault(each.vmid, []).append(each)
            elif each.content in ("images", "rootdir"):
                volume = VolumeId.parse(each.volid)
                self.disks.setdefault(names.owner(volume), set()).add(volume)

    def has(self, volume: VolumeId) -> bool:
        """Returns whether a disk exists, with its base."""
        base, listed = names.base_of(volume), self.disks.get(names.owner(volume), ())
        return _place(volume) in map(_place, listed) and (base is None or self.has(base))


@dataclass(frozen=True, slots=True)
class Way:
    """A guest comes from ``backup``, or waits for ``obstacle``. With neither, it keeps its disks."""

    backup: Volume | None = None
    obstacle: str = ""
    spare: tuple[str, ...] = ()
    """The guest's volumes that it will not use."""
    has_later_backups: bool = False
    """Whether good backups are passed over, because they are newer than the chosen run."""


def choose(
    config: GuestConfig, identity: str, found: Found, *, is_home: bool, storage: str, until: Run | None = None
) -> Way:
    """``is_home`` says that this node had the primary. ``storage`` takes restored disks, if it is given.

    With ``until``, no backup of a later run counts.
    """
    drives = [disk for disk in config.disks.values() if not disk.is_cdrom and disk.file != "none"]
    volumes = [disk.volume for disk in drives if disk.volume is not None]
    own = {each for each in found.disks.get(config.vmid, ()) if not names.is_cloudinit_volume(each)}
    is_shared = len(volumes) == len(drives) and all(each.storage in found.shared for each in volumes)
    if (is_home or is_shared) and all(map(found.has, volumes)):
        used = {_place(ref.volume) for ref in volume_references(config)}
        return Way(spare=tuple(sorted(str(each) for each in own if _place(each) not in used)))
    spare = tuple(sorted(map(str, own)))
    if not storage and (lacking := sorted({each.storage for each in volumes} - found.usable)):
        return Way(None, f"this node lacks storage '{lacking[0]}' (set it up, or give --storage)", spare)
    backups = [
        each
        for each in found.backups.get(config.vmid, ())
        if VmIdentity(identity).owns_backup(each.identity)
        and (prune.parse_backup_name(each.volid) or ("",))[0] == config.type.api
        and not (each.verification and each.verification.state == "failed")
    ]
    if not backups:
        return Way(None, "a disk is missing, and no good backup is within reach", spare)
    in_time = [each for each in backups if until is None or until.includes(each)]
    if until is not None and not in_time:
        reason = f"all good backups are newer than {shown_time(until.time)} (restore one by hand)"
        return Way(None, reason, spare)
    newest = max(in_time, key=lambda each: (each.order, each.volid))
    return Way(newest, spare=spare, has_later_backups=len(in_time) < len(backups))


def shown_time(at: int) -> str:
    """Returns a time as a plan shows it."""
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(at))


def of_later_guests(found: Found, identities: Mapping[int, str], since: int) -> Iterator[Volume]:
    """Yields each id's newest backup, if it is from after ``since`` and has none of the ``identities``."""
    for vmid, backups in found.backups.items():
        newest = max(backups, key=lambda each: each.ctime)
        if (
            vmid
            and newest.ctime > since
            and not VmIdentity(identities.get(vmid, "")).owns_backup(newest.identity)
        ):
            yield newest


def _place(volume: VolumeId) -> tuple[str, str]:
    return volume.storage, names.file_name(volume)
