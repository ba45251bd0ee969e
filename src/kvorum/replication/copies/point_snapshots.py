"""Turns the restore points of a promoted replica into snapshots of its guest, or deletes them.

A restore point is a snapshot inside a volume, and is not replicated. It keeps its id, and its job's retention
still covers it. It migrates with its guest, unless the old disks become its job's replica. A point that
undoes a recent rollback has the only copy of its data, so it is replicated like the user's snapshots.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core.features import TODAYS_FORMS
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import replicas as keeping
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.keep.replicas import Holds, Promise
from kvorum.core.task_lines import detail
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Node, ReplicaDisk, Verdict, Way
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.snapshot_tree import awake
from kvorum.guests.operations.migration.copies import Protection
from kvorum.guests.operations.migration.request import Request
from kvorum.guests.operations.snapshots.disks import present_disks, snapshots_of, unlisted
from kvorum.guests.placement import offers
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rules import judge
from kvorum.replication.records import carried, contents
from kvorum.replication.records.config import Job
from kvorum.replication.records.holds import of_cluster
from kvorum.replication.records.replica import NO_JOB, PREFIX, Point, Replica, history
from kvorum.replication.records.retention import Dated, dated, in_disks, oldest_first
from kvorum.storage import Storages
from kvorum.storage.images import qcow2_snapshots
from kvorum.storage.snapshot_cost import has_slow_snapshots, is_short
from kvorum.store import Store
from kvorum.store.node_versions import node_versions

UNDO_NOTE = "The disks before going back to a replica"
_POINT = re.compile(rf"{PREFIX}[0-9a-f]{{16}}")


class CopyJudge:
    """Judges the guests of a lost node against copies on this node. Reads the node's facts once."""

    def __init__(self, store: Store, lost_node: str) -> None:
        file = store.read("storage.cfg")
        self._storages = contents.storage_entries(file.text if file is not None else "")
        self._node, self._lost_node = Node(store.node, offers.of_node(store, store.node)), lost_node

    def verdict(
        self, config: GuestConfig, disks: Mapping[str, ReplicaDisk], snapshots: Collection[str] = ()
    ) -> Verdict:
        """Returns the verdict. Its configuration has these disks and snapshots, and no lock."""
        guest = Guest(config, self._lost_node, self._storages)
        verdict = judge(guest, replace(self._node, replica=disks, snapshots=snapshots), Way.FAILOVER)
        return replace(verdict, config=awake(verdict.config))


def disks_of(replica: Replica, point: Point) -> dict[str, ReplicaDisk]:
    """Returns the volume of each disk in a restore point."""
    sizes = dict(replica.volumes.values())
    return {key: ReplicaDisk(volume, sizes.get(volume, 0)) for key, volume in point.disks.items()}


def _note(point: Point, job: str, *, expires: bool) -> str:
    if point.until:
        return UNDO_NOTE
    if point.job == NO_JOB:
        return tree.point_note(job, expires=False)
    return tree.point_note(point.job or job, expires=expires or bool(point.job))


def _promised(point: Point) -> dict[str, str]:
    """Returns the settings in which a point's snapshot has its expiry and its disks' ids."""
    expiry = tree.expiry(point.snapshot, until=int(point.until)) if point.until else {}
    ids = ",".join(f"{key}={id}" for key, id in sorted(point.ids.items()))
    return expiry | ({tree.IDS: ids} if ids else {})


def storable(store: Store, replica: Replica) -> Replica:
    """Returns a replica with only what every node can read when its points have become snapshots."""
    if node_versions(store).all_have(TODAYS_FORMS):
        return replica
    points = tuple(msgspec.structs.replace(each, ids={}) for each in replica.points)
    return msgspec.structs.replace(replica, points=points)


def across_failover(
    replica: Replica, job: Job | None, *, is_in_sync: bool, keeps_newest: bool
) -> list[Point]:
    """Returns the restore points that survive a failover."""
    *earlier, newest = replica.points
    keeps_history = not is_in_sync or job is None or job.points > 1
    points = [each for each in earlier if keeps_history or each.until or each.job]
    if keeps_newest or (job is not None and job.points > 1 and not newest.extra and replica.owed is None):
        points.append(newest)
    return points


def with_points(
    judge: CopyJudge, config: GuestConfig, replica: Replica, points: Sequence[Point], *, expires: bool
) -> GuestConfig:
    """Returns the configuration with a snapshot for each of these restore points.

    A restore point has no state of a shared disk, so its snapshot leaves that disk out. A rollback then keeps
    the disk as an unused one. If the guest has kept snapshots, the restore points are a tree of their own.
    """
    parent, is_apart = "", bool(tree.snapshots(config))
    for point in points:
        earlier = parse_config(replica.vmid, point.config)
        point_config = judge.verdict(earlier, disks_of(replica, point)).config
        point_config = point_config.edit({}, frozenset(tree.disks(point_config).keys() - point.disks.keys()))
        text = _note(point, replica.job, expires=expires)
        with_snapshot = tree.begun(point_config, point.snapshot, int(point.at), text)
        section = dict(tree.snapshot(with_snapshot, point.snapshot).settings) | _promised(point)
        del section["snapstate"]
        if parent:
            section["parent"] = parent
        added = tree.Snapshot(config.vmid, point.snapshot, section, text, tree.raw_lines(earlier))
        config, parent = tree.with_snapshot(config, added), point.snapshot
    return config.edit({"parent": parent}) if parent and not is_apart else config


def with_lost_snapshots(config: GuestConfig, replica: Replica, shared: Collection[str]) -> GuestConfig:
    """Returns the configuration with the snapshots that the guest has lost since it left a replica's history.

    A snapshot with a shared disk stays lost, because it was deleted from that disk.
    """
    assert replica.newest is not None
    then = parse_config(config.vmid, replica.newest.config)
    incomplete = {
        ref.snapshot
        for ref in volume_references(then)
        if ref.is_owned and ref.volume.storage in shared and not is_cloudinit(ref.disk)
    }
    lost = carried.holding(then, shared, replica).names - tree.snapshots(config).keys() - incomplete
    for name in sorted(lost):
        snapshot = tree.snapshot(then, name)
        settings = {key: value for key, value in snapshot.settings.items() if key != "parent"}
        settings |= {"parent": snapshot.parent} if snapshot.parent in lost else {}
        config = tree.with_snapshot(config, replace(snapshot, settings=settings))
    parent = then.settings.get("parent", "")
    return config.edit({"parent": parent}) if parent in lost else config


# Migrations


def staying_points(config: GuestConfig, job: Job, jobs: Iterable[Job]) -> set[str]:
    """Returns the restore points in a guest's disks that the job's new replica takes over in a migration.

    Another job's points stay only if that job has the same rules, or else they would expire at other times.
    """
    alike = (each for each in jobs if each.vmid == job.vmid and each.retention == job.retention)
    return {point.name for each in alike for point in in_disks(config, each.id)}


def left_behind(config: GuestConfig, request: Request, shared: Collection[str]) -> Protection | None:
    """Returns the plan for the points in local disks that neither migrate nor join a job's new replica."""
    migrating = tree.names_of(parse_config(config.vmid, request.config))
    staying = [
        each.name
        for each in oldest_first(tree.restore_points(config))
        if each.name not in migrating and each.disks
        if all(disk.volume and disk.volume.storage not in shared for disk in each.disks.values())
    ]
    return Protection("", staying=staying, permit=_passed_on(config.vmid, staying)) if staying else None


def _passed_on(vmid: int, staying: Iterable[str]) -> Permit:
    """Returns the permit for the points that the migration's intent passes to a replica on this node."""
    return rules.recorded(Thing.of_state(vmid, name) for name in staying)


def across_migration(
    job: Job,
    config: GuestConfig,
    request: Request,
    keys: Collection[str],
    replica: Replica | None,
    holds: Holds,
    log: TaskLog,
) -> Protection:
    """Decide which restore points survive a migration to a job's target, and log the others.

    ``keys`` are the disks that become the new replica, and ``replica`` is the one on the target. A job with
    one restore point keeps no history, so the moment of the move replaces it. A point that undoes a recent
    rollback stays, and so do the points of other jobs. Raises ``GuestError`` if one would be lost.
    """
    files = {config.disks[key].file for key in keys}
    migrating = tree.names_of(parse_config(config.vmid, request.config))
    here = [each for each in oldest_first(tree.restore_points(config)) if each.name not in migrating]
    points = replica.points if replica else ()
    regular = history(replica) if replica else []
    own = dated(each for each in here if tree.point_job(each) == job.id)
    there = [Dated(each.snapshot, int(each.at)) for each in regular]
    unkept = (
        job.retention.expired(there, own, now=time.time())
        if job.points > 1
        else {each.name for each in (*own, *there)}
    )
    unkept |= {each.snapshot for each in points if each.extra}
    # The new replica takes a former disk over with its points, and removes it when they expire there.
    unkept -= {each.name for each in here if not files >= {disk.file for disk in each.disks.values()}}
    rescues = {each.name: 0.0 for each in here} | {each.snapshot: each.rescue for each in points}
    permit = _expired(config.vmid, rescues, unkept, holds)
    going = {each.part for each in permit.things}
    expired = going & {each.name for each in (*own, *(there if job.points > 1 else ()))}
    for name in sorted(expired):
        log.line(detail(f"the replica '{name}' has expired, because job {job.id} keeps {job.retention}"))
    arriving, unseeded = list[tree.Snapshot](), list[tree.Snapshot]()
    seeds: dict[str, list[tuple[str, str]]] = {}
    for point in (each for each in points if each.snapshot not in going):
        if not _can_arrive(point, config, request):
            raise GuestError(
                f"the migration would lose the earlier replica {point.id} of job {job.id}, because its "
                f"volumes can't pass to {config.label}; choose another node, wait until that replica has "
                f"expired, or delete it (see '{config.type.timeline(config.vmid)}')"
            )
        note = _note(point, job.id, expires=True)
        former = _other_volumes(point, config, request)
        seeded = {
            key: point.disks[key]
            for key in sorted((point.disks.keys() - former.keys()) & config.disks.keys() & {*STATE_DISKS})
        }
        parent = arriving[-1].name if arriving else ""
        arriving.append(_as_snapshot(point, config, former, note, parent))
        unseeded.append(_as_snapshot(point, config, former | seeded, note, parent))
        for key, volume in seeded.items():
            seeds.setdefault(key, []).append((volume, point.snapshot))
    staying = [each.name for each in here if each.name not in going]
    permit |= _passed_on(config.vmid, staying)
    return Protection(job.id, {}, arriving, seeds, staying, permit, extra=job.points > 1, unseeded=unseeded)


def _expired(vmid: int, points: Mapping[str, float], unkept: Collection[str], holds: Holds) -> Permit:
    """Returns the permit for the ``unkept`` points that nothing holds. ``points`` has ``Promise.rescue``."""
    promises = (
        Promise(Thing.of_state(vmid, name), name not in unkept, rescue=rescue)
        for name, rescue in points.items()
    )
    return keeping.expired(promises, holds, now=0.0)


def _can_arrive(point: Point, config: GuestConfig, request: Request) -> bool:
    """Returns whether the guest's volumes on the target will have a restore point with all its disks."""
    former = _other_volumes(point, config, request)
    copied = {disk.key for disk in request.disks if not disk.shared}

    def has(key: str) -> bool:
        is_seeded = key in STATE_DISKS and key in copied  # the target copies the snapshot to a new volume
        return key in former or is_seeded or point.disks[key] == request.copies.get(key)

    return all(map(has, point.disks))


def _other_volumes(point: Point, config: GuestConfig, request: Request) -> dict[str, str]:
    """Returns a restore point's volumes by key, except those of the guest's disks with the same keys."""
    now = {name: key for key, name in request.copies.items() if key in config.disks}
    moved = {key: now[name] for key, name in point.disks.items() if now.get(name, key) != key}
    return _former_volumes(point, config, request) | {
        key: config.disks[new].file for key, new in moved.items()
    }


def _former_volumes(point: Point, config: GuestConfig, request: Request) -> dict[str, str]:
    """Returns a restore point's volumes that become none of the guest's disks, as after a restore, by key.

    The guest takes them over under their names. So none may have the name of a volume that migrates. An EFI
    disk or a TPM is among them only if the guest has no such disk any more.
    """
    taken = {*request.copies.values(), *(ref.disk.file for ref in volume_references(config))}
    then, now = parse_config(config.vmid, point.config).disks, config.disks
    alike = {
        key
        for key in then.keys() & now.keys() & {*STATE_DISKS}
        if then[key].options.get("efitype") == now[key].options.get("efitype")
    }
    return {key: name for key, name in point.disks.items() if name not in taken and key not in alike}


def _as_snapshot(
    point: Point, config: GuestConfig, former: Mapping[str, str], note: str, parent: str
) -> tree.Snapshot:
    """Returns a restore point as a snapshot of the guest's disks, or of their ``former`` volumes.

    It leaves out all other disks.
    """
    then = parse_config(config.vmid, point.config)
    volumes = {key: disk.file for key, disk in config.disks.items()} | {**former}
    disks = {
        key: str(Disk(volumes[key], {k: v for k, v in disk.options.items() if k != "format"}))
        for key, disk in then.disks.items()
        if key in point.disks and key in volumes
    }
    then = then.edit(disks, frozenset({*tree.disks(then), *point.disks} - disks.keys()))
    section = tree.snapshot(tree.begun(then, point.snapshot, int(point.at), ""), point.snapshot).settings
    settings = {key: value for key, value in section.items() if key not in ("snapstate", "parent")}
    settings |= _promised(point) | ({"parent": parent} if parent else {})
    return tree.Snapshot(
        config.vmid, point.snapshot, dict(sorted(settings.items())), note, tree.raw_lines(then)
    )


def removal(vmid: int, *, stays_in_sync: bool = False) -> Operation:
    """Returns the operation that removes restore points from a guest's disks. A mark stays true."""
    return Operation(
        Kind.CLEAN_UP, vmid, Origin.REPLICATION, "remove earlier replicas", stays_in_sync=stays_in_sync,
        keeps_content=True,
    )  # fmt: skip


async def expire(
    manager: GuestManager, storages: Storages, job: Job, in_replica: Sequence[Dated], log: TaskLog
) -> bool:
    """Delete the restore points in a guest's disks that have expired, or that give way for lack of space.

    Returns whether any has given way. Raises ``KvorumError``; the next call goes on.
    """
    vmid, registry = job.vmid, manager.registry

    def deletable() -> list[tree.Snapshot]:
        config = registry.config(vmid)
        return [] if config.lock or config.template else in_disks(config, job.id)

    here = deletable()
    unkept = job.retention.expired(in_replica, dated(here))
    permit = _expired(vmid, {each.name: 0.0 for each in here}, unkept, of_cluster(manager.store))
    expired = {each.part for each in permit.things}
    rest = [
        Promise(Thing.of_state(vmid, name), name not in expired)
        for name, _ in (*dated(here), *in_replica[-1:])
    ]
    middle = keeping.giving_way(rest, thins=job.retention.gives_way, is_full=False)
    if middle.things and await _needs_room(manager, storages, vmid, here):
        permit |= middle
    doomed = {each.part for each in permit.things}
    quick = {each.name: await _quick(storages, each.disks) for each in here if each.name in doomed}
    # Another clean-up is worth waiting for. A migration or a backup may take hours, or wait for this run.
    busy = manager.gate.busy(vmid)
    if not quick or (busy is not None and busy.kind is not Kind.CLEAN_UP):
        return False
    async with manager.gate.hold(removal(vmid, stays_in_sync=not any(quick.values()))):
        for snapshot in (each for each in deletable() if each.name in quick):
            if manager.gate.needs_snapshot(vmid, snapshot.name):
                continue
            disks, name = await present_disks(manager, storages, vmid), snapshot.name
            parts = rules.parts_of(permit, Thing.of_state(vmid, name), snapshots_of(snapshot.disks, name))
            await disks.delete(await _quick(storages, snapshot.disks), name, parts, log)
            config = registry.config(vmid)
            await registry.replace(config, tree.deleted(config, name), who="root@pam", permit=permit)
            if name in expired:
                log.line(
                    detail(f"the replica '{name}' has expired, because job {job.id} keeps {job.retention}")
                )
            else:
                log.warn(f"the earlier replica '{name}' has given way, because its storage is nearly full")
    return doomed != expired


async def _needs_room(
    manager: GuestManager, storages: Storages, vmid: int, points: Sequence[tree.Snapshot]
) -> bool:
    """Returns whether the points' storage is nearly full, and the guest has no spent point left on it."""
    if not await is_short(storages, {disk.file for each in points for disk in each.disks.values()}):
        return False
    spent = await spent_in_disks(manager, storages, vmid)
    return not await is_short(storages, {str(volume) for volume, _ in spent})


async def spent_in_disks(manager: GuestManager, storages: Storages, vmid: int) -> list[tuple[VolumeId, str]]:
    """Returns the former restore points in a guest's qcow2 images, each image's oldest first."""
    config, shared = manager.registry.config(vmid), contents.read_shared_storages(manager.store)
    spent = []
    for volume in {ref.volume for ref in volume_references(config) if ref.is_owned}:
        if volume.storage in shared or config.template or not volume.name.endswith(".qcow2"):
            continue
        kind, listed = storages.of(volume), tree.snapshots(config)
        table = await kind.access(qcow2_snapshots.table, kind.file(volume))
        names = (name.decode(errors="replace") for name, _ in table or ())
        spent += [(volume, name) for name in names if _POINT.fullmatch(name) and name not in listed]
    return spent


async def _quick(storages: Storages, disks: Mapping[str, Disk]) -> dict[str, Disk]:
    """Returns the disks that lose a restore point at once. The others keep it for ``SpentPoints``."""
    return {key: disk for key, disk in disks.items() if not await has_slow_snapshots(storages, disk.file)}


async def delete_point_snapshots(
    manager: GuestManager, storages: Storages, replica: Replica, log: TaskLog
) -> None:
    """Delete a replica's restore points and snapshots from the guest's volumes, unless the guest lists them.

    The caller holds the guest's mutex. Raises ``KvorumError``.
    """
    config = manager.registry.config(replica.vmid)
    snapshots = await present_disks(manager, storages, replica.vmid)
    for point in replica.points:
        if point.snapshot not in tree.snapshots(config):
            disks = {key: disk for key, disk in config.disks.items() if disk.file in point.disks.values()}
            permit = unlisted(config, point.disks.values(), point.snapshot)
            await snapshots.delete(
                disks if config.template else await _quick(storages, disks), point.snapshot, permit, log
            )
    used = {ref.disk.file for ref in volume_references(config)}
    for volume in used & replica.snapshots.keys():
        labels = replica.snapshots[volume]
        names = {*labels, *(point.snapshot for point in replica.points if volume in replica.kept)}
        for name in () if carried.is_memory(labels) else sorted(names - tree.snapshots(config).keys()):
            await snapshots.delete({volume: Disk(volume, {})}, name, unlisted(config, [volume], name), log)
