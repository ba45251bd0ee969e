"""Hosts the sessions of the synchronous replicas on this node.

A session begins at the replica's newest restore point, and its volumes then follow the guest's writes. When a
confirmed session ends, their content is *sealed*: it becomes an extra restore point, before anything else may
change them. So a failover, a catch-up and every other user of a replica only ever deal with restore points.

The storage daemon takes no snapshot of a qcow2 image, because the guest would wait. Overlays take the
writes while qemu-img does that, and ``settle`` merges them.

``Receiver`` calls all this, and holds the replica's lock meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Collection, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.keep.permit import Permit
from kvorum.core.reconciler import Signal
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.snapshots.disks import unlisted
from kvorum.guests.qemu.host_resources import HostResources
from kvorum.guests.qemu.sync_nodes import Endpoint
from kvorum.guests.qemu.transport.serving import OpenVolumes
from kvorum.guests.vm.synchronous.server import ReplicaServer
from kvorum.replication.records import primary
from kvorum.replication.records.obstacles import session_keys
from kvorum.replication.records.record import Sync
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.overlays import Overlays
from kvorum.replication.transfer.replicas import Replicas, ReplicationError, SessionLost
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.storage import Storages
from kvorum.storage.errors import NoSpace, NotADiskImage
from kvorum.storage.images.formats import Holds
from kvorum.storage.images.inspection import inspect
from kvorum.storage.images.operations import merge_overlay
from kvorum.storage.opened import OpenVolume
from kvorum.storage.snapshot_cost import has_slow_snapshots
from kvorum.storage.space import shortage
from kvorum.store import Store

log = logging.getLogger(__name__)

STORE_S = 2.0
"""How long a seal waits for the store, which says up to when the session has lasted."""


@dataclass(slots=True)
class _Hosted:
    server: ReplicaServer
    volumes: dict[str, OpenVolume] = field(default_factory=dict)
    captured: str = ""
    """The name of the snapshots that ``capture`` has last begun."""
    untaken: set[str] = field(default_factory=set)
    """The disks whose covered images still lack that snapshot."""
    is_settled: bool = False
    """Whether the overlays are known to be out of use."""
    is_blank: bool = False
    """Whether the overlays are ready for use."""


class SessionHost:
    """Runs a storage daemon for each session. The storage daemons outlive this daemon."""

    def __init__(
        self, store: Store, storages: Storages, replicas: Replicas, resources: HostResources, folder: Path,
        records: Path,
    ) -> None:  # fmt: skip
        """``folder`` vanishes with a reboot, and ``records`` does not."""
        self._overlays, self._reassigning = partial(Overlays, records), asyncio.Lock()
        self.has_begun = Signal()
        """Tells that a session has begun."""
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

    def images(self, job: str) -> Collection[str]:
        """Returns those of ``keys`` that have qcow2 images with overlays."""
        hosted = self.attached().get(job)
        return hosted.server.keys if hosted is not None and hosted.server.has_overlays else ()

    def storages(self) -> dict[str, set[str]]:
        """Returns the storages to which each job's session writes."""
        alive = {job: hosted for job, hosted in self.attached().items() if hosted.server.is_alive}
        return {job: {use.id.storage for use in hosted.volumes.values()} for job, hosted in alive.items()}

    async def is_turning(self, job: str) -> bool:
        """Returns whether a migration is still making a replica. Raises ``KvorumError``."""
        replica = await self._replicas.current(job)
        return replica is None or not replica.points or replica.owed is not None

    def can_capture(self, job: str, session: str) -> bool:
        """Returns whether a restore point is possible within a session."""
        return self.serves(job, session) and self.attached()[job].server.has_overlays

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
        disks = {key: VolumeId.parse(names[key]) for key in keys}
        for name, status in (
            await self._storages.space.look(each.storage for each in disks.values())
        ).items():
            if reason := shortage(status, 0, storage=name, node=self._store.node):
                raise NoSpace(f"the replica has no room for writes: {reason}; free some space there")
        if not replica.session:  # a restarted VM goes on from its last session's content
            await self.end(job, must_seal=True)
        return await self.serve(job, disks, address, secure)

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
                overlays=await self._overlays(job).create(images),
            )
            self.attached()[job] = _Hosted(server, volumes, is_settled=True)
            stack.pop_all()
        self.has_begun.notify()
        return server.endpoint

    async def confirm(self, job: str, session: str) -> None:
        """Record that the volumes have caught up, and now get each write. Raises ``KvorumError``."""
        self._serving(job, session)
        await self._replicas.set_session(job, session)

    async def capture(self, replica: Replica, session: str, name: str) -> None:
        """Hold the present content of a session's volumes, for a restore point. Raises ``KvorumError``.

        The guest may be paused, so a qcow2 image gets its snapshot later, by ``take_captured``.
        """
        await self.settle(replica.job)
        hosted = self._serving(replica.job, session)
        server = hosted.server
        self._replicas.note_untidy(replica.job)
        await self._cover(replica.job, hosted)
        await server.flush(use.source for use in hosted.volumes.values())
        for key in sorted({*server.endpoint.disks} - server.keys):
            await self._volumes.snapshot(replica.volumes[key][0], name)
        self._serving(replica.job, session).captured = name
        hosted.untaken = {*self.images(replica.job)}

    async def take_captured(self, job: str) -> None:
        """Complete the snapshots that ``capture`` has begun. Raises ``KvorumError``."""
        if (hosted := self.attached().get(job)) is None or not hosted.untaken:
            return
        name, keys = hosted.captured, hosted.untaken
        hosted.captured, hosted.untaken = "", set()
        await self.release_images(job)
        for key in sorted(keys):
            await self._volumes.snapshot(str(hosted.volumes[key].id), name)
        hosted.captured = name

    async def release_images(self, job: str) -> None:
        """Let others take and delete the snapshots of a session's volumes, until ``settle``."""
        if (hosted := self.attached().get(job)) is not None and self.images(job):
            await self._cover(job, hosted)
            await (await hosted.server.graph()).release()

    async def _cover(self, job: str, hosted: _Hosted) -> None:
        is_blank, hosted.is_blank, hosted.is_settled = hosted.is_blank, False, False
        await self._overlays(job).cover(hosted.server, is_blank=is_blank)

    async def settle(self, job: str) -> None:
        """Take a session's outstanding snapshots, and merge its overlays. A failure ends the session."""
        if (hosted := self.attached().get(job)) is None:
            return
        try:
            if (replica := await self._replicas.current(job)) is not None and replica.owed is not None:
                await self.release_images(job)
                await self._replicas.take_owed(job)
                await self._replicas.tidy(job)
            if not hosted.is_settled:
                await self.take_captured(job)
                await self._overlays(job).merge(hosted.server)
                hosted.is_settled = True
        except KvorumError as error:
            log.warning("replication job %s: the guest must leave sync: %s", job, error)
            await self.interrupt(job)

    async def tidy(self, job: str, session: str) -> None:
        """Remove what an interrupted run has left in a replica, if that is possible within its session."""
        if not self.can_capture(job, session):
            return
        try:
            await self.release_images(job)
            await self._replicas.tidy(job)
        except KvorumError as error:
            log.info("replication job %s: leftovers are removed out of sync: %s", job, error)
        await self.settle(job)

    async def interrupt(self, job: str) -> None:
        """Fail all further writes of a session. This needs no lock, and ``end`` does the rest."""
        if (hosted := self.attached().get(job)) is not None:
            await hosted.server.process.kill()

    async def deactivate(self, job: str, session: str) -> None:
        """Let a session's volumes fail all writes. Raises ``KvorumError``."""
        await self._serving(job, session).server.set_active(False)

    async def prepare_activation(self, job: str, session: str) -> None:
        """Do the part of ``activate`` that needs no paused guest. Raises ``KvorumError``."""
        hosted = self._serving(job, session)
        if self.images(job):
            await self._overlays(job).blank(hosted.server)
            hosted.is_blank = True

    async def activate(self, job: str, session: str) -> None:
        """Let a session take writes. Its images stay as they are until ``settle``. Raises ``KvorumError``."""
        hosted = self._serving(job, session)
        await hosted.server.set_active(True)
        if self.images(job):
            await self._cover(job, hosted)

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
        is being read, that is left to ``CopyKeeper``. Those of a large image are left to ``SpentPoints``.
        """
        hosted, replica = self.attached().get(job), await self._replicas.current(job)
        if hosted is None or replica is None or not primary.is_promoted(self._store, replica):
            return
        server, config = hosted.server, Registry(self._store).config(replica.vmid)
        kept = tree.snapshots(config)
        unwanted = [point for point in replica.points if point.snapshot not in kept]
        for point in () if self._replicas.is_held(job) else unwanted:
            for key in server.keys & point.disks.keys():
                if await has_slow_snapshots(self._storages, point.disks[key]):
                    continue
                permit = unlisted(config, [point.disks[key]], point.snapshot)
                try:
                    await server.delete_snapshot({key: point.disks[key]}, point.snapshot, permit)
                except KvorumError as error:  # ``CopyKeeper`` then does it, out of sync
                    log.warning("replication job %s: an earlier replica is removed later: %s", job, error)
        await self.stop(job)

    def _serving(self, job: str, session: str) -> _Hosted:
        if not self.serves(job, session):
            raise ReplicationError(f"node '{self._store.node}' no longer serves the replica of job {job}")
        return self.attached()[job]

    def open_volumes(self, replica: Replica, others: OpenVolumes | None) -> OpenVolumes | None:
        """Returns the volumes of a replica's session, joined with the ``others`` that a run has open."""
        hosted = self.attached().get(replica.job)
        return others if hosted is None else _SessionVolumes(self, hosted, replica, self._volumes, others)

    async def stop(self, job: str) -> None:
        """End a session's exports, and leave all its writes in the volumes. Raises ``KvorumError``."""
        await self._stop_server(job)
        overlays = self._overlays(job)
        async with self._reassigning:
            await overlays.follow_set_aside(self._replicas)
        if (replica := await self._replicas.current(job)) is not None:
            await self._merge_all(replica, overlays)
        await overlays.remove()

    async def _merge_all(self, replica: Replica, overlays: Overlays) -> None:
        """Raises ``SessionLost`` only when all is merged that can be, because the overlays may then go."""
        errors = list[KvorumError]()
        for key, path in (await overlays.used(replica.session)).items():
            try:
                await self._merge_closed(replica.job, path, replica.volumes[key][0])
                await overlays.retire(key)
            except KvorumError as error:
                errors.append(error)
        if others := [each for each in errors if not isinstance(each, SessionLost | NotADiskImage)]:
            raise others[0]
        if damage := next((each for each in errors if isinstance(each, NotADiskImage)), None):
            await self._replicas.set_session(replica.job, "")
            raise SessionLost(f"the target's storage has lost the latest writes: {damage}") from damage
        if errors:
            raise errors[0]

    async def _merge_closed(self, job: str, overlay: Path, volume: str) -> None:
        if not await self._volumes.exists(volume):  # it may come back with its file system
            raise SessionLost(f"the target's storage has lost '{volume}'")
        await self._replicas.take_owed(job)
        await inspect(overlay, "qcow2")
        async with self._storages.volumes.open(VolumeId.parse(volume), _user(job)) as image:
            await merge_overlay(overlay, image.path)

    async def _stop_server(self, job: str) -> None:
        if (hosted := self.attached().get(job)) is None:
            return
        await hosted.server.stop()
        del self.attached()[job]
        async with contextlib.AsyncExitStack() as stack:
            for use in hosted.volumes.values():
                stack.push_async_callback(self._storages.volumes.opened.close, use)

    async def end(self, job: str, *, promoting: bool = False, must_seal: bool = False) -> None:
        """End a replica's session, and seal it. Raises ``KvorumError`` if the exports can't be ended.

        With ``promoting``, a guest waits for the volumes as they are, so the seal takes no snapshots yet. If
        the seal fails, the replica refuses every rollback. ``must_seal`` raises that error, unless the
        session's writes are lost anyway.
        """
        await self._stop_server(job)
        try:
            await self.stop(job)
            replica = await self._replicas.current(job)
            if replica is None or primary.is_promoted(self._store, replica):
                return
            if replica.session:
                await self._replicas.seal(job, await self._last_moment(replica))
            if not promoting:
                await self._replicas.take_owed(job)
        except KvorumError as error:
            if must_seal and not isinstance(error, SessionLost):
                raise
            log.warning("replication job %s: the replica's content could not be kept: %s", job, error)

    def is_over(self, replica: Replica) -> bool:
        """Returns whether a replica only waits for ``end``."""
        if not replica.session:
            return replica.owed is not None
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
        self, host: SessionHost, hosted: _Hosted, replica: Replica, volumes: StorageVolumes,
        others: OpenVolumes | None,
    ) -> None:  # fmt: skip
        self._host = host
        self._hosted, self._replica, self._volumes, self._others = hosted, replica, volumes, others
        self._own = frozenset(hosted.server.endpoint.disks)
        self.keys = self._own | (others.keys if others is not None else frozenset())

    async def snapshot(self, keys: Collection[str], name: str) -> None:
        await self._host.take_captured(self._replica.job)
        if self._hosted.captured != name:
            raise ReplicationError(f"replication job {self._replica.job}: its volumes have no snapshot yet")
        if self._others is not None and (rest := {*keys} - self._own):
            await self._others.snapshot(rest, name)

    async def delete_snapshot(self, volumes: Mapping[str, str], name: str, permit: Permit) -> None:
        await self._host.release_images(self._replica.job)
        for key in sorted(self._own & volumes.keys()):
            await self._volumes.delete_snapshot(volumes[key], name, permit)
        if self._others is not None and (rest := volumes.keys() - self._own):
            await self._others.delete_snapshot({key: volumes[key] for key in rest}, name, permit)


def _user(job: str) -> str:
    return f"replication job {job}"
