"""Joins a guest's snapshots, copies and backups to one list, and gives each entry an id. Does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Sequence, Set
from typing import Literal

import msgspec

from kvorum.backup.place import Backup, backup_of
from kvorum.core.guest_types import GuestType
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.replication.copies.row import CopyRow
from kvorum.storage.model import Verification, Volume
from kvorum.storage.prune import is_of_container

Action = Literal["go-back", "clone", "files", "delete"]
BACKUP = "backup-"
"""The beginning of a backup's id."""


class Place(msgspec.Struct, frozen=True, kw_only=True):
    """Where an entry's data is. Only a backup has the optional fields."""

    node: str
    """A node that can read the data."""
    storage: str | None = None
    shared: bool | None = None
    volid: str | None = None
    protected: bool | None = None
    verification: Verification | None = None

    @property
    def name(self) -> str:
        """``n1`` for a node, ``nas`` for a shared storage, or ``n1/local``."""
        return "/".join(filter(None, (None if self.shared else self.node, self.storage)))


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """An earlier state of a guest. Its source is ``snapshot``, or ``copy``, or else its places' ``volid``."""

    id: str
    kind: Literal["snapshot", "restore-point", "last-state", "disks", "backup"]
    time: int
    """In Unix seconds; 0 if it is unknown."""
    places: list[Place]
    """The best place to read from comes first."""
    actions: list[Action]
    """What applies to the entry. Each operation checks the caller's rights."""
    size: int
    """In bytes; 0 if it is unknown."""
    at_most: bool | None = None
    """Whether ``size`` is an upper limit, because the entry may share data with other states."""
    notes: str | None = None
    snapshot: str | None = None
    parent: str | None = None
    memory: bool | None = None
    """Whether the guest goes on running from the snapshot."""
    expires: int | None = None
    """For a snapshot of the state before going back: when its day is over, in Unix seconds."""
    job: str | None = None
    """The job that has taken a snapshot, and whose retention deletes it."""
    copy: CopyRow | None = None
    in_place: bool | None = None
    """Whether the guest's disks can be rolled back to the copy. Otherwise the guest moves to the copy."""
    earlier: bool | None = None
    """Whether the entry is of another guest that had this id."""
    detaches: list[str] | None = None
    """The disks or mount points that backups leave out. Going back keeps their data, but may detach them."""
    removed_storages: list[str] | None = None
    """The storages of a snapshot's disks that the cluster no longer has. Its deletion then needs `force`."""

    def is_called(self, name: str) -> bool:
        """Returns whether this is the entry's id, its id without the place, its snapshot or its volume."""
        names = (self.id, self.id.partition("@")[0], self.snapshot, *(each.volid for each in self.places))
        return name in names


class Unseen(msgspec.Struct, frozen=True, kw_only=True):
    """A node or a storage whose entries are missing. A shared storage has no ``node``."""

    node: str | None = None
    storage: str | None = None
    reason: Literal["offline", "silent"]


class Timeline(msgspec.Struct, frozen=True, kw_only=True):
    """A guest's earlier states, the newest first. A guest that no longer exists has no node and no type."""

    entries: list[Entry]
    unseen: list[Unseen]
    node: str | None = None
    type: Literal["qemu", "lxc"] | None = None
    parent: str | None = None
    """The snapshot that the present state descends from."""
    failure: str | None = None
    """How a local disk has failed. Going back to a copy with a start then ends the guest at once."""
    hidden: bool | None = None
    """Whether storages for backups were left out, because the caller has no right on them."""


class DeletedGuest(msgspec.Struct, frozen=True, kw_only=True):
    """A guest of which only backups are left."""

    vmid: int
    backups: int
    """The number of backups in its timeline. A backup counts once, however many places have it."""
    newest: Entry


class DeletedGuests(msgspec.Struct, frozen=True, kw_only=True):
    """The guests of which only backups are left. The one with the newest backup comes first."""

    guests: list[DeletedGuest]
    unseen: list[Unseen]


def may_be_backup(name: str) -> bool:
    """Returns whether the storages must be asked to find an entry by this name."""
    return name.startswith(BACKUP) or ":" in name


def of_snapshots(config: GuestConfig, node: str, storages: Set[str]) -> list[Entry]:
    """Returns the entries of a guest on ``node``. A point that has become a snapshot keeps its id.

    ``storages`` has the names of the cluster's storages.
    """
    entries = []
    for snapshot in reversed(tree.snapshots(config).values()):  # times have only seconds
        point = snapshot.point
        actions: list[Action] = ["clone", "files"] if config.template else ["go-back", "clone", "files"]
        removed = {disk.volume.storage for disk in snapshot.disks.values() if disk.volume} - storages
        actions = [] if snapshot.step or removed else actions
        entry = Entry(
            id=point or snapshot.name, kind="restore-point" if point else "snapshot", time=snapshot.taken_at,
            places=[Place(node=node)], actions=[*actions, "delete"],
            size=_capacity(snapshot.disks.values()), at_most=True, snapshot=snapshot.name,
            expires=snapshot.until or None, job=snapshot.job or None,
            notes=None if point or snapshot.until else snapshot.description.strip() or None,
            parent=snapshot.parent or None, memory=snapshot.resumes_guest or None,
            removed_storages=sorted(removed) or None,
        )  # fmt: skip
        entries.append(entry)
    return entries


def failure(rows: Sequence[CopyRow]) -> str | None:
    """Returns how a disk of the primary has failed."""
    return next((row["note"] for row in rows if row.get("remark") == "failed"), None)


def of_copies(rows: Sequence[CopyRow], config: GuestConfig | None) -> list[Entry]:
    """Returns the entries for the rows of ``pvesr copies``."""
    unknown = {row["node"] for row in rows if row["kind"] == "unknown"}
    homes = {row["node"] for row in rows if row["kind"] == "primary" and not row.get("lacks")} - unknown
    homes = set() if failure(rows) else homes
    disks, entries = config.disks if config else {}, []
    for row in rows:
        kind, node = row["kind"], row["node"]
        if kind == "unknown" or kind == "primary":
            continue
        is_foreign, has_job = row.get("remark") == "foreign", row.get("origin") == "job"
        is_present = bool(homes) and row.get("remark") == "in-sync"
        actions: list[Action] = (
            ["clone", "files"] if is_foreign or is_present else ["go-back", "clone", "files"]
        )
        if row.get("remark") == "in-sync":
            actions.remove("files")  # they would be those of its last restore point, which has its own entry
        is_needed = row.get("primary") or (kind == "replica" and has_job)
        entry = Entry(
            id=row["copy"], kind="restore-point" if kind == "replica" else kind, time=row.get("time", 0),
            places=[Place(node=node)], actions=actions if is_needed else [*actions, "delete"],
            size=row.get("size") or _capacity(disks[k] for k in row.get("disks", "").split() if k in disks),
            at_most=kind == "last-state" or not row.get("size"), copy=row, earlier=is_foreign or None,
            in_place=bool(homes - {node}) and has_job,
        )  # fmt: skip
        entries.append(entry)
    return entries


def of_backups(
    found: Iterable[tuple[Place, Volume]],
    home: str,
    type: GuestType | None,
    detaches: Sequence[str] = (),
    restricted: Container[str | None] = (),
) -> list[Entry]:
    """Returns one entry for each backup, with all its places.

    ``home`` is the guest's node. ``restricted`` has the volumes that the caller may not delete.
    """
    copies: dict[tuple[Backup, bool], list[tuple[Place, Volume]]] = {}
    for place, volume in found:
        if (backup := backup_of(volume)) is not None:
            copies.setdefault((backup, bool(volume.earlier)), []).append((place, volume))
    entries = []
    for (backup, _), group in copies.items():
        id, any_copy = f"{BACKUP}{backup.at:%Y%m%d-%H%M%S}", group[0][1]
        is_other_type = type is not None and is_of_container(any_copy.volid) != (type is GuestType.CONTAINER)
        is_earlier = bool(any_copy.earlier) or is_other_type
        group.sort(key=lambda each: (each[1].has_failed, each[0].node != home, each[0].node, each[1].volid))
        volumes = [volume for _, volume in group]
        places = [
            msgspec.structs.replace(place, volid=v.volid, protected=v.protected, verification=v.verification)
            for place, v in group
        ]
        actions: list[Action] = ["clone", "files"] if is_earlier else ["go-back", "clone", "files"]
        stays = all(place.protected or place.volid in restricted for place in places)
        entry = Entry(
            id=id, kind="backup", time=min(volume.ctime for volume in volumes), places=places,
            actions=actions if stays else [*actions, "delete"],
            size=volumes[0].size, notes=next((each.notes for each in volumes if each.notes), None),
            earlier=is_earlier or None, detaches=list(detaches) or None,
        )  # fmt: skip
        entries.append(entry)
    return entries


def deleted_guests(found: Iterable[tuple[Place, Volume]], existing: Container[int]) -> list[DeletedGuest]:
    """Returns each guest that has backups among ``found``, and whose id is free."""
    by_guest: dict[int, list[tuple[Place, Volume]]] = {}
    for place, volume in found:
        if volume.vmid is not None and volume.vmid not in existing:
            by_guest.setdefault(volume.vmid, []).append((place, volume))
    timelines = {vmid: joined(of_backups(copies, "", None)) for vmid, copies in by_guest.items()}
    guests = (
        DeletedGuest(vmid=vmid, backups=len(entries), newest=entries[0])
        for vmid, entries in timelines.items()
        if entries
    )
    return sorted(guests, key=lambda guest: -guest.newest.time)


def joined(entries: Sequence[Entry]) -> list[Entry]:
    """Sorts entries, the newest first. Those that share an id get their place added, except a snapshot."""
    counts = Counter(entry.id for entry in entries)

    def unique(entry: Entry) -> Entry:
        if counts[entry.id] == 1 or entry.snapshot:
            return entry
        place = entry.places[0]
        parts = (place.node, place.storage or (entry.copy and entry.copy.get("job")))
        return msgspec.structs.replace(entry, id=f"{entry.id}@{'.'.join(str(p) for p in parts if p)}")

    return sorted(map(unique, entries), key=lambda entry: -entry.time)


def unseen_nodes(rows: Iterable[CopyRow], online: Iterable[str]) -> list[Unseen]:
    """Returns the nodes whose copies are unknown."""
    return [
        Unseen(node=row["node"], reason="silent" if row["node"] in online else "offline")
        for row in rows if row["kind"] == "unknown"
    ]  # fmt: skip


def _capacity(disks: Iterable[Disk]) -> int:
    return sum(disk.size_bytes or 0 for disk in disks)
