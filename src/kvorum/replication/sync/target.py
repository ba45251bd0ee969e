"""Hosts the sessions of the synchronous replicas on this node.

A session begins at the replica's newest restore point, and its volumes then follow the guest's writes. When a
confirmed session ends, their content is *sealed*: it becomes an extra restore point, before anything else may
change them. So a failover, a catch-up and every other user of a replica only ever deal with restore points.

``Receiver`` calls all this, and holds the replica's lock meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.configs import parse_config
from kvorum.guests.qemu.host_resources import HostResources
from kvorum.guests.registry import Registry
from kvorum.guests.snapshots import tree
from kvorum.guests.synchronous.nodes import Endpoint
from kvorum.guests.synchronous.server import ReplicaServer
from kvorum.guests.transport.serving import OpenVolumes
from kvorum.replication.copies import primary
from kvorum.replication.copies.record import Sync
from kvorum.replication.sync.obstacles import session_keys
from kvorum.replication.transfer.replica import Replica
from kvorum.replication.transfer.replicas import Replicas, ReplicationError
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.storage import OpenVolume, Storages
from kvorum.storage.images.formats import Holds
from kvorum.store import Store

log = logging.getLogger(__name__)

STORE_S = 2.0
"""How long a seal waits for the store, which says up to when the session has lasted."""


@dataclass(slots=True)
class _Hosted:
    server: ReplicaServer
    volumes: dict[str, OpenVolume] = field(default_factory=dict)
    captured: str = ""
    """The name of the snapshots that ``capture`` has last taken."""


class SessionHost:
    """Runs a storage daemon for each session. The storage daemons outlive this daemon."""

    def __init__(
        self, store: Store, storages: Storages, replicas: Replicas, resources: HostResources, folder: Path
    ) -> None:
        self._store, self._storages, self._replicas = store, storages, replicas
        self._resources, self._folder = resources, folder
        self._volumes = StorageVolumes(storages, store)
        self._hosted: dict[str, _Hosted] | None = None

    def attached(self) -> dict[str, _Hosted]:
        """Returns the sessions by job. The first call finds those that an earlier daemon has left."""
        if self._hosted is None:
            folders = self._folder.iterdir() if self._folder.is_dir() else ()
            servers = {folder.name: ReplicaServer.attach(folder) for folder in folders}
            self._hosted = {job: _Hosted(server) for job, server in servers.items() if server is not None}
            for job, hosted in self._hosted.items():
                with contextlib.suppress(KvorumError):  # the next use of the replica reports it
                    self._count_volumes(job, hosted)
        return self._hosted

    def _count_volumes(self, job: str, hosted: _Hosted) -> None:
        replica, opened = self._replicas.read(job), self._storages.volumes.opened
        for key, (name, _) in replica.volumes.items() if replica is not None else ():
            if key in hosted.server.endpoint.disks:
                volume = VolumeId.parse(name)
                hosted.volumes[key] = opened.count(self._storages.of(volume), volume, _user(job))

    def keys(self, job: str) -> Collection[str]:
        """Returns the keys of the disks whose volumes a session has open."""
        return hosted.server.endpoint.disks if (hosted := self.attached().get(job)) else ()

    def serves(self, job: str, session: str) -> bool:
        """Returns whether the guest can write to the replica in this session."""
        hosted = self.attached().get(job)
        return hosted is not None and hosted.server.is_alive and hosted.server.endpoint.session == session

    async def open(self, replica: Replica, point: str, address: str, *, secure: bool) -> Endpoint:
        """Begin a session on a closed replica whose volumes equal the restore point ``point``."""
        job, newest = replica.job, replica.newest
        names = {key: name for key, (name, _) in replica.volumes.items()}
        if newest is None or (newest.id, newest.disks) != (point, names) or replica.detoured or replica.draft:
            raise ReplicationError(f"the replica of job {job} has changed since its last run")
        keys = session_keys(parse_config(replica.vmid, newest.config), names)
        return await self.serve(job, {key: VolumeId.parse(names[key]) for key in keys}, address, secure)

    async def serve(
        self, job: str, disks: Mapping[str, VolumeId], address: str, secure: bool, key: str = "",
        inactive: Collection[str] = (),
    ) -> Endpoint:  # fmt: skip
        """Begin a session on some volumes. For the last arguments, see ``ReplicaServer.start``."""
        opened = self._storages.volumes.opened
        async with contextlib.AsyncExitStack() as stack:
            volumes = {}
            for disk, volume in disks.items():
                volumes[disk] = await opened.open(self._storages.of(volume), volume, _user(job), Holds.DISK)
                stack.push_async_callback(opened.close, volumes[disk])
            images = {disk: use.source for disk, use in volumes.items()}
            server = await ReplicaServer.start(
                self._folder / job,
                address,
                images,
                self._resources,
                secure=secure,
                key=key,
                inactive=inactive,
            )
            self.attached()[job] = _Hosted(server, volumes)
            stack.pop_all()
        return server.endpoint

    async def confirm(self, job: str, session: str) -> None:
        """Record that the volumes have caught up, and now get each write. Raises ``KvorumError``."""
        self._serving(job, session)
        await self._replicas.set_session(job, session)

    async def capture(self, replica: Replica, session: str, name: str) -> None:
        """Take a snapshot of each volume of a session, for a restore point. Raises ``KvorumError``."""
        hosted = self._serving(replica.job, session)
        server = hosted.server
        self._replicas.note_untidy(replica.job)
        if server.keys:
            await server.snapshot(server.keys, name)
        await server.flush(use.source for use in hosted.volumes.values())
        for key in sorted({*server.endpoint.disks} - server.keys):
            await self._volumes.snapshot(replica.volumes[key][0], name)
        self._serving(replica.job, session).captured = name

    async def set_active(self, job: str, session: str, *, active: bool) -> None:
        """Let a session's volumes take writes, or fail them. Raises ``KvorumError``."""
        await self._serving(job, session).server.set_active(active)

    @contextlib.asynccontextmanager
    async def renaming(self, job: str) -> AsyncIterator[None]:
        """Let a volume of a session be renamed. The storage daemon has it open, and needs no name."""
        if (hosted := self.attached().get(job)) is not None:
            while hosted.volumes:
                self._storages.volumes.opened.forget(hosted.volumes.popitem()[1])
        try:
            yield
        finally:
            if hosted is not None:
                self._count_volumes(job, hosted)

    async def hand_to_guest(self, job: str) -> None:
        """End the session of a replica that a migration has promoted. Raises ``KvorumError``.

        The guest is paused meanwhile. Its QEMU could not delete a snapshot inside an image while it is in
        sync, so the storage daemon first deletes the restore points that the guest does not keep. While one
        is being read, that is left to ``CopyKeeper``.
        """
        hosted, replica = self.attached().get(job), await self._replicas.current(job)
        if hosted is None or replica is None or not primary.is_promoted(self._store, replica):
            return
        server, kept = hosted.server, tree.snapshots(Registry(self._store).config(replica.vmid))
        unwanted = [point for point in replica.points if point.snapshot not in kept]
        for point in () if self._replicas.is_held(job) else unwanted:
            for key in server.keys & point.disks.keys():
                try:
                    await server.delete_snapshot([key], point.snapshot)
                except KvorumError as error:  # ``CopyKeeper`` then does it, out of sync
                    log.warning("replication job %s: a restore point is removed later: %s", job, error)
        await self.stop(job)

    def _serving(self, job: str, session: str) -> _Hosted:
        if not self.serves(job, session):
            raise ReplicationError(f"node '{self._store.node}' no longer serves the replica of job {job}")
        return self.attached()[job]

    def open_volumes(self, replica: Replica, others: OpenVolumes | None) -> OpenVolumes | None:
        """Returns the volumes of a replica's session, joined with the ``others`` that a run has open."""
        hosted = self.attached().get(replica.job)
        return others if hosted is None else _SessionVolumes(hosted, replica, self._volumes, others)

    async def stop(self, job: str) -> None:
        """End a session's exports. The guest then completes no write. Raises ``KvorumError``."""
        if (hosted := self.attached().get(job)) is None:
            return
        await hosted.server.stop()
        del self.attached()[job]
        async with contextlib.AsyncExitStack() as stack:
            for use in hosted.volumes.values():
                stack.push_async_callback(self._storages.volumes.opened.close, use)

    async def end(self, job: str) -> None:
        """End a replica's session, and seal it. Raises ``KvorumError`` if the exports can't be ended.

        If the seal fails, the replica refuses every rollback until it is sealed, or its source catches up.
        """
        await self.stop(job)
        try:
            replica = await self._replicas.current(job)
            if replica is not None and replica.session and not primary.is_promoted(self._store, replica):
                await self._replicas.seal(job, await self._last_moment(replica))
        except KvorumError as error:
            log.warning("replication job %s: the replica's content became no restore point: %s", job, error)

    def is_over(self, replica: Replica) -> bool:
        """Returns whether a replica has a session that only waits for ``end``."""
        if not replica.session:
            return False
        sync = self._entry(replica)
        is_withdrawn = sync is not None and sync.until is not None
        return is_withdrawn or not self.serves(replica.job, replica.session)

    async def _last_moment(self, replica: Replica) -> float:
        """Returns the time up to which a session's volumes have all flushed writes, or 0 if it is unknown."""
        try:
            async with asyncio.timeout(STORE_S):
                await self._store.transact(())  # this node may not know of the withdrawal yet
        except (KvorumError, TimeoutError):
            return 0.0
        sync = self._entry(replica)
        return 0.0 if sync is None else sync.until or time.time()

    def _entry(self, replica: Replica) -> Sync | None:
        record = primary.stored(self._store, replica.vmid)
        sync = record.find(self._store.node, replica.job).sync if record is not None else None
        return sync if sync is not None and sync.session == replica.session else None

    async def detach(self) -> None:
        """Let go of the storage daemons, which go on serving."""
        hosted, self._hosted = self._hosted or {}, None
        for each in hosted.values():
            await each.server.detach()
            for use in each.volumes.values():
                self._storages.volumes.opened.forget(use)


class _SessionVolumes(OpenVolumes):
    def __init__(
        self, hosted: _Hosted, replica: Replica, volumes: StorageVolumes, others: OpenVolumes | None
    ) -> None:
        self._hosted, self._replica, self._volumes, self._others = hosted, replica, volumes, others
        self._own = frozenset(hosted.server.endpoint.disks)
        self.keys = self._own | (others.keys if others is not None else frozenset())

    async def snapshot(self, keys: Collection[str], name: str) -> None:
        if self._hosted.captured != name:
            raise ReplicationError(f"replication job {self._replica.job}: its volumes have no snapshot yet")
        if self._others is not None and (rest := {*keys} - self._own):
            await self._others.snapshot(rest, name)

    async def delete_snapshot(self, keys: Collection[str], name: str) -> None:
        server = self._hosted.server
        await server.delete_snapshot(server.keys & {*keys}, name)
        for key in sorted(self._own & {*keys} - server.keys):
            await self._volumes.delete_snapshot(self._replica.volumes[key][0], name)
        if self._others is not None and (rest := {*keys} - self._own):
            await self._others.delete_snapshot(rest, name)


def _user(job: str) -> str:
    return f"replication job {job}"
