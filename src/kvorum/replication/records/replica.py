"""Defines what a replication target keeps: a volume for each disk, with a snapshot for each restore point.

The target has one record (``Replica``) per job. A restore point exists only if this record lists it. The
target takes all snapshots of a restore point first, and then writes the record. Unused snapshots and volumes
are removed.

An interrupted run needs no rollback, because the next run writes the same ranges again. These ranges stay
marked in the source's dirty bitmap until a restore point is complete. Without a bitmap, the next run finds
them by comparing hashes.

This module does no I/O.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from enum import Enum
from typing import Protocol

import msgspec

from kvorum.core.guest_types import GuestType
from kvorum.core.keep import replicas as keeping
from kvorum.core.keep import rules
from kvorum.core.keep.permit import NOTHING, Permit, Thing
from kvorum.core.keep.replicas import NO_HOLDS, UNDO_S, Holds, Promise
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.snapshot_tree import POINT_PREFIX
from kvorum.replication.records.retention import Dated, Retention, dated, in_disks
from kvorum.replication.records.states import State
from kvorum.storage.model import Stamp

PREFIX = POINT_PREFIX
ROLLBACK_LOCK = "rollback"
ASIDE = 900
"""The lowest job number for a replica that is set aside."""
NO_JOB = "-"
"""Stands for the job of a point that stays until a user deletes it."""
type Labels = Mapping[str, str]
"""The guest's snapshots that one volume has: the label of each (see ``carried``), by name."""


class GuestIdentity(Protocol):
    """The fields by which replication identifies a guest."""

    @property
    def guest(self) -> str:
        """A hash that distinguishes the guest from earlier guests with the same id.

        It changes when the guest gets a new ``vmgenid``.
        """

    @property
    def uuid(self) -> str:
        """The guest's SMBIOS UUID (empty if it has none). A rollback or failover does not change it."""


def same_guest(first: GuestIdentity, second: GuestIdentity) -> bool:
    """Returns whether two records refer to the same guest, even if its ``vmgenid`` has changed."""
    return first.guest == second.guest or (first.uuid != "" and first.uuid == second.uuid)


class Point(msgspec.Struct, frozen=True, kw_only=True):
    """A restore point: all disks of the guest at the same moment."""

    id: str
    at: float
    """The time of the restore point, in Unix seconds by the source's clock.

    The order of restore points comes from ``Replica.points``, not from this time.
    """
    disks: Mapping[str, str]
    """The volume of each disk, by the disk's key."""
    config: str = ""
    """The guest's configuration at the time of the restore point."""
    sent_bytes: int = msgspec.field(default=0, name="sent")
    """The number of bytes that the source sent to bring the replica from the previous point to this one."""
    ids: Mapping[str, str] = {}
    """The id of each original disk (``disk_ids``), by key. The oldest restore points have none."""
    extra: bool = False
    """Whether a stop or a change of the guest caused this point. It lasts only until the next point."""
    stamps: Mapping[str, Stamp] = {}
    """The stamp of each original disk that has one, by key."""
    session: str = ""
    """The synchronous session that ended with this point. The point has all its flushed writes."""
    base: str = ""
    """For a sealed point: the earlier point whose dirty bitmap covers this one too."""
    state: State | None = None
    """The id of the state that a run has sent. A sealed point has the writes of ``session`` on top of it."""
    until: float = 0.0
    """For a point that undoes a rollback: until when it stays, whatever its job keeps, in Unix seconds."""
    job: str = ""
    """For a point outside its job's replica: that job's id, or ``NO_JOB`` (see ``stray_points``)."""
    rescue: float = 0.0
    """As in ``Promise``."""

    def state_with(self, session: str = "") -> State | None:
        """Returns the id of the point's content, or of what a later ``session`` has made of it."""
        session = session or self.session
        return msgspec.structs.replace(self.state, session=session) if self.state and session else self.state

    def undoes_rollback(self, now: float) -> bool:
        """Returns whether a rollback has saved the guest's disks in this point, which has not expired."""
        return keeping.undoes(self.until, now)

    def renamed(self, name: Callable[[str], str]) -> Point:
        """Returns the point in which ``name`` has replaced each volume."""
        return msgspec.structs.replace(self, disks={key: name(each) for key, each in self.disks.items()})

    @property
    def bitmap_id(self) -> str:
        """The id in the name of the dirty bitmap that has the writes since this point."""
        return self.base or self.id

    @property
    def snapshot(self) -> str:
        """The name of this restore point's snapshot on each volume."""
        return PREFIX + self.id


class Draft(msgspec.Struct, frozen=True, kw_only=True):
    """Says what a replica's volumes have while they equal no restore point, so that a run can go on.

    They equal the source's state ``base``, except in the suspects and in the source's bitmap of ``base``.
    """

    base: str
    """The id of a point in time."""
    suspects: Mapping[str, str] = {}
    """A packed ``BlockSet`` for each disk, by key. Of a disk without one, all blocks are suspect."""
    unsent: Mapping[str, str] = {}
    """The suspects that are sent without a comparison, in the same form."""


class Replica(msgspec.Struct, frozen=True, kw_only=True):
    """The record that a job's target keeps about the replica: its volumes and its restore points.

    Later Kvorum versions must be able to read it, so fields may only be added.
    """

    job: str
    vmid: int
    guest: str
    """A hash that distinguishes the guest from earlier guests with the same id (``failover.identity``)."""
    uuid: str = ""
    source: str = ""
    """The node from which the last run came."""
    volumes: Mapping[str, tuple[str, int]] = {}
    """Maps each disk's key to its volume id on the target and the volume's size in bytes."""
    all_volumes: tuple[str, ...] = msgspec.field(default=(), name="made")
    """The ids of all volumes of this replica.

    A listed volume can be missing, because each id is recorded before its volume is created.
    """
    points: tuple[Point, ...] = ()
    """The restore points, the oldest first."""
    lent: bool = False
    """Whether volumes may have the names of the guest's disks (see ``disk_names``)."""
    abandoned: bool = False
    """Whether the replica has outlived its guest and job, or was set aside. No run may overwrite it."""
    identity: str = ""
    """The guest's identity (``storage.identities``). Unlike ``guest`` and ``uuid``, no user can choose it."""
    snapshots: Mapping[str, Labels] = {}
    """The guest's snapshots, by volume. One with an empty label may be incomplete, and gets deleted."""
    kept: tuple[str, ...] = ()
    """The volumes that only the guest's snapshots need: saved memory and detached disks."""
    recent: tuple[str, ...] = ()
    """The guest's snapshots that were taken here after the newest restore point."""
    detoured: tuple[str, ...] = ()
    """The disks whose volumes may differ from the newest restore point outside the dirty bitmap."""
    unfinished: tuple[str, ...] = ()
    """The volumes that runs have made since the newest restore point. They have no data of their own."""
    before_loss: tuple[Point, ...] = ()
    """The restore points before some were missed on the volumes. They may come back until the next run."""
    session: str = ""
    """The synchronous session whose writes the volumes have, beyond the newest restore point."""
    deferred: str = ""
    """The id of a restore point that was recorded before its snapshots, because a guest was waiting."""
    draft: Draft | None = None
    """If there is one, it alone says what the volumes have."""
    inherited: tuple[Point, ...] = ()
    """The restore points in a former primary's disks. They join ``points`` with the first complete run."""
    gave_way_at: float = 0.0
    """When restore points last went for lack of space, in Unix seconds."""

    @property
    def type(self) -> GuestType:
        """The guest's type by its newest restore point. The guest itself may be gone."""
        return GuestType.of_text(self.points[-1].config if self.points else "")

    @property
    def base(self) -> str:
        """The id of the point in time whose dirty bitmap the next run needs, or ""."""
        return self.draft.base if self.draft else self.points[-1].bitmap_id if self.points else ""

    @property
    def owed(self) -> Point | None:
        """The newest restore point, if some of its volumes have it only as their present content."""
        return self.points[-1] if self.points and self.points[-1].id == self.deferred else None

    @property
    def last_session(self) -> str:
        """The synchronous session of which the replica has all flushed writes, or ""."""
        return self.session or (self.points[-1].session if self.points else "")

    @property
    def state(self) -> State | None:
        """The id of the newest state that the replica has."""
        return self.points[-1].state_with(self.session) if self.points else None

    @property
    def at(self) -> float:
        """The time of the newest restore point, in Unix seconds; 0 if there is none."""
        return self.points[-1].at if self.points else 0.0

    @property
    def newest(self) -> Point | None:
        """The newest restore point."""
        return self.points[-1] if self.points else None


class Send(Enum):
    """The way in which a disk is sent."""

    CHANGES = "changes"
    """Send what was written since the newest restore point."""
    DIFFERENCES = "differences"
    """Compare hashes of both sides, and send what differs."""
    WHOLE = "whole"
    """Send all data to an empty volume."""


def send_mode(replica: Replica, key: str, *, fresh: bool, incremental: bool) -> Send:
    """Returns how to send a disk.

    ``fresh`` says that the disk's volume on the target is new. ``incremental`` says that a dirty bitmap has
    recorded the writes since the newest restore point.
    """
    if fresh:
        return Send.WHOLE
    if replica.draft is not None:
        return Send.DIFFERENCES
    newest = replica.newest
    same_volume = newest is not None and newest.disks.get(key) == replica.volumes[key][0]
    return Send.CHANGES if same_volume and incremental and key not in replica.detoured else Send.DIFFERENCES


def outdated(replica: Replica, sizes: Mapping[str, int]) -> set[str]:
    """Returns the keys of the disks that need a new volume on the target.

    A disk needs one if it has no volume yet, or if it has become smaller than its volume.
    """
    return {
        key for key, size in sizes.items() if key not in replica.volumes or replica.volumes[key][1] > size
    }


def grown(replica: Replica, sizes: Mapping[str, int]) -> set[str]:
    """Returns the disks that are larger than their volume, or may be after an interrupted rollback."""
    known = sizes.keys() & replica.volumes.keys()
    return {key for key in known if replica.volumes[key][1] < sizes[key] or key in replica.detoured}


def with_undo_times(replica: Replica) -> Replica:
    """Returns the record in which each point that undoes a rollback has its ``until``.

    A run's messages show such a point only by the lock in its configuration.
    """
    points = []
    for point in replica.points:
        is_saved = not point.extra and f"lock: {ROLLBACK_LOCK}" in point.config.splitlines()
        points.append(msgspec.structs.replace(point, until=point.at + UNDO_S) if is_saved else point)
    return msgspec.structs.replace(replica, points=tuple(points))


def history(replica: Replica) -> list[Point]:
    """Returns the restore points that the job's retention counts."""
    return [each for each in replica.points if not (each.extra or each.until or each.job)]


def promises(replica: Replica, retained: Collection[str], held: Collection[str]) -> list[Promise]:
    """Returns what was promised about each point. Rules keep the ids ``retained``, and readers ``held``."""
    return [
        Promise(
            Thing.of_state(replica.vmid, each.snapshot),
            each.id in retained,
            each.until,
            each.id in held,
            each.rescue,
        )
        for each in replica.points
    ]


def _without(replica: Replica, permit: Permit) -> tuple[Point, ...]:
    """Returns the points that a permit does not cover."""
    ids = {
        each.id for each in replica.points if not permit.covers(Thing.of_state(replica.vmid, each.snapshot))
    }
    return _only(replica.points, ids)


def _expiring(
    replica: Replica, keep: Retention, held: Collection[str], holds: Holds, given_up: Permit
) -> Permit:
    """Returns the permit for the restore points that have expired by the time of the newest one."""
    newest, regular, expired = replica.points[-1], history(replica), set[str]()
    if regular and regular[-1] is newest:
        has_others = f"[{PREFIX}" in newest.config
        others = in_disks(parse_config(replica.vmid, newest.config), replica.job) if has_others else []
        expired = keep.expired([Dated(each.snapshot, each.at) for each in regular], dated(others))
    retained = {each.id for each in (newest, *regular) if each.snapshot not in expired}
    strays = (each for each in replica.points if each.job)
    retained |= {
        each.id for each in strays if not given_up.covers(Thing.of_state(replica.vmid, each.snapshot))
    }
    return keeping.expired(promises(replica, retained, held), holds, now=newest.at)


def _only(points: Sequence[Point], ids: Collection[str]) -> tuple[Point, ...]:
    """Returns some of the points. Each also counts the bytes of those that go between it and the last one."""
    kept, skipped_bytes = list[Point](), 0
    for point in points:
        if point.id in ids:
            kept.append(msgspec.structs.replace(point, sent_bytes=point.sent_bytes + skipped_bytes))
            skipped_bytes = 0
        elif kept:
            skipped_bytes += point.sent_bytes
    return tuple(kept)


def thinned(
    replica: Replica, keep: Retention, held: Collection[str], now: float, *, is_full: bool = False
) -> tuple[Replica, Permit]:
    """Returns the record without the restore points that give way for lack of space, and their permit."""
    retained = {each.id for each in replica.points if not (each.extra or each.until or each.job == NO_JOB)}
    going = keeping.giving_way(promises(replica, retained, held), thins=keep.gives_way, is_full=is_full)
    if not going.things or replica.before_loss:
        return replica, NOTHING
    return msgspec.structs.replace(replica, points=_without(replica, going), gave_way_at=now), going


def outlasting(replica: Replica) -> Replica:
    """Returns the record of what stays when the job is deleted: undo points, and those of other jobs."""
    points = [
        msgspec.structs.replace(each, job=each.job or replica.job)
        for each in (*replica.inherited, *replica.points)
        if each.until or each.job
    ]
    disks = points[-1].disks if points else {}
    return msgspec.structs.replace(
        replica,
        points=tuple(points),
        volumes={key: (volume, 0) for key, volume in disks.items()},
        snapshots={volume: dict.fromkeys(labels, "") for volume, labels in replica.snapshots.items()},
        kept=(),
        inherited=(),
        before_loss=(),
        session="",
        draft=None,
    )


def completed(
    replica: Replica,
    point: Point,
    keep: Retention,
    held: Collection[str] = (),
    holds: Holds = NO_HOLDS,
    given_up: Permit = NOTHING,
) -> tuple[Replica, Permit]:
    """Returns the replica's record with ``point`` added and the expired points removed, and their permit.

    An extra point displaces only extra points. So a stop never displaces the point that the user wants to
    roll back to. Nor does a point that undoes a rollback, which stays for ``UNDO_S``.
    Older points whose ids are in ``held`` are kept too, because they are being read. A point of
    another job stays unless that job has ``given_up`` on it.
    """
    disks = {key: volume for key, (volume, _) in replica.volumes.items()}
    inherited = (each for each in replica.inherited if {*each.disks.values()} <= {*replica.all_volumes})
    points = (*inherited, *replica.points, msgspec.structs.replace(point, disks=disks))
    missed = things(replica.vmid, (*replica.inherited, *replica.before_loss))
    lost = rules.vanished(missed, found=things(replica.vmid, points))
    replica = with_undo_times(msgspec.structs.replace(replica, points=points, inherited=()))
    expired = _expiring(replica, keep, held, holds, given_up)
    session = "" if point.session else replica.session
    after = msgspec.structs.replace(
        replica,
        points=_without(replica, expired),
        recent=(),
        detoured=(),
        unfinished=(),
        before_loss=(),
        draft=None,
        session=session,
    )
    return after, expired | lost


def renewed(
    replica: Replica, id: str, at: float, config: str, keep: Retention, holds: Holds = NO_HOLDS
) -> Replica | None:
    """Returns the record in which the newest restore point ``id`` has the time ``at``.

    Returns ``None`` if that point has another configuration, or if a new point would let others expire.
    Nor does a point leave its hour or day, for which the rules keep it.
    """
    point = replica.newest
    if point is None or (point.id, point.config) != (id, config) or replica.lent or replica.owed:
        return None
    if point.extra or keep.tells_apart(point.at, at):
        return None
    after = msgspec.structs.replace(
        replica, points=(*replica.points[:-1], msgspec.structs.replace(point, at=at))
    )
    return None if _expiring(after, keep, (), holds, NOTHING).things else after


def sealed(replica: Replica, at: float) -> Replica:
    """Returns the record in which a session's content is a restore point. It displaces no other."""
    base = replica.points[-1]
    point = msgspec.structs.replace(
        base, id=replica.session, at=max(at, base.at + 0.001), sent_bytes=0, extra=True,
        session=replica.session, base=base.bitmap_id, until=0.0,
    )  # fmt: skip
    return msgspec.structs.replace(
        replica, points=(*replica.points, point), before_loss=(), session="", deferred=point.id
    )


def without_volumes(replica: Replica, gone: Collection[str]) -> Replica:
    """Returns the record of a replica that has lost some volumes. Its restore points keep the other disks."""

    def rest(points: Iterable[Point]) -> tuple[Point, ...]:
        disks = ((each, {k: v for k, v in each.disks.items() if v not in gone}) for each in points)
        return tuple(msgspec.structs.replace(point, disks=left) for point, left in disks if left)

    volumes = {key: entry for key, entry in replica.volumes.items() if entry[0] not in gone}
    return msgspec.structs.replace(
        replica,
        volumes=volumes,
        points=rest(replica.points),
        inherited=rest(replica.inherited),
        snapshots={volume: labels for volume, labels in replica.snapshots.items() if volume not in gone},
        kept=tuple(volume for volume in replica.kept if volume not in gone),
    )


def with_found(replica: Replica, found: Mapping[str, Collection[str]]) -> Replica:
    """Returns the record that promises only what the volumes have. ``found`` has their snapshots.

    A volume without the snapshot of its newest restore point has gone back in time, or has other data. The
    next run measures and compares it, and sends the guest's later snapshots again.
    """
    recorded = replica.before_loss or replica.points
    if (owed := replica.owed) is not None:
        found = {volume: {*names, owed.snapshot} for volume, names in found.items()}
    points = []
    for point in recorded:
        disks = {k: v for k, v in point.disks.items() if v not in found or point.snapshot in found[v]}
        points += [msgspec.structs.replace(point, disks=disks)] if disks else []
    if tuple(points) == replica.points:
        return replica
    after, volumes = replica, dict(replica.volumes)
    for key, (volume, _) in replica.volumes.items():
        own = [point for point in recorded if volume in point.disks.values()]
        if volume not in found or not own or own[-1].snapshot in found[volume]:
            continue
        since = max((point.at for point in own if point.snapshot in found[volume]), default=0.0)
        labels = {
            name: label if name in found[volume] and float(label.partition("/")[0] or 0) <= since else ""
            for name, label in replica.snapshots.get(volume, {}).items()
        }
        after, volumes[key] = detoured(with_labels(after, volume, labels), key), (volume, 0)
    before_loss = () if tuple(points) == recorded else recorded
    return msgspec.structs.replace(after, points=tuple(points), volumes=volumes, before_loss=before_loss)


def detoured(replica: Replica, key: str) -> Replica:
    """Returns the record that makes the next run compare the whole disk ``key``."""
    if (draft := replica.draft) is not None:
        others = {other: blocks for other, blocks in draft.suspects.items() if other != key}
        draft = msgspec.structs.replace(draft, suspects=others)
    return msgspec.structs.replace(replica, detoured=tuple(sorted({*replica.detoured, key})), draft=draft)


def undrafted(replica: Replica) -> Replica:
    """Returns the record without its draft. If it had one, the next run compares all disks."""
    if replica.draft is None:
        return replica
    return msgspec.structs.replace(replica, draft=None, detoured=tuple(sorted(replica.volumes)))


def without_point(replica: Replica, id: str) -> Replica:
    """Returns the record of a replica that has lost one of several restore points.

    Without its newest point, a replica is as after an interrupted run: its volumes and the guest's snapshots
    may be ahead of the point that is now the newest. So the next run measures and compares the volumes.
    """
    points, before_loss = (
        tuple(point for point in each if point.id != id) for each in (replica.points, replica.before_loss)
    )
    after = msgspec.structs.replace(replica, points=points, before_loss=before_loss)
    if after.newest is None or after.newest == replica.newest:
        return after
    sections = after.newest.config.splitlines()
    later = {name for labels in replica.snapshots.values() for name in labels if f"[{name}]" not in sections}
    return msgspec.structs.replace(
        after,
        volumes={key: (volume, 0) for key, volume in after.newest.disks.items()},
        detoured=tuple(after.newest.disks),
        draft=None,
        recent=tuple(sorted({*replica.recent, *later})),
    )


def with_labels(replica: Replica, volume: str, labels: Labels) -> Replica:
    """Returns the record in which a volume has just these snapshots of the guest."""
    snapshots = {name: each for name, each in {**replica.snapshots, volume: labels}.items() if each}
    return msgspec.structs.replace(replica, snapshots=snapshots)


def renamed(replica: Replica, name: Callable[[str], str]) -> Replica:
    """Returns the record in which ``name`` has replaced the id of each volume."""
    return msgspec.structs.replace(
        replica,
        volumes={key: (name(volume), size) for key, (volume, size) in replica.volumes.items()},
        all_volumes=tuple(map(name, replica.all_volumes)),
        points=tuple(each.renamed(name) for each in replica.points),
        before_loss=tuple(each.renamed(name) for each in replica.before_loss),
        inherited=tuple(each.renamed(name) for each in replica.inherited),
        snapshots={name(volume): labels for volume, labels in replica.snapshots.items()},
        kept=tuple(map(name, replica.kept)),
    )


def find_point(replica: Replica, id: str) -> Point | None:
    """Returns the restore point with this id, or the newest one for an empty id."""
    return next((point for point in replica.points if point.id == id), None) if id else replica.newest


def space(replica: Replica) -> dict[str, int]:
    """Estimate how many bytes the removal of each restore point would free. Returns the sizes by point id.

    A point takes up space for the data that the following point has overwritten. So the estimate is the
    following point's ``sent_bytes``. The newest point shares all data with the volumes, so its estimate is 0.
    """
    next_sent = [point.sent_bytes for point in replica.points[1:]]
    return {point.id: size for point, size in zip(replica.points, [*next_sent, 0], strict=False)}


def orphaned_snapshots(replica: Replica, volume: str, snapshots: Collection[str]) -> list[str]:
    """Returns a volume's ``replica-…`` snapshots that belong to no restore point."""
    points = (*replica.inherited, *replica.points)
    referenced = {point.snapshot for point in points if volume in point.disks.values()}
    referenced |= replica.snapshots.get(volume, {}).keys()
    return sorted(name for name in snapshots if name.startswith(PREFIX) and name not in referenced)


def unneeded(replica: Replica) -> list[str]:
    """Returns the replica's volumes that belong to no current disk, restore point or snapshot."""
    used = {volume for point in (*replica.inherited, *replica.points) for volume in point.disks.values()}
    used |= {volume for volume, _ in replica.volumes.values()} | {*replica.kept}
    return [volume for volume in replica.all_volumes if volume not in used]


def released(replica: Replica, parts: Iterable[Thing]) -> Permit:
    """Returns the permit for those of some volumes and snapshots that a replica's record does not need."""
    points = (*replica.inherited, *replica.points)
    snapshots = {(volume, point.snapshot) for point in points for volume in point.disks.values()}
    for volume, labels in replica.snapshots.items():
        snapshots |= {(volume, name) for name, label in labels.items() if label}
    needed = {*replica.all_volumes}.difference(unneeded(replica))
    listed = [Thing.of_snapshot(volume, name) for volume, name in snapshots if volume in needed]
    return rules.released(parts, listed=[*listed, *map(Thing.of_volume, needed)])


def aside_id(vmid: int, taken: Collection[str]) -> str:
    """Returns the id for a replica that is set aside."""
    return next(id for number in itertools.count(ASIDE) if (id := f"{vmid}-{number}") not in taken)


def things(vmid: int, points: Iterable[Point]) -> set[Thing]:
    """Returns some restore points, as a permit names them."""
    return {Thing.of_state(vmid, each.snapshot) for each in points}


def states(replica: Replica) -> set[Thing]:
    """Returns all restore points that a record lists, also those that can't be used at present."""
    return things(replica.vmid, (*replica.inherited, *replica.before_loss, *replica.points))


def unfinished(replica: Replica | None) -> Permit:
    """Returns the permit for what a first run has begun. It covers nothing once a run is complete."""
    return rules.scratch(states(replica) if replica and not replica.points else ())


def vanished(replica: Replica, after: Replica) -> Permit:
    """Returns the permit for the restore points that the volumes lack. ``after`` has those that are left."""
    return rules.vanished(states(replica), found=things(after.vmid, (*after.inherited, *after.points)))
