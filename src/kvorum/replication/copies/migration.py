"""Lets a migration reuse the guest's replica on the destination node, so that only changes are sent.

After the migration, the guest's disks on its old node become the new replica.
"""

from __future__ import annotations

import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Collection
from dataclasses import replace
from functools import partial
from typing import Protocol

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import plain_text
from kvorum.core.errors import KvorumError
from kvorum.core.keep.permit import Permit
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.disk_ids import Ids
from kvorum.guests.operations.migration.copies import Copies, Copy, LeavesSync, Protection, Turn
from kvorum.guests.operations.migration.request import Request
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.volumes.unfinished import Departure
from kvorum.replication.copies.point_snapshots import across_migration, left_behind, staying_points, storable
from kvorum.replication.copies.survey import Survey
from kvorum.replication.records import carried, holds, primary
from kvorum.replication.records.config import Job, jobs, sync_job
from kvorum.replication.records.contents import read_shared_storages
from kvorum.replication.records.obstacles import NOT_IN_SYNC, session_keys
from kvorum.replication.records.record import Promotion
from kvorum.replication.records.replica import Point, Replica, with_undo_times
from kvorum.replication.sync.turn import SyncTurn
from kvorum.replication.transfer.old_disks import keep_as_replica, keep_points
from kvorum.replication.transfer.progress import reporting
from kvorum.replication.transfer.source import Sender, bitmap_prefix, replicated
from kvorum.replication.transfer.target import Lent, Receiver
from kvorum.storage import Storages
from kvorum.store import Edit, File

INTERRUPTING_TRIES = 3
"""How often the making of a replica from old disks may discard a first copy, which must finish some time."""


class Run(Protocol):
    """Runs a job and waits until it ends. With ``extra``, the restore point displaces no other."""

    async def __call__(self, id: str, on_line: Callable[[str], None], /, *, extra: bool) -> None: ...


class ReplicaCopies(Copies):
    """Lets migrations from this node reuse a guest's replica instead of copying whole disks."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        points: PointsInTime,
        sender: Sender,
        receiver: Receiver,
        run: Run,
        settle: Callable[[int], Awaitable[None]],
        survey: Callable[[int], Awaitable[Survey]],
        standing: Callable[[int], str],
    ) -> None:
        """``settle`` completes a guest's last move to this node. ``standing`` is ``Sessions.standing``."""
        self._standing = standing
        self._settle = settle
        self._manager = manager
        self._storages = storages
        self._points = points
        self._sender = sender
        self._receiver = receiver
        self._run = run
        self._survey = survey
        self._failures = Counter[str]()
        """How often ``keep`` has failed, by the id of the departure's restore point."""

    async def turn(self, vmid: int, target: str, log: TaskLog) -> Turn | None:
        store, job = self._manager.store, self._job(vmid, target)
        if job is None or job != sync_job(store, vmid):
            return None
        await self._settle(vmid)
        try:
            if not (self._standing(vmid) or job.disabled):  # as after the target's reboot
                await self._replicate(job, log)
            replica = await self._replica(job) if self._standing(vmid) else None
        except KvorumError as error:
            raise LeavesSync(f"its replication has failed: {error}") from error
        if replica is None or replica.newest is None or replica.session != self._standing(vmid):
            raise LeavesSync(f"its replica on node '{target}' is not in sync")
        copy = _copy(job, replica.newest, 0)
        if others := copy.volumes.keys() - session_keys(self._manager.registry.config(vmid), copy.volumes):
            raise LeavesSync(f"its local disk {min(others)} is read-only")
        return SyncTurn(store, self._storages, self._receiver, job, copy, partial(self._standing, vmid))

    async def hand_to_guest(self, vmid: int) -> None:
        store = self._manager.store
        if primary.node_of(store, vmid) != store.node:
            await store.transact(())  # the source may know of the commit before this node
        # A session that has just ended is no longer attached, but its seal may still have the volumes.
        known = {*self._receiver.sessions.attached(), *jobs(store)}
        for job in sorted(job for job in known if job.startswith(f"{vmid}-")):
            async with self._receiver.exclusive(job, while_served=True):
                await self._receiver.sessions.hand_to_guest(job)

    async def renew(self, vmid: int, target: str, log: TaskLog) -> Copy | None:
        await self._settle(vmid)
        if (job := self._job(vmid, target)) is None or job.disabled:
            return None
        try:
            return await self._renew(job, log)
        except KvorumError as error:
            log.line(f"the disks are copied completely, because their replication failed: {error}")
            return None

    def _job(self, vmid: int, target: str) -> Job | None:
        wanted = (job for job in jobs(self._manager.store).values() if not job.removing)
        return next((job for job in wanted if (job.vmid, job.target) == (vmid, target)), None)

    async def _replicate(self, job: Job, log: TaskLog) -> None:
        def show(line: str) -> None:
            if NOT_IN_SYNC not in line:  # that is about the QEMU which the migration replaces
                log.line(line)

        await self._run(job.id, show, extra=job.points > 1)

    async def _renew(self, job: Job, log: TaskLog) -> Copy | None:
        uses = self._manager.gate.use_count(job.vmid)
        async with reporting(lambda: self._sender.progress[job.id], log):
            await self._replicate(job, log)
        replica = await self._replica(job)
        if replica is None or (point := replica.newest) is None:
            return None
        return _copy(job, point, uses)

    async def _replica(self, job: Job) -> Replica | None:
        """Returns the record of a job's replica. The target closes the volumes, unless they are in sync."""
        answer = await self._sender.call(job, "record", **self._in_session(job))
        return None if answer is None else with_undo_times(msgspec.convert(answer, Replica, strict=False))

    def _in_session(self, job: Job) -> dict[str, bool]:
        """Returns the parameters with which a call leaves a session alone."""
        return {"serving": True} if self._standing(job.vmid) else {}

    async def is_current(self, vmid: int, copy: Copy) -> bool:
        if self._manager.running(vmid) is None:
            current = (
                self._manager.gate.use_count(vmid) == copy.use_count + 1
            )  # the migration itself counts as one use
        else:
            current = await self._points.dirty_bytes(vmid, copy.record, copy.volumes) is not None
        job = jobs(self._manager.store).get(copy.job)
        if not current or job is None:
            return False
        try:
            await self._sender.call(job, "record")  # closes the volumes if another run has opened them
        except KvorumError:
            return False
        return True

    async def with_snapshots(self, config: GuestConfig, copy: Copy) -> dict[str, str]:
        store = self._manager.store
        if (job := jobs(store).get(copy.job)) is None or tree.unsettled(config):
            return {}
        replica = await self._replica(job)
        if replica is None or replica.detoured:
            return {}
        attached, whole = {disk.file: key for key, disk in config.disks.items()}, {}
        for volume, labels in carried.labels_of(config, read_shared_storages(store)).items():
            candidates = [copy.volumes.get(attached[volume], "")] if volume in attached else replica.kept
            if not carried.missing(
                replica, found := carried.best_volume(replica, labels, candidates), labels
            ):
                whole[volume] = found
        return whole

    async def name(
        self, config: GuestConfig, copy: Copy, keys: Collection[str], log: TaskLog
    ) -> dict[str, str]:
        if (job := jobs(self._manager.store).get(copy.job)) is None:
            raise KvorumError(f"replication job '{copy.job}' was removed during the migration; try again")
        text = plain_text.readable(config.document.render())
        answer = await self._sender.call(
            job, "lend", config=text, keys=" ".join(keys), **self._in_session(job)
        )
        lent = msgspec.convert(answer, Lent)
        for warning in lent.warnings:
            log.warn(warning)
        if missing := sorted({*keys} - lent.volumes.keys()):
            raise KvorumError(f"node '{job.target}' no longer has a replica of {missing[0]}; try again")
        return {key: lent.volumes[key] for key in keys}

    async def begin(self, vmid: int, target: str, copy: Copy | None) -> int | None:
        store = self._manager.store
        return await primary.begin(store, vmid, Promotion(target, copy.job if copy else "", by=store.node))

    def promote(
        self,
        edit: Edit,
        file: File,
        moved: GuestConfig,
        target: str,
        ids: Ids | None,
        epoch: int | None,
        permit: Permit,
    ) -> None:
        primary.promote(edit, file, primary.Move(target, moved, ids, epoch, permit=permit))

    def staying(self, config: GuestConfig, target: str) -> Collection[str]:
        job = self._job(config.vmid, target)
        return staying_points(config, job, jobs(self._manager.store).values()) if job is not None else ()

    async def protection(
        self, config: GuestConfig, request: Request, target: str, log: TaskLog
    ) -> Protection | None:
        store, vmid = self._manager.store, config.vmid
        shared = read_shared_storages(store)
        if (job := self._job(vmid, target)) is None:
            return left_behind(config, request, shared)
        local = {
            disk.key for disk in request.disks if disk.storage not in shared or disk.key in request.copies
        }
        disks = {key: disk.file for key, disk in replicated(config, self._storages).items() if key in local}
        try:
            replica = await self._replica(job)
        except KvorumError as error:
            if request.copies or request.arrived:  # the target would delete them from the guest's new disks
                raise KvorumError(
                    f"can't read the earlier replicas of job {job.id} on node '{target}': {error}; try again"
                ) from error
            log.warn(f"the replicas of job {job.id} can't be read, and stay on node '{target}': {error}")
            replica = None
        is_unused = replica is not None and replica.points and not (request.copies or request.arrived)
        if is_unused:  # see ``CopyKeeper.settle``
            log.warn(
                f"the replica of job {job.id} on node '{target}' is not used, and is set aside with the "
                f"earlier ones; it takes space until you delete it (see '{config.type.timeline(vmid)}')"
            )
            replica = None
        if not disks:
            return left_behind(config, request, shared)
        replica = replica and storable(store, replica)
        plan = across_migration(job, config, request, disks, replica, holds.of_cluster(store), log)
        known = await disk_ids.assign(store, self._manager.registry.file(vmid), disks.values())
        ids = {key: disk_ids.of(known, volume).id for key, volume in disks.items()}
        # The old disks will have the state at which the commit begins a timeline. Its tag names their point.
        record = primary.stored(store, vmid)
        point = (record.promotion.tag if record and record.promotion else "") or secrets.token_hex(8)
        bitmap = f"{bitmap_prefix(job.id)}.{point}"
        return replace(plan, ids=ids, point=point, bitmap=bitmap)

    async def keep(self, vmid: int, target: str, left: Departure) -> str:
        store = self._manager.store
        job = jobs(store).get(left.job)
        if left.job and (job is None or job.removing or job.target not in (store.node, target)):
            return f"job {left.job} no longer replicates to this node"
        if primary.node_of(store, vmid) == store.node:
            return f"this node has the {self._manager.type_of(vmid).noun}'s present disks again"
        config = parse_config(vmid, left.config)
        if job is None:
            await keep_points(self._receiver, self._storages, store, config, target, left)
            return ""
        if self._failures[left.point] >= INTERRUPTING_TRIES:
            begun = await self._receiver.replicas.current(job.id)
            if begun is not None and begun.volumes and not begun.points:
                raise KvorumError(f"job {job.id} is making a new replica instead")
        self._failures[left.point] += 1
        is_kept = await keep_as_replica(self._receiver, self._storages, store, config, target, left)
        del self._failures[left.point]
        return "" if is_kept else f"job {job.id} has a complete replica on this node already"

    async def doubt(self, vmid: int) -> str:
        return (await self._survey(vmid)).doubt()


def _copy(job: Job, point: Point, use_count: int) -> Copy:
    volumes = {key: volume for key, volume in point.disks.items() if key not in STATE_DISKS}
    return Copy(job.id, volumes, f"{bitmap_prefix(job.id)}.{point.id}", use_count)
