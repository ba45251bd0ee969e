"""Lets a migration reuse the guest's replica on the destination node, so that only changes are sent.

After the migration, the guest's disks on its old node become the new replica.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Collection

import msgspec

from kvorum.core import plain_text
from kvorum.core.errors import KvorumError
from kvorum.guests import GuestConfig, GuestManager
from kvorum.guests.config.devices import STATE_DISKS
from kvorum.guests.disk_ids import Ids
from kvorum.guests.migration.copies import Copies, Copy, Departure
from kvorum.guests.point_in_time import PointsInTime
from kvorum.guests.snapshots import tree
from kvorum.interface import TaskLog
from kvorum.replication.copies import primary
from kvorum.replication.copies.record import Promotion
from kvorum.replication.jobs.config import Job, jobs
from kvorum.replication.transfer import carried
from kvorum.replication.transfer.contents import read_shared_storages
from kvorum.replication.transfer.old_disks import keep_as_replica
from kvorum.replication.transfer.replica import Replica
from kvorum.replication.transfer.source import MIB, Sender, bitmap_prefix
from kvorum.replication.transfer.target import Lent, Receiver
from kvorum.storage import Storages
from kvorum.store import Edit, File

RUNS = 3
FEW_BYTES = 16 * MIB
"""A migration can start once the guest has at most this many bytes of unreplicated changes.

Before a migration, the guest's replication job runs. If more than this is left afterwards, the job runs
again, up to ``RUNS`` times in total.
"""
MAX_BYTES = 64 * MIB
"""A migration reuses the replica only if it expects at most this many bytes of unreplicated changes.

The limit exists because the guest is paused while these changes are sent.
"""
MEMORY_MIB_S = 100
"""The assumed speed at which a migration copies memory, in MiB/s.

It is used to estimate how much the guest will write to its disks during the migration.
"""

STATE_S = 0.5
"""The assumed time in which a migration copies one snapshot of an EFI disk or a TPM."""

Run = Callable[[str, Callable[[str], None]], Awaitable[None]]
"""A function that runs a job and waits until it ends. It takes the job's id and a callback for log lines."""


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
    ) -> None:
        """``settle`` completes a guest's last move to this node."""
        self._settle = settle
        self._manager = manager
        self._storages = storages
        self._points = points
        self._sender = sender
        self._receiver = receiver
        self._run = run

    async def renew(self, vmid: int, target: str, log: TaskLog) -> Copy | None:
        await self._settle(vmid)
        all_jobs = jobs(self._manager.store).values()
        job = next((job for job in all_jobs if (job.vmid, job.target) == (vmid, target)), None)
        if job is None or job.disabled or job.removing:
            return None
        try:
            return await self._renew(job, log)
        except KvorumError as error:
            log.line(f"the disks are copied completely, because their replication failed: {error}")
            return None

    async def _renew(self, job: Job, log: TaskLog) -> Copy | None:
        uses, guest = self._manager.gate.use_count(job.vmid), self._manager.running(job.vmid)
        written, point_time, copy = 0, 0.0, None
        for _ in range(RUNS):
            await self._run(job.id, log.line)
            replica = msgspec.convert(await self._sender.call(job, "record"), Replica | None, strict=False)
            point = replica.newest if replica is not None else None
            if point is None:
                return None
            volumes = {key: volume for key, volume in point.disks.items() if key not in STATE_DISKS}
            copy = Copy(job.id, volumes, f"{bitmap_prefix(job.id)}.{point.id}", uses, point.ids)
            if guest is None:
                return copy
            dirty = await self._points.dirty_bytes(job.vmid, copy.record, volumes)
            if dirty is None:
                return None
            written, point_time = dirty, point.at
            if written <= FEW_BYTES:
                break
        assert guest is not None
        config = self._manager.registry.config(job.vmid)
        states = len(tree.snapshots(config)) * len(config.disks.keys() & STATE_DISKS)
        seconds = 2 + guest.config.memory_mib / MEMORY_MIB_S + states * STATE_S
        expected = written + written / max(0.1, time.time() - point_time) * seconds
        if expected > MAX_BYTES:
            log.line(
                "the VM writes too much data for an incremental copy, so its disks are copied completely"
            )
            return None
        return copy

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
        replica = msgspec.convert(await self._sender.call(job, "record"), Replica | None, strict=False)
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
        lent = msgspec.convert(await self._sender.call(job, "lend", config=text, keys=" ".join(keys)), Lent)
        for warning in lent.warnings:
            log.warn(warning)
        if missing := sorted({*keys} - lent.volumes.keys()):
            raise KvorumError(f"node '{job.target}' no longer has a replica of {missing[0]}; try again")
        return {key: lent.volumes[key] for key in keys}

    async def begin(self, vmid: int, target: str, copy: Copy | None) -> int | None:
        store = self._manager.store
        return await primary.begin(store, vmid, Promotion(target, copy.job if copy else "", by=store.node))

    def promote(
        self, edit: Edit, file: File, moved: GuestConfig, target: str, ids: Ids | None, epoch: int | None
    ) -> None:
        primary.promote(edit, file, primary.Move(target, moved, ids, epoch))

    async def keep(self, copy: Copy, left: Departure) -> set[str]:
        return await keep_as_replica(self._receiver, self._storages, copy, left)
