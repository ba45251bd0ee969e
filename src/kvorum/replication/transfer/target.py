"""Receives the disks that other nodes replicate to this node.

In each replication run, the source node writes to the replica's volumes over NBD with TLS. This node then
saves the replica's new state as a *restore point*.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from pathlib import Path

import msgspec

from kvorum.core import clock, durable
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Permit
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.reconciler import until
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import Registry, config_file
from kvorum.guests.operations.migration import network
from kvorum.guests.operations.migration.transport import cluster_transport
from kvorum.guests.qemu import sync_nodes as session_nodes
from kvorum.guests.qemu.transport.serving import Endpoint, OpenVolumes, Served, serve, serve_for_writing
from kvorum.replication.records import primary
from kvorum.replication.records import replica as core
from kvorum.replication.records.config import jobs
from kvorum.replication.records.holds import ReplicaHolds
from kvorum.replication.records.obstacles import session_keys
from kvorum.replication.records.record import Record, Role
from kvorum.replication.records.replica import PREFIX, Draft, Point, Replica, detoured, renewed
from kvorum.replication.records.states import State
from kvorum.replication.transfer.comparison import LocalSide, parse_query
from kvorum.replication.transfer.disk_names import DiskNames
from kvorum.replication.transfer.messages import NO_SNAPSHOTS, Change, Disk, Snapshots
from kvorum.replication.transfer.reading import Reading
from kvorum.replication.transfer.replicas import Replicas, ReplicationError
from kvorum.replication.transfer.reserve import watch_reserve
from kvorum.replication.transfer.session_host import SessionHost
from kvorum.storage import Source, Storages, identities
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.model import StorageStatus
from kvorum.storage.renames import Renames
from kvorum.storage.snapshot_cost import has_slow_snapshots, is_short
from kvorum.store import Store

log = logging.getLogger(__name__)

CLOSE_S = 10.0
KEEP_OPEN_S = 20.0
"""How long a replica's volumes stay open after a replication run.

If the next run begins within this time, it reuses the processes that serve the volumes.
"""
BUSY_S = 60.0
"""How long a run waits for another operation to release the guest."""
AWAITED_S = 60.0
"""How long a container's migration may take to use a restore point, before that gets its snapshots."""


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """The source node's request to begin a replication run. It lists the disks to be sent."""

    job: str
    vmid: int
    guest: str
    source: str
    disks: tuple[Disk, ...]
    uuid: str = ""
    """The guest's SMBIOS UUID."""
    run: str = ""
    """The id of the restore point that the run will make."""
    snapshots: Snapshots = NO_SNAPSHOTS
    epoch: int = 0
    """The epoch of the guest's record of copies when the run began."""
    session: str = ""
    """The session in which the replica is in sync. The run then sends only the EFI disk and the TPM."""
    is_last: bool = False
    """Whether the guest has stopped, so that the restore point ends the session."""
    is_awaited: bool = False
    """Whether a container was shut down for a migration, which uses the volumes as they are."""
    base: str = ""
    """The id of the point in time at which the source's dirty bitmaps began."""
    state: State | None = None
    """The id of the state that the run sends."""


class Ready(msgspec.Struct, frozen=True, kw_only=True):
    """The target node's answer to a ``Request``: the replica is ready for the replication run."""

    replica: Replica
    fresh: tuple[str, ...]
    """The keys of the disks whose volumes on the target are new and empty."""
    warnings: tuple[str, ...] = ()
    space: Mapping[str, StorageStatus] = {}
    """The result of ``Receiver.space``."""
    must_leave: bool = False
    """Whether the run is impossible within its session, and has not begun."""


class Lent(msgspec.Struct, frozen=True, kw_only=True):
    """The target node's answer to the source of a migration that uses the replica."""

    volumes: Mapping[str, str]
    """The volume of each disk, by key."""
    warnings: tuple[str, ...] = ()
    """A sentence for each disk that can't keep its name."""


class Receiver:
    """Receives the disks that other nodes replicate to this node. Each job has only one run at a time."""

    def __init__(
        self,
        store: Store,
        storages: Storages,
        replicas: Replicas,
        renames: Renames,
        sessions: SessionHost,
        holds: ReplicaHolds,
        folder: Path,
        *,
        is_busy: Callable[[int], bool],
        before_run: Callable[[Request], Awaitable[None]],
        after_run: Callable[[Request], Awaitable[None]],
    ) -> None:
        self.replicas = replicas
        self.holds = holds
        self.renames = renames
        self.names = DiskNames(storages, replicas, renames, sessions.renaming)
        self.sessions = sessions
        self.reserve_watch = watch_reserve(sessions, storages.space)
        self._store = store
        self._storages = storages
        self._folder = folder
        self.is_busy = is_busy
        """A function that returns whether an operation on this node is using a given guest."""
        self._server_stacks: dict[str, contextlib.AsyncExitStack] = {}
        self._served: dict[str, Served] = {}
        self._readings: dict[str, Reading] = {}
        self._opened = set[str]()
        """The jobs whose current run has opened the volumes for writing.

        These volumes may have data that is not yet synced to disk.
        """
        self._cleanup_tasks: dict[str, asyncio.Task[None]] = {}
        """Each job's background task, which cleans up after the last run and later closes the volumes."""
        self._runs: dict[str, Request] = {}
        """The request that began the latest run of each job."""
        self._completed_at: dict[str, float] = {}
        self.locks = KeyedLocks[str]()
        self._after_run = after_run
        """Called after each complete run outside a session, while the replica is still held."""
        self._before_run = before_run
        """Called before each run to secure the guest's kept data on this node. May raise ``KvorumError``."""

    async def until_free(self, vmid: int) -> None:
        """Wait up to a minute while an operation on this node uses a guest.

        It may be a migration that has just moved the guest away, and is about to turn the guest's old volumes
        into the replica.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(BUSY_S):
                await until(lambda: not self.is_busy(vmid), every_s=0.1)

    async def begin(self, request: Request) -> Ready:
        """Prepare the replica's volumes for a new run. Raises ``KvorumError``.

        If the job's previous run was interrupted, the new run replaces it.
        """
        await self.until_free(request.vmid)
        async with self.exclusive(request.job, while_served=True):
            await self._check_new_run(request)
            await self._check_not_shrunk(request)
            if not request.session:
                await self._admit(request)
            blank = Replica(
                job=request.job, vmid=request.vmid, guest=request.guest, uuid=request.uuid,
                source=request.source, identity=self.identity(request.vmid),
            )  # fmt: skip
            return await (self._prepare_in_session if request.session else self._prepare)(blank, request)

    async def _prepare_in_session(self, blank: Replica, request: Request) -> Ready:
        """Begin a run that changes no volume of the session."""
        job, disks = request.job, {disk.key: disk for disk in request.disks}
        await self.sessions.settle(job)
        is_intact = (
            (await self.replica(job)).session == request.session
            and (request.is_last or self.sessions.can_capture(job, request.session))
            and (await self.replica(job)).owed is None
            and not await self.replicas.check(job)
        )
        if is_intact and not await self.replicas.find_vanished(job) and not await self.replicas.is_tidy(job):
            await self.stop_serving(job)
            await self.sessions.tidy(job, request.session)
        if not (is_intact and await self.replicas.is_ready(blank, disks, request.snapshots)):
            return Ready(replica=blank, fresh=(), must_leave=True)
        if (await self.replica(job)).lent:  # by a migration that has failed, or has come from here
            await self.stop_serving(job)
            await self.names.take_back(job)
        self._opened.discard(job)
        self._runs[job] = request
        replica, _ = await self.replicas.begin(blank, disks, request.snapshots)
        for key in self.replicas.unknown(job):  # the source compares those that it sends
            replica = detoured(replica, key)
        return Ready(replica=replica, fresh=())

    async def open_session(self, job: str, point: str) -> session_nodes.Endpoint:
        """Let the guest write to the replica, which a run has just brought to the restore point ``point``."""
        async with self.exclusive(job):
            self._running(job)
            secure = self._tls(job) is not None
            return await self.sessions.open(await self.replica(job), point, self._address(), secure=secure)

    async def resume_session(self, request: Request, last: str) -> session_nodes.Endpoint:
        """Like ``open_session``, for disks that equal the session ``last``, or else the request's base."""
        job, replicas = request.job, self.replicas
        async with self.closed(job, serving=True):
            await self._check_new_run(request)
            await self.sessions.stop(job)
            await replicas.check(job)
            replica, config = await self.replica(job), Registry(self._store).find_file(request.vmid)
            point, is_same = replica.newest, replica.base == request.base and not replica.session
            if point is None or config is None or not (replica.last_session == last if last else is_same):
                raise ReplicationError(f"the replica of job {job} has changed since the VM has stopped")
            if primary.is_unique(self._store, replica):
                raise ReplicationError(f"the replica of job {job} needs a run, which first keeps its state")
            then, now = (parse_config(request.vmid, text) for text in (point.config, config.text))
            if session_keys(then, point.disks) != session_keys(now, point.disks):
                raise ReplicationError(
                    f"the replica of job {job} needs a run, because the disks have changed"
                )
            await replicas.reset_unknown(job)
            self._runs[job], secure = request, self._tls(job) is not None
            return await self.sessions.open(await self.replica(job), point.id, self._address(), secure=secure)

    async def open_turned_session(
        self, job: str, volumes: Mapping[str, VolumeId], active: Collection[str], key: str
    ) -> session_nodes.Endpoint:
        """Begin the session of a guest that migrates away (``sync.turn``). The caller holds the replica."""
        secure, inactive = self._tls(job) is not None, volumes.keys() - active
        return await self.sessions.serve(job, volumes, self._address(), secure, key, inactive)

    async def confirm_session(self, job: str, session: str) -> None:
        """Note that a session's volumes have caught up. Raises ``KvorumError``."""
        async with self.locks[job]:
            self._running(job)
            await self.sessions.confirm(job, session)

    async def capture(self, job: str, point: str) -> None:
        """Take the snapshots of a session's volumes for the present run. Raises ``KvorumError``."""
        async with self.locks[job]:
            if (request := self._running(job)).run != point:
                raise ReplicationError(f"replication job {job}: another run has begun")
            await self.sessions.capture(await self.replica(job), request.session, PREFIX + point)

    async def _prepare(self, blank: Replica, request: Request) -> Ready:
        """Give each disk a volume on which the run can build."""
        job, disks = request.job, {disk.key: disk for disk in request.disks}
        await self.replicas.drop_draft(job, unless=request.base)
        must_close = await self.replicas.check(job) or self.replicas.is_receiving(job)
        if must_close or not await self.replicas.is_ready(blank, disks, request.snapshots):
            await self.stop_serving(job)  # so no request of an interrupted run can arrive during this one
        self._opened.discard(job)
        self._runs[job] = request
        replica, fresh = await self.replicas.begin(blank, disks, request.snapshots)
        if unknown := self.replicas.unknown(job):
            await self.stop_serving(job)
            replica = await self.replicas.reset(job, unknown)
        warnings, space = self.replicas.take_warnings(job), await self.space(job)
        return Ready(replica=replica, fresh=tuple(sorted(fresh)), warnings=warnings, space=space)

    async def space(self, job: str) -> dict[str, StorageStatus]:
        """Returns the free space of each storage that has a volume of a replica, and that answers.

        What other operations on this node have yet to write does not count as free.
        """
        replica, config = await self.replicas.current(job), self._storages.config()
        names = {VolumeId.parse(volume).storage for volume in replica.all_volumes} if replica else set()
        statuses = await self._storages.space.look(each.id for each in config.entries if each.id in names)
        promised = self._storages.space.promised
        return {
            name: msgspec.structs.replace(status, avail=max(0, status.avail - promised.get(name, 0)))
            for name, status in statuses.items()
        }

    async def give_up(self, job: str) -> None:
        """End a run that does not fit, and free the space of what it has written. Raises ``KvorumError``."""
        async with self.exclusive(job):
            await self.replica(job)
            await self.replicas.give_up(job)

    async def give_way(self, job: str) -> int:
        """Remove restore points for a run that does not fit. Returns their number. Raises ``KvorumError``."""
        async with self.exclusive(job):
            replica = await self.replica(job)
            self._running(job)
            return await self.replicas.give_way(replica, jobs(self._store)[job].retention)

    def forget_runs(self, keeping: Collection[str]) -> None:
        """Forget the runs of deleted jobs, except for those in ``keeping``."""
        for job in self._runs.keys() - keeping - jobs(self._store).keys():
            del self._runs[job]
            self._completed_at.pop(job, None)

    async def _check_new_run(self, request: Request) -> None:
        if request.state is None or not primary.history(self._store, request.vmid).since(request.state):
            await self._store.transact(())  # the source may have just recorded a doubt about its disks
        try:
            self._check_run(request)
        except KvorumError:
            await self._store.transact(())  # the source may know of a change that has not arrived here yet
            self._check_run(request)

    async def _check_not_shrunk(self, request: Request) -> None:
        replica, vmid = await self.replicas.current(request.job), request.vmid
        for disk in request.disks:
            if replica is not None and disk.has_shrunk(replica):
                before, type = render_size(replica.volumes[disk.key][1]), Registry(self._store).type_of(vmid)
                raise ReplicationError(
                    f"{type.label(vmid)}: {disk.key} has shrunk from {before} to {render_size(disk.size)}, "
                    f"so its replica stays as it is; use that with 'pvesr recover {vmid} {request.job}', or "
                    f"accept the new size with '{type.command} rescan --vmid {vmid}'"
                )

    async def _admit(self, request: Request) -> None:
        """Have the record list a job's copy as a replica, so that the run may write to it."""
        store, job, vmid = self._store, request.job, request.vmid
        if self.sessions.keys(job):
            await self.stop_serving(job)  # it has only the volumes that the session lacks
        await self.sessions.end(job, must_seal=True)
        record = self._check_run(request)
        entry, replica = record.find(store.node, job), await self.replicas.current(job)
        if replica is not None and (entry.role is Role.DOOMED or primary.is_promoted(store, replica)):
            await self.stop_serving(job)
            await self.discard(job, rules.recorded(core.states(replica)))
        elif replica is not None and self.is_earlier(replica):
            await self.stop_serving(job)
            await self.replicas.set_aside(job)
        await self._before_run(request)
        await self.replicas.set_session(job, "")  # one without a seal has lost a volume, and the rest is kept
        await self.sessions.end(job, must_seal=True)
        if entry.role is Role.DOOMED:
            await primary.update(store, vmid, lambda record: record.without(store.node, job))
        await primary.update(
            store, vmid, lambda now: now.receiving(store.node, job, request.source, request.epoch)
        )
        if (replica := await self.replicas.current(job)) is not None and replica.lent:
            await self.stop_serving(job)
            await self.names.take_back(job)

    def _check_run(self, request: Request) -> Record:
        """Returns the guest's record. Raises ``KvorumError`` unless the run may go on."""
        store, job = self._store, jobs(self._store).get(request.job)
        if (record := primary.read(store, request.vmid)) is not None:
            with primary.about(store, request.vmid):
                record.check_run(store.node, request.source, request.epoch)
        if record is None or job is None or job.removing or job.target != store.node:
            raise ReplicationError(f"replication job {request.job} was deleted, or has another target")
        if record.find(store.node, request.job).session != request.session:
            raise ReplicationError(f"VM {request.vmid} has joined or left sync since this run began")
        return record

    def _running(self, job: str) -> Request:
        """Returns the request of a job's present run. Raises ``KvorumError`` unless that run may go on."""
        if (request := self._runs.get(job)) is None:
            raise ReplicationError(f"replication job {job}: no transfer is in progress")
        self._check_run(request)
        return request

    async def change(self, job: str, change: Change) -> Endpoint | None:
        """Get a volume ready for the next state of the guest's history. Raises ``KvorumError``."""
        async with self.locks[job]:
            if self._running(job).run != change.run:
                raise ReplicationError(f"replication job {job}: another run has begun")
            self._cancel_delayed_close(job)
            await self.stop_serving(job)
            await self.replica(job)
            name = await self.replicas.change(job, change)
            if not change.serve:
                return None
            volume = VolumeId.parse(name)
            stack = self._server_stacks[job] = contextlib.AsyncExitStack()
            opened = await stack.enter_async_context(
                self._storages.volumes.open(volume, f"replication job {job}")
            )
            nodes = {change.key: storage_daemon.node(opened.source, read_only=False)}
            return await serve(stack, self._address(), nodes, tls=self._tls(job))

    def identity(self, vmid: int) -> str:
        """Returns the identity that a guest's replica carries."""
        return identities.token_of(self._store, vmid)

    def is_earlier(self, replica: Replica) -> bool:
        """Returns whether a replica is of an earlier guest, and another guest has that id now."""
        return identities.is_earlier(self._store, replica.vmid, replica.identity, replica.at)

    async def own_replica(self, job: str) -> Replica | None:
        """Returns a job's replica, unless an earlier guest has left it. Raises ``KvorumError``."""
        replica = await self.replicas.current(job)
        return None if replica is None or self.is_earlier(replica) else replica

    async def base(self, job: str) -> str:
        """Returns the ``Replica.base`` of a job's replica, or "". Raises ``KvorumError``."""
        await self.until_free(int(job.partition("-")[0]))
        async with self.locks[job]:  # a run that its source has given up may still be completing its point
            return replica.base if (replica := await self.own_replica(job)) is not None else ""

    async def draft(self, job: str, draft: str) -> None:
        """Record the present run's ``Draft``, which is given as JSON. Raises ``KvorumError``."""
        try:
            new = msgspec.json.decode(draft, type=Draft)
        except msgspec.MsgspecError as error:
            raise ReplicationError(f"replication job {job}: the request is invalid: {error}") from error
        async with self.locks[job]:
            if self._running(job).run != new.base:
                raise ReplicationError(f"replication job {job}: another run has begun")
            await self.replicas.set_draft(job, new)

    async def data_blocks(self, job: str, query: str) -> str:
        """Answers ``RemoteSide.data``. Raises ``KvorumError``."""
        side = await self._side(job, (parsed := parse_query(query)).key)
        return (await side.data(parsed)).pack()

    async def block_digests(self, job: str, query: str) -> str:
        """Answers ``RemoteSide.digests``. Raises ``KvorumError``."""
        side = await self._side(job, (parsed := parse_query(query)).key)
        return base64.b64encode(await side.digests(parsed)).decode()

    async def _side(self, job: str, key: str) -> LocalSide:
        async with self.locks[job]:
            reading, hosted = await self._reading(job), self.sessions.attached().get(job)
            return await reading.side(
                await self.replica(job), key, hosted.server.endpoint if hosted else None
            )

    async def _reading(self, job: str) -> Reading:
        if job not in self._readings:
            self._cancel_delayed_close(job)
            await self.stop_serving(job)
            stack = self._server_stacks[job] = contextlib.AsyncExitStack()
            reading = Reading(stack, self._storages, self._folder / f"{job}.nbd")
            await reading.serve(await self._open_volumes(stack, await self.replica(job)))
            await reading.flush()
            self._readings[job] = reading
        return self._readings[job]

    async def open(self, job: str) -> Endpoint:
        """Let the source node write to the replica's volumes. Raises ``KvorumError`` on failure.

        The volumes stay open for ``KEEP_OPEN_S`` after the run, because the next run may follow soon.
        """
        async with self.exclusive(job, while_served=True):
            self._running(job)
            self._opened.add(job)
            endpoint = (await self._open(job)).endpoint
            if self._runs[job].is_awaited:  # no snapshot may follow, so the source must flush
                return msgspec.structs.replace(endpoint, synced=())
            return endpoint

    async def _open(self, job: str) -> Served:
        replica, address, tls = await self.replica(job), self._address(), self._tls(job)
        served = self._served.get(job)
        if served is not None:
            is_unchanged = (served.endpoint.address, bool(served.endpoint.key)) == (address, tls is not None)
            if is_unchanged and await served.is_alive():
                return served
        await self.stop_serving(job)
        stack = self._server_stacks[job] = contextlib.AsyncExitStack()
        sources = await self._open_volumes(stack, replica)
        nodes = {key: storage_daemon.node(source, read_only=False) for key, source in sources.items()}
        qcow2_keys = [key for key, source in sources.items() if source.format == "qcow2"]
        served = await serve_for_writing(stack, job, address, nodes, tls=tls, synced=qcow2_keys)
        self._served[job] = served
        return served

    async def serve_point(self, job: str, point: str) -> Endpoint:
        """Export a restore point for reading, until ``end`` is called or the next replication run begins.

        The guest must be off, because this method may roll back the replica's volumes. Raises
        ``KvorumError`` on failure.
        """
        async with self.exclusive(job):
            await self._check_replica(job)
            replica, restore_point = await asyncio.to_thread(self.replicas.point, job, point)
            if self.is_earlier(replica):
                raise ReplicationError(
                    f"replica '{point}' is of an earlier {replica.type.noun} with the id {replica.vmid}"
                )
            stack = self._server_stacks[job] = contextlib.AsyncExitStack()
            stack.enter_context(self.replicas.holding(job, restore_point.id))
            sources = {}
            await self.replicas.forget_sizes(job)
            for key, name in restore_point.disks.items():
                volume = VolumeId.parse(name)
                reading = self._storages.volumes.reading(volume, "a rollback", restore_point.snapshot)
                source = await stack.enter_async_context(reading)
                if source.snapshot:  # the NBD server can't export an internal snapshot, so roll back to it
                    # The next run must undo this rollback by comparing all blocks. It does so for a stopped
                    # guest, which has no dirty bitmap. A running guest's bitmap would miss these changes.
                    await self.replicas.roll_back_volume(replica, name, restore_point)
                sources[key] = source
            self._readings[job] = Reading(stack, self._storages, self._folder / f"{job}.nbd")
            await self._readings[job].serve(sources, is_point=True)
            nodes = {key: storage_daemon.node(source) for key, source in sources.items()}
            return await serve(stack, self._address(), nodes, tls=self._tls(job))

    async def end(self, job: str) -> None:
        """Stop serving a job's volumes."""
        async with self.exclusive(job):
            return

    async def complete(
        self,
        job: str,
        point: str,
        at: float,
        config: str,
        sent: int = 0,
        keep_point: str = "",
        extra: bool = False,
    ) -> Replica:
        """Make a restore point from the received data. Raises ``KvorumError``.

        Expired restore points are then removed in the background. Other operations on the replica wait until
        the removal is done. ``keep_point`` is the id of a restore point that must be kept, even if it is due
        to expire. ``extra`` is as in ``Point``.
        """
        lock = self.locks[job]
        await lock.acquire()
        try:
            self._cancel_delayed_close(job)
            request, keep = self._running(job), jobs(self._store)[job].retention
            if request.is_last:
                await self.sessions.stop(job)
            if job not in self._served:
                if job in self._opened:
                    raise ReplicationError(
                        f"replication job {job}: its volumes were closed during the transfer; "
                        "the next run repeats the transfer"
                    )
                await self.stop_serving(job)
                is_frequent = time.monotonic() - self._completed_at.get(job, -KEEP_OPEN_S) < KEEP_OPEN_S
                if is_frequent and not (request.session or request.is_awaited):
                    # Runs are frequent, so one storage daemon is cheaper than a process for each snapshot.
                    await self._open(job)
            if defers := request.is_awaited and await self.is_large(await self.replica(job)):
                await self.stop_serving(job)
            ended = request.session if request.is_last else ""
            new = Point(
                id=point,
                at=at,
                disks={},
                config=config,
                sent_bytes=sent,
                extra=extra,
                session=ended,
                state=request.state,
            )
            before = await self.replica(job)
            short = keep.gives_way and await is_short(self._storages, before.all_volumes)
            with self.replicas.holding(job, keep_point) if keep_point else contextlib.nullcontext():
                replica = await self.replicas.complete(
                    job,
                    new,
                    keep,
                    await self._in_use(job),
                    defers=defers,
                    is_short=short,
                    holds=await self.holds.of(before),
                    given_up=self.holds.given_up,
                )
        except BaseException:
            try:
                await asyncio.shield(self.stop_serving(job))
            finally:
                lock.release()
            raise
        self._completed_at[job] = time.monotonic()
        self._cleanup_tasks[job] = asyncio.create_task(self._clean_up(job, lock), name=f"replica {job}")
        return replica

    async def is_intact(self, job: str) -> bool:
        """Returns whether a replica still has its volumes and restore points. The caller holds its lock."""
        if not (await self.replica(job)).lent and await self.replicas.check(job):
            await self.stop_serving(job)
        return not ((await self.replica(job)).before_loss or await self.replicas.find_vanished(job))

    async def renew(self, job: str, point: str, at: float, config: str) -> bool:
        """Give the last run's restore point a later time. Returns ``False`` if the replica needs a run."""
        async with self.locks[job]:
            try:
                request, keep = self._running(job), jobs(self._store)[job].retention
            except KvorumError:
                return False
            if not await self.is_intact(job):
                return False
            replica, disks = await self.replica(job), {disk.key: disk for disk in request.disks}
            after = renewed(replica, point, at, config, keep, await self.holds.of(replica))
            if after is None or request.run != point or primary.is_unique(self._store, replica):
                return False
            return await self.replicas.renew(after, disks, request.snapshots)

    async def is_large(self, replica: Replica) -> bool:
        """Returns whether no guest should wait for the snapshots of a replica."""
        return any([await has_slow_snapshots(self._storages, name) for name, _ in replica.volumes.values()])

    def is_awaited(self, job: str) -> bool:
        """Returns whether a container's migration is about to use a job's newest restore point."""
        is_recent = time.monotonic() < self._completed_at.get(job, -AWAITED_S) + AWAITED_S
        return is_recent and job in self._runs and self._runs[job].is_awaited

    async def _in_use(self, job: str) -> OpenVolumes | None:
        """Returns the volumes that storage daemons have open for writing."""
        replica, served = await self.replicas.current(job), self._served.get(job)
        return served if replica is None else self.sessions.open_volumes(replica, served)

    async def lend(self, job: str, config: str, keys: str, *, serving: bool = False) -> Lent:
        """Give a replica's volumes the names of the disks ``keys`` of a guest that is migrating to them.

        ``config`` is the guest's configuration, and spaces separate the ``keys``. Raises ``KvorumError``.
        """
        await self._store.transact(())  # this node now knows the migration's epoch, and refuses late runs
        async with self.closed(job, serving=serving):
            warnings: list[str] = []
            guest = parse_config((await self.replica(job)).vmid, config)
            same_keys = {key: key for key in keys.split()}
            point = (await self.names.lend(job, guest, same_keys, warnings.append)).newest
            return Lent(volumes=point.disks if point is not None else {}, warnings=tuple(warnings))

    async def remove(self, job: str, primary_node: str = "") -> None:
        """Remove a job's replica. One of an earlier job with this id stays. Raises ``KvorumError``.

        For ``primary_node``, see ``primary.removing``.
        """
        vmid = int(job.partition("-")[0])
        async with self.exclusive(job), primary.removing(self._store, vmid, job, primary_node):
            replica = await self.replicas.current(job)
            if replica is not None and (replica.abandoned or self.is_earlier(replica)):
                await self.replicas.set_aside(job)
            await self.discard(job, rules.named(core.states(replica) if replica else ()))

    async def discard(self, job: str, permit: Permit) -> None:
        """Remove a replica, except for the volumes that have become its guest's disks.

        The caller has exclusive access, and has doomed the replica unless it was promoted. Raises
        ``KvorumError``.
        """
        if (replica := await self.replicas.current(job)) is None:
            return
        if disks := primary.taken_from(self._store, replica):
            points = primary.points_not_taken(self._store, replica)
            await durable.in_thread(
                self.replicas.register, msgspec.structs.replace(replica, points=points), permit
            )
        await self.replicas.remove(job, permit, keeping=disks)
        await self.sessions.stop(job)  # removes the overlays that could not be merged

    async def release_promoted(self, vmid: int) -> None:
        """Drop the records of a guest's promoted replicas, unless the guest is here. Raises ``KvorumError``.

        A guest that is here may be running, so it needs ``Promoter.release_replica``.
        """
        store = self._store

        def is_left(replica: Replica | None) -> bool:
            is_here = config_file(store, store.node, vmid) and primary.node_of(store, vmid) == store.node
            return replica is not None and not is_here and primary.is_promoted(store, replica)

        for replica in await asyncio.to_thread(self.replicas.of, vmid):
            if is_left(replica):
                async with self.exclusive(replica.job):
                    if (left := await self.replicas.current(replica.job)) and is_left(left):
                        await self.discard(replica.job, rules.recorded(core.states(left)))

    async def close(self) -> None:
        """Stop serving all volumes, except in sessions. A running operation first gets ``CLOSE_S``."""
        for job in {*self._server_stacks, *self._cleanup_tasks}:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CLOSE_S), self.exclusive(job, while_served=True):
                    await self.stop_serving(job)
            self._cancel_delayed_close(job)  # the next daemon completes a clean-up
            await self.stop_serving(job)
        await self.sessions.detach()

    @contextlib.asynccontextmanager
    async def exclusive(
        self, job: str, *, while_served: bool = False, promoting: bool = False
    ) -> AsyncIterator[None]:
        """Get exclusive access to a job's replica: hold its lock, and stop serving its volumes.

        A session ends, and its content becomes a restore point. There is one exception: with
        ``while_served``, volumes that are open for the source node's writes stay open. For ``promoting``,
        see ``SessionHost.end``.
        """
        async with self.locks[job]:
            self._cancel_delayed_close(job)
            if not (while_served and job in self._served):
                await self.stop_serving(job)
            if not while_served:
                await self.sessions.end(job, promoting=promoting)
            yield

    @contextlib.asynccontextmanager
    async def closed(self, job: str, *, serving: bool) -> AsyncIterator[None]:
        """Like ``exclusive``. With ``serving``, a session goes on, and only its volumes stay open."""
        async with self.exclusive(job, while_served=serving, promoting=self.is_awaited(job)):
            await self.stop_serving(job)
            await self.sessions.settle(job)
            yield

    def _cancel_delayed_close(self, job: str) -> None:
        """Cancel the delayed closing of the volumes. The caller must hold the job's lock."""
        if (task := self._cleanup_tasks.pop(job, None)) is not None:
            task.cancel()

    async def _clean_up(self, job: str, lock: asyncio.Lock) -> None:
        """Remove expired restore points and release the lock.

        Then wait ``KEEP_OPEN_S`` and close the job's volumes. If a new run begins first, it cancels this
        wait.
        """
        try:
            await self.replicas.clean_up(job, await self._in_use(job))
            if not (request := self._runs[job]).session and (await self.replica(job)).owed is None:
                await self._after_run(request)
            await self.sessions.settle(job)
        except KvorumError as error:
            log.info("replication job %s: expired replicas are removed later: %s", job, error)
        finally:
            lock.release()
        await clock.sleep(KEEP_OPEN_S)
        async with lock:
            del self._cleanup_tasks[job]
            await self.stop_serving(job)

    def _transport(self) -> dict[str, str]:
        """Returns how replication data travels: over which ``network``, and with or without TLS (``type``).

        Each setting comes from the cluster-wide option ``replication``, or else from the option
        ``migration``.
        """
        return cluster_transport(self._store) | cluster_transport(self._store, "replication")

    def _tls(self, job: str) -> Path | None:
        insecure = self._transport().get("type") == "insecure"
        return None if insecure else self._folder / f"{job}.tls"

    async def stop_serving(self, job: str) -> None:
        """Close a replica's volumes. The caller holds the replica."""
        self._served.pop(job, None)
        self._readings.pop(job, None)
        if stack := self._server_stacks.pop(job, None):
            await stack.aclose()

    async def _check_replica(self, job: str) -> Replica | None:
        """Returns the record of a job's replica, after checking that the replica may still be changed.

        Raises ``ReplicationError`` if the replica was promoted: its volumes are then the guest's disks.
        """
        replica = await self.replicas.current(job)
        if replica is not None and primary.is_promoted(self._store, replica):
            raise ReplicationError(
                f"{Registry(self._store).label(replica.vmid)} now runs from this replica on node "
                f"'{self._store.node}', so the replica is no longer updated"
            )
        return replica

    async def replica(self, job: str) -> Replica:
        """Returns a job's replica. Raises ``KvorumError`` if there is none, or if it was promoted."""
        replica = await self._check_replica(job)
        if replica is None:
            raise ReplicationError(f"replication job {job}: this node has no replica")
        return replica

    async def _open_volumes(self, stack: contextlib.AsyncExitStack, replica: Replica) -> Mapping[str, Source]:
        """Open the volumes outside a session until ``stack`` is closed. Returns their images by key."""
        sources = {}
        for key, (name, _) in replica.volumes.items():
            if key in self.sessions.keys(replica.job):
                continue
            opening = self._storages.volumes.open(VolumeId.parse(name), f"replication job {replica.job}")
            sources[key] = (await stack.enter_async_context(opening)).source
        return sources

    def _address(self) -> str:
        """Returns this node's address in the replication network.

        If no such network is configured, returns the node's cluster address.
        """
        subnet = self._transport().get("network", "")
        return network.serving_address(self._store, subnet, "replication", ReplicationError)
