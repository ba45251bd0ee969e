"""Turns the restore points of a promoted replica into snapshots of its guest, or deletes them.

A restore point is a snapshot inside a volume, so it can't follow the guest's replica to another node. After a
failover, the snapshots stay until the user deletes them. After a migration, they still count as the job's
restore points, and expire like the others. A point that undoes a recent rollback has the only copy of its
data, so it becomes an ordinary snapshot, which is replicated and migrates.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from kvorum.core.task_lines import detail
from kvorum.guests import snapshot_tree as tree
from kvorum.guests.config import Disk, GuestConfig
from kvorum.guests.config.devices import STATE_DISKS
from kvorum.guests.config.drives import is_cloudinit
from kvorum.guests.config.references import volume_references
from kvorum.guests.configs import parse_config
from kvorum.guests.fit import Node, ReplicaDisk, Verdict, Way
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.guests.snapshot_tree import awake
from kvorum.interface import TaskLog
from kvorum.lifecycle.manager import GuestManager
from kvorum.operations.migration.copies import Protection
from kvorum.operations.migration.request import Request
from kvorum.operations.snapshots.disks import present_disks
from kvorum.placement import offers
from kvorum.placement.guest import Guest
from kvorum.placement.rules import judge
from kvorum.replication.records import carried, contents
from kvorum.replication.records.config import Job
from kvorum.replication.records.replica import Point, Replica
from kvorum.replication.transfer.storages import has_slow_snapshots
from kvorum.storage import Storages
from kvorum.store import Store

MAX_SNAPSHOTS = 100
"""The most restore points that a migration, or a failover with a TPM, turns into snapshots.

Each enlarges the guest's configuration, and its TPM state may have to be copied before the guest can run.
"""
UNDO_NOTE = "The disks before going back to a restore point"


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
    return UNDO_NOTE if point.undoes_rollback(time.time()) else tree.point_note(job, expires=expires)


def across_failover(replica: Replica, log: TaskLog, *, keeps_history: bool, has_tpm: bool) -> list[Point]:
    """Returns the earlier restore points that survive a failover, and warns about those beyond the limit."""
    points = [each for each in replica.points[:-1] if keeps_history or each.undoes_rollback(time.time())]
    if has_tpm and (lost := points[:-MAX_SNAPSHOTS]):
        log.warn(
            f"the restore points of job {replica.job} with the ids {', '.join(each.id for each in lost)} are "
            f"lost, because a VM with a TPM keeps only {MAX_SNAPSHOTS} as snapshots"
        )
        return points[-MAX_SNAPSHOTS:]
    return points


def with_points(
    judge: CopyJudge, config: GuestConfig, replica: Replica, points: Sequence[Point]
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
        text = _note(point, replica.job, expires=False)
        with_snapshot = tree.begun(point_config, point.snapshot, int(point.at), text)
        section = dict(tree.snapshot(with_snapshot, point.snapshot).settings)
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


def expiring(config: GuestConfig, job: str) -> list[tree.Snapshot]:
    """Returns the snapshots that a migration has made of a job's restore points, the oldest first."""
    snapshots = _oldest_first(tree.restore_points(config))
    return [each for each in snapshots if each.description.strip() == tree.point_note(job, expires=True)]


def _oldest_first(snapshots: Mapping[str, tree.Snapshot]) -> list[tree.Snapshot]:
    """Sorts snapshots by their times. Within one second, a parent comes before its child."""

    def age(snapshot: tree.Snapshot) -> tuple[int, int]:
        ancestors, parent = 0, snapshot.parent
        while parent in snapshots and ancestors < len(snapshots):
            ancestors, parent = ancestors + 1, snapshots[parent].parent
        return snapshot.taken_at, ancestors

    return sorted(snapshots.values(), key=age)


def across_migration(
    job: Job,
    config: GuestConfig,
    request: Request,
    keys: Collection[str],
    replica: Replica | None,
    log: TaskLog,
) -> Protection:
    """Decide which restore points survive a migration to a job's target, and log the others.

    ``keys`` are the disks that become the new replica, and ``replica`` is the one on the target. The newest
    ``job.points`` stay. A job with one restore point keeps no history, so the moment of the move replaces it.
    A point that undoes a recent rollback stays too.
    """
    files = {config.disks[key].file for key in keys}
    here = [
        each
        for each in _oldest_first(tree.restore_points(config))
        if each.disks and files >= {disk.file for disk in each.disks.values()}
    ]
    points = replica.points if replica else ()
    undoing = [each for each in points if each.undoes_rollback(time.time())]
    there = [each for each in points if not each.extra and each not in undoing] if job.points > 1 else []
    times = {each.name: each.taken_at for each in here} | {each.snapshot: int(each.at) for each in there}
    newest = sorted(times, key=times.__getitem__)[-job.points :] if job.points > 1 else []
    own = {each.snapshot for each in there} | {each.name for each in expiring(config, job.id)}
    expired = own.intersection(times).difference(newest)
    for name in sorted(expired):
        log.line(detail(f"restore point '{name}' has expired, because job {job.id} keeps {job.points}"))
    arriving: list[tree.Snapshot] = []
    seeds: dict[str, list[tuple[str, str]]] = {}
    wanted = [each for each in points if each in undoing or (each in there and each.snapshot in newest)]
    usable = [each for each in wanted if replica and _can_arrive(each, replica, config, request)][
        -MAX_SNAPSHOTS:
    ]
    for point in usable:
        note = _note(point, job.id, expires=True)
        arriving.append(_as_snapshot(point, config, note, arriving[-1].name if arriving else ""))
        for key in sorted(point.disks.keys() & config.disks.keys() & {*STATE_DISKS}):
            seeds.setdefault(key, []).append((point.disks[key], point.snapshot))
        for key in sorted(point.disks.keys() - config.disks.keys()):
            log.warn(
                f"restore point {point.id} loses {key}, because the {config.type.noun} no longer has that "
                "disk"
            )
    if lost := [each.id for each in wanted if each not in usable]:
        why = f"the {config.type.noun} does not use the volumes that hold them"
        why = (
            f"a {config.type.noun} keeps only {MAX_SNAPSHOTS} as snapshots"
            if len(usable) == MAX_SNAPSHOTS
            else why
        )
        log.warn(f"the restore points of job {job.id} with the ids {', '.join(lost)} are lost, because {why}")
    staying = [each.name for each in here if each.name in newest]
    return Protection(job.id, {}, arriving, seeds, staying, expired, extra=job.points > 1)


def _can_arrive(point: Point, replica: Replica, config: GuestConfig, request: Request) -> bool:
    """Returns whether the guest's disks on the target will have a restore point's snapshot."""
    newest = replica.newest.disks if replica.newest is not None else {}
    then, keys = parse_config(config.vmid, point.config).disks, point.disks.keys() & config.disks.keys()
    copied = {disk.key for disk in request.disks if not disk.shared}

    def has(key: str) -> bool:
        if key in STATE_DISKS and key in copied:  # a new volume, to which the target copies the snapshot
            return key in then and then[key].options.get("efitype") == config.disks[key].options.get(
                "efitype"
            )
        return key in request.copies and point.disks[key] == newest.get(key)

    return bool(keys) and all(map(has, keys))


def _as_snapshot(point: Point, config: GuestConfig, note: str, parent: str) -> tree.Snapshot:
    """Returns a restore point as a snapshot of the guest's present disks. It leaves out all other disks."""
    then = parse_config(config.vmid, point.config)
    disks = {
        key: str(Disk(config.disks[key].file, {k: v for k, v in disk.options.items() if k != "format"}))
        for key, disk in then.disks.items()
        if key in point.disks and key in config.disks
    }
    then = then.edit(disks, frozenset({*tree.disks(then), *point.disks} - disks.keys()))
    section = tree.snapshot(tree.begun(then, point.snapshot, int(point.at), ""), point.snapshot).settings
    settings = {key: value for key, value in section.items() if key not in ("snapstate", "parent")}
    settings |= {"parent": parent} if parent else {}
    return tree.Snapshot(
        config.vmid, point.snapshot, dict(sorted(settings.items())), note, tree.raw_lines(then)
    )


def removal(vmid: int, *, stays_in_sync: bool = False) -> Operation:
    """Returns the operation that removes restore points from a guest's disks. A mark stays true."""
    return Operation(
        Kind.CLEAN_UP, vmid, Origin.REPLICATION, "remove restore points", stays_in_sync=stays_in_sync,
        keeps_content=True,
    )  # fmt: skip


async def expire(
    manager: GuestManager, storages: Storages, job: Job, times: Sequence[int], log: TaskLog
) -> None:
    """Delete the ``expiring`` snapshots that are not among a job's newest restore points.

    ``times`` are those of the restore points on the target. Raises ``KvorumError``; the next call goes on.
    """
    vmid, registry = job.vmid, manager.registry

    def oldest() -> tree.Snapshot | None:
        config = registry.config(vmid)
        if config.lock or config.template or not (kept := expiring(config, job.id)):
            return None
        newer = len(kept) - 1 + sum(at >= kept[0].taken_at for at in times)
        return kept[0] if newer >= job.points else None

    # Another clean-up is worth waiting for. A migration or a backup may take hours, or wait for this run.
    busy = manager.gate.busy(vmid)
    if oldest() is None or (busy is not None and busy.kind is not Kind.CLEAN_UP):
        return
    held = [await _quick(storages, each.disks) for each in expiring(registry.config(vmid), job.id)]
    async with manager.gate.hold(removal(vmid, stays_in_sync=not any(held))):
        while (snapshot := oldest()) is not None:
            disks = await present_disks(manager, storages, vmid)
            await disks.delete(await _quick(storages, snapshot.disks), snapshot.name, log)
            config = registry.config(vmid)
            await registry.replace(config, tree.deleted(config, snapshot.name), who="root@pam")
            log.line(
                detail(
                    f"restore point '{snapshot.name}' has expired, because job {job.id} keeps {job.points}"
                )
            )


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
            await snapshots.delete(
                disks if config.template else await _quick(storages, disks), point.snapshot, log
            )
    used = {ref.disk.file for ref in volume_references(config)}
    for volume in used & replica.snapshots.keys():
        labels = replica.snapshots[volume]
        names = {*labels, *(point.snapshot for point in replica.points if volume in replica.kept)}
        for name in () if carried.is_memory(labels) else sorted(names - tree.snapshots(config).keys()):
            await snapshots.delete({volume: Disk(volume, {})}, name, log)
