"""Keeps a guest in sync while it migrates to its replica. The commit *turns* the entry round.

Before the commit, this node serves the guest's disks in a new session, but *inactive*: the storage daemon
fails every write. The target's QEMU gets its quorum on these exports. After the commit, and while the guest
is still paused, the disks get a restore point and a replica's record. Only then do they take writes.
A qcow2 image gets its snapshot after the guest has resumed, and an overlay takes the writes until then.

So the new session is true from the commit on. Either the disks get each write, or no write completes.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

import msgspec

from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Permit
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.disk_ids import Ids
from kvorum.guests.operations.migration.copies import Copy, LeavesSync, Turn
from kvorum.guests.operations.volumes.unfinished import Departure
from kvorum.guests.qemu.sync_nodes import Endpoint
from kvorum.replication.records import primary
from kvorum.replication.records.config import Job
from kvorum.replication.records.replica import states
from kvorum.replication.transfer.old_disks import NewReplica, has_snapshots
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages
from kvorum.store import Edit, File, Store


class SyncTurn(Turn):
    """The source's part of one migration in sync."""

    def __init__(
        self, store: Store, storages: Storages, receiver: Receiver, job: Job, copy: Copy,
        standing: Callable[[], str],
    ) -> None:  # fmt: skip
        """``standing`` returns the session in which the guest is in sync, or ""."""
        self.copy = copy
        self._store, self._storages, self._receiver, self._job = store, storages, receiver, job
        self._standing, self._old, self._new = standing, standing(), ""
        self._replica: NewReplica | None = None
        self._converted: dict[str, str] = {}
        """The new volume of each disk whose own volume can't have restore points."""

    def check(self) -> None:
        if self._standing() != self._old:
            raise LeavesSync(f"its replica on node '{self._job.target}' is no longer in sync")

    async def serve(
        self, config: GuestConfig, sizes: Mapping[str, int], key: str
    ) -> tuple[Endpoint, list[str]]:
        job, receiver = self._job, self._receiver
        self.check()
        async with receiver.exclusive(job.id):
            if await receiver.replicas.current(job.id) is not None:
                raise LeavesSync(f"this node still has an earlier replica of job {job.id}")
            identity = receiver.identity(job.vmid)
            self._replica = NewReplica(
                receiver, self._storages, self._store, job.id, config, job.target, identity
            )
            await self._replica.begin()
            volumes = {key: VolumeId.parse(config.disks[key].file) for key in sizes}
            for disk, volume in volumes.items():
                if not has_snapshots(self._storages, volume):
                    self._converted[disk] = await self._replica.empty_copy(disk, volume, sizes[disk])
            volumes |= {disk: VolumeId.parse(name) for disk, name in self._converted.items()}
            endpoint = await receiver.open_turned_session(job.id, volumes, self._converted, key)
            await receiver.sessions.prepare_activation(job.id, endpoint.session)
        self._new = endpoint.session
        return endpoint, sorted(self._converted)

    async def end_copies(self) -> None:
        if self._converted:
            await self._receiver.sessions.deactivate(self._job.id, self._new)

    def promote(
        self, edit: Edit, file: File, moved: GuestConfig, ids: Ids | None, epoch: int | None, permit: Permit
    ) -> None:
        primary.promote(
            edit,
            file,
            primary.Move(self._job.target, moved, ids, epoch, turns=(self._old, self._new), permit=permit),
        )

    async def keep(self, left: Departure) -> None:
        assert self._replica is not None
        async with self._receiver.exclusive(self._job.id, while_served=True):
            left, images = (
                msgspec.structs.replace(left, at=time.time()),
                self._receiver.sessions.images(self._job.id),
            )
            await self._replica.make(left, self._converted, images)

    async def activate(self) -> None:
        async with self._receiver.exclusive(self._job.id, while_served=True):
            await self._receiver.sessions.activate(self._job.id, self._new)

    async def undo(self) -> None:
        if self._replica is not None:
            async with self._receiver.exclusive(self._job.id):
                made = await self._receiver.replicas.current(self._job.id)
                await self._receiver.replicas.remove(
                    self._job.id, rules.scratch(states(made) if made else ())
                )
