"""Rolls a stopped guest back to a restore point. The restore points are kept on the replication target.

First, a replication run saves the current disks as a new restore point. Then the blocks that differ from the
chosen restore point are fetched from the target. The guest keeps its configuration and snapshots.

The guest has the lock ``rollback`` while its disks are only partly restored. If the rollback is interrupted
before it has changed a disk, the recovery unlocks the guest. Otherwise, the user runs the same command again.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import durable, lenient
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import DiskDamaged
from kvorum.core.keep import going_back
from kvorum.core.keep.going_back import Match
from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.recovery import DaemonLog, Finisher, Pending, Urgency
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids, replaced_disks
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.gate import Kind, Operation, Origin, locked
from kvorum.guests.operations.point_in_time import Extent, PointDisk
from kvorum.guests.operations.rate import RateLimiter
from kvorum.guests.qemu.transport.remote import connect_nbd
from kvorum.guests.qemu.transport.serving import Endpoint
from kvorum.replication.records import contents, failover
from kvorum.replication.records.config import Job, jobs
from kvorum.replication.records.replica import ROLLBACK_LOCK
from kvorum.replication.transfer.comparison import blocks_of
from kvorum.replication.transfer.ranges import copy
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.source import MIB, Sender, bitmap_prefix, replicated, size_of
from kvorum.storage import StorageError, Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.block_set import BlockSet
from kvorum.storage.errors import NoSpace
from kvorum.storage.roles.snapshots import Snapshots
from kvorum.storage.space import Need


class _Listed(msgspec.Struct, frozen=True):
    """What this module reads of the target's list of restore points."""

    point: str
    time: int
    disks: str
    ids: Mapping[str, str] = {}


class _Attempt(msgspec.Struct, frozen=True):
    """What a rollback has done before its first write. It is stored, so fields may only be added."""

    point: str
    saved: str
    """The restore point with the disks from before the rollback, or "" if they were not saved."""
    volumes: tuple[str, ...]
    """The volumes that may be half written."""


class Rollback:
    """Rolls back this node's guests."""

    def __init__(self, manager: GuestManager, storages: Storages, sender: Sender, folder: Path) -> None:
        self._manager = manager
        self._storages = storages
        self._sender = sender
        self._folder = folder
        """The folder for marker files, which are named after the guests' ids.

        A marker exists from the start of a rollback until the guest's current disks are saved as a restore
        point. From then until its end, ``VMID.attempt`` has an ``_Attempt``.
        """
        self.finisher = Finisher(
            "rollbacks to replicas",
            self._unlock_unchanged,
            self._pending,
            asyncio.Event(),
            Urgency.BEFORE_GUESTS,
        )

    def check(self, vmid: int, *, may_run: bool = False) -> GuestConfig:
        """Check that the guest can be rolled back now, and return its configuration.

        Raises ``KvorumError`` if it can't. Changes nothing. Pass ``may_run`` if a shutdown comes first.
        """
        self._manager.gate.check(Operation(Kind.ROLLBACK_TO_POINT, vmid, Origin.USER))
        config = self._manager.registry.config(vmid)
        if config.template:
            raise ReplicationError(
                f"{config.label} is a template and can't be rolled back; make a new {config.type.noun} from "
                f"the replica with '{config.type.timeline(vmid)} --clone ID'"
            )
        if config.lock and not self._has_own_lock(config):
            raise locked(vmid, config.lock)
        if self._manager.running(vmid) is not None and not may_run:
            raise ReplicationError(
                f"{config.label} is running; shut it down first: '{config.type.command} shutdown {vmid}'"
            ).because(ErrorCode.GUEST_RUNNING, vmid=vmid)
        return config

    async def match(self, job: Job, id: str) -> Match | None:
        """Returns which disks a rollback overwrites, or ``None`` if the target lacks the restore point.

        Raises ``KvorumError``.
        """
        rows = msgspec.convert(await self._sender.call(job, "points") or [], list[_Listed])
        if (point := next((row for row in rows if row.point == id), None)) is None:
            return None
        store, config = self._manager.store, self._manager.registry.config(job.vmid)
        ids = disk_ids.read(store, job.vmid) or {}
        present = {
            key: going_back.Disk(disk.file, disk_ids.of(ids, disk.file).id, not disk.flag("ro", False))
            for key, disk in replicated(config, self._storages).items()
        }
        match = going_back.match(
            {key: point.ids.get(key, "") for key in point.disks.split()},
            present,
            known={each.id for each in ids.values() if each.id},
            replaced=replaced_disks.since_replica(store, job.vmid, point.time, point.ids),
        )
        if not match.targets:
            raise ReplicationError(
                f"{config.label} has none of the disks of this replica attached, or only read-only ones; "
                f"clone the replica instead: {config.type.timeline(job.vmid)} --clone {id}"
            )
        return match

    def _has_own_lock(self, config: GuestConfig) -> bool:
        """Returns whether the guest's lock is this rollback's. Snapshots and failovers use the same lock."""
        if config.lock != ROLLBACK_LOCK:
            return False
        return not (tree.unsettled(config) or failover.pending(self._manager.store, config.vmid))

    async def run(
        self, job: Job, id: str, permit: Permit, *, saves: bool = True, who: str, log: TaskLog
    ) -> None:
        """Roll the guest's disks back to a restore point. Raises ``KvorumError``.

        Without ``saves``, the present disks are lost. That is the way back when they don't fit on the target.
        ``permit`` must cover the content of each disk that is overwritten.
        """
        vmid, gate = job.vmid, self._manager.gate
        operation = Operation(Kind.ROLLBACK_TO_POINT, vmid, Origin.USER, f"rollback to replica {id}", who)
        with contextlib.ExitStack() as stack:
            async with gate.hold(operation):
                config = self.check(vmid)
                stack.enter_context(gate.job(operation))
                if config.lock != ROLLBACK_LOCK:
                    await self._set_unsaved_marker(vmid, unsaved=True)
                    await self._manager.registry.edit(vmid, {"lock": ROLLBACK_LOCK}, who=who)
            saved = await self._restore_disks(operation, job, id, config, permit, saves, log)
        await self._sender.wanted.read(job.id, ())
        done = f"the disks of {config.label} are rolled back to replica {id}"
        log.line(result(f"{done}; to undo that, go back to {saved}" if saved else done))
        # Replicate at once, so that a failover would use the restored disks.
        try:
            await self._sender.run(job, log, keep_point=saved or id, extra=True)
        except KvorumError as error:
            log.warn(
                f"the rolled-back disks could not be replicated: {error}; until the job's next run, the "
                "replica has only the disks from before the rollback"
            )

    async def _restore_disks(
        self,
        operation: Operation,
        job: Job,
        id: str,
        config: GuestConfig,
        permit: Permit,
        saves: bool,
        log: TaskLog,
    ) -> str:
        """Save the guest's disks, roll them back, and unlock the guest. Returns the saved point's id, or "".

        The guest is off and has the lock ``rollback``. The caller has entered ``operation`` as a job of the
        gate, and does not hold the guest's mutex. Raises ``KvorumError``.
        """
        vmid = job.vmid
        who = operation.who
        # The lock is set before the disks are saved, so only the marker tells how far an earlier attempt got.
        maybe_modified = not await self._is_unchanged(vmid)
        earlier = await self._attempt(vmid) if maybe_modified else None
        if earlier is not None and earlier.point != id:
            await self._check_covers(job, id, config, earlier)
        try:
            # 1. Pair the disks by their ids, so that none gets another disk's data. Then save them.
            targets = await self._targets(job, id, config, log)
            if maybe_modified:
                saved = await self._saved_before(job, earlier) if saves or earlier else ""
            else:
                saved = await self._save(job, id, log) if saves else ""

            # 2. Remove the marker before the first write. After a crash, a guest with a marker is unlocked.
            volumes = tuple(config.disks[key].file for key in targets.values())
            await self._write(f"{vmid}.attempt", vmid, msgspec.json.encode(_Attempt(id, saved, volumes)))
            if not maybe_modified:
                await self._set_unsaved_marker(vmid, unsaved=False)

            async with self._manager.gate.hold(operation):
                # 3. Overwrite the blocks that differ. The target may return its volumes to the point, so the
                # tracker first forgets the disks' changes. After a failure, a run then compares whole disks.
                async with (
                    self._tracking(job, id, config, targets) as suspects,
                    self._open_point_disks(job, id) as remote,
                    self._open_guest_disks(config, targets, permit) as local,
                ):
                    extents = await self._compare(job, targets, local, remote, suspects)
                    needs = await self._needs(config, targets, local, remote, extents)
                    size = sum(extent.length for ranges in extents.values() for extent in ranges)
                    log.line(f"receiving {size / MIB:.1f} MiB of differences")
                    # The space is reserved first, so that a lack of it finds the disks unchanged.
                    async with self._storages.space.reserve(needs) as room:
                        maybe_modified = True
                        await room.guard(_overwrite(job, local, remote, extents))

                # 4. Unlock the guest, now that its disks are whole and closed.
                await self._commit(vmid, config, targets, who)
        except BaseException as error:
            # Unchanged disks need no lock, also after a cancellation. Half-written ones keep it, so that the
            # guest can't start from them, and no run replicates them.
            if not maybe_modified:
                await asyncio.shield(self._manager.registry.edit(vmid, {}, frozenset({"lock"}), who=who))
            elif isinstance(error, KvorumError):
                raise ReplicationError(
                    f"{config.label} stays locked, because its disks are only partly rolled back to "
                    f"replica {id}; run 'pvesr rollback {job.id} {id}' again: {error}"
                ) from error
            raise
        with contextlib.suppress(ReplicationError):  # the next rollback replaces the file
            await self._write(f"{vmid}.attempt", vmid, None)
        return saved

    async def _attempt(self, vmid: int) -> _Attempt | None:
        """Returns what the interrupted rollback has done. One by Kvorum 0.6 has left no such note."""
        return await asyncio.to_thread(lenient.from_json_file, self._folder / f"{vmid}.attempt", _Attempt)

    async def _check_covers(self, job: Job, id: str, config: GuestConfig, earlier: _Attempt) -> None:
        """Raise ``ReplicationError`` if another restore point would leave a disk half written."""
        match = await self.match(job, id)
        covered = match.targets.values() if match else config.disks  # a missing point has its own error
        left = [
            key for key, disk in config.disks.items() if disk.file in earlier.volumes and key not in covered
        ]
        if left:
            raise ReplicationError(
                f"an interrupted rollback has partly overwritten {', '.join(left)} of {config.label}, which "
                f"replica {id} lacks; first go back to {earlier.point}: "
                f"pvesr rollback {job.id} {earlier.point}"
            )

    async def _saved_before(self, job: Job, earlier: _Attempt | None) -> str:
        """Returns the restore point in which an interrupted rollback has saved the disks, or "".

        The disks may be half written now, so they are not saved again.
        """
        if earlier is not None:
            return earlier.saved
        return str(
            await self._sender.call(job, "newest") or ""
        )  # the guest's lock has blocked all later runs

    def _tracking(
        self, job: Job, id: str, config: GuestConfig, targets: Mapping[str, str]
    ) -> contextlib.AbstractAsyncContextManager[dict[str, BlockSet]]:
        """Returns the context in which the disks may change. It yields the blocks written since the point."""
        # A disk that stays, or that has got another key, has other content than its key's copy in the point.
        # So it is passed under a key that the tracker does not know, and gets no suspects.
        volumes = {
            key if targets.get(key) == key else f"{key}.other": disk.file
            for key, disk in replicated(config, self._storages).items()
        }
        return self._manager.starter.tracker.rolling_back(job.vmid, f"{bitmap_prefix(job.id)}.{id}", volumes)

    async def _compare(
        self,
        job: Job,
        targets: Mapping[str, str],
        local: Mapping[str, PointDisk],
        remote: Mapping[str, PointDisk],
        suspects: Mapping[str, BlockSet],
    ) -> dict[str, list[Extent]]:
        """Returns the ranges to overwrite, by key in the replica. Without suspects, a whole disk is read."""
        known = {key: blocks for key, blocks in suspects.items() if targets.get(key) == key}
        return {
            key: await self._differing_ranges(job, local[key], remote[key], known.get(key)) for key in local
        }

    async def _needs(
        self,
        config: GuestConfig,
        targets: Mapping[str, str],
        local: Mapping[str, PointDisk],
        remote: Mapping[str, PointDisk],
        extents: Mapping[str, Sequence[Extent]],
    ) -> list[Need]:
        """Returns the space that the disks take anew when these ranges are written."""
        needs = [
            await self._need(config.disks[targets[key]], local[key], remote[key], extents[key])
            for key in local
        ]
        return [*filter(None, needs)]

    async def _commit(self, vmid: int, config: GuestConfig, targets: Mapping[str, str], who: str) -> None:
        """Unlock the guest, and end the ids of its overwritten disks, in one write to the store."""
        registry = self._manager.registry
        # A new vmgenid tells the guest that its disks have gone back in time.
        changes = contents.new_vmgenid_setting(config)
        current = registry.config(vmid)
        # The history of these disks branches, so HA must no longer take an earlier replica for their copy.
        restored = [config.disks[key].file for key in targets.values()]
        after = current.edit(changes, frozenset({"lock"}))
        await registry.replace(current, after, who=who, rewritten=restored)

    async def _targets(self, job: Job, id: str, config: GuestConfig, log: TaskLog) -> Mapping[str, str]:
        """Returns ``Match.targets``, and warns about the other disks. Raises ``KvorumError``."""
        if (match := await self.match(job, id)) is None:
            raise ReplicationError(f"replica '{id}' does not exist; see '{config.type.timeline(job.vmid)}'")
        for key in match.gone:
            log.warn(f"the replica's {key} is omitted, because the {config.type.noun} has detached that disk")
        for key in match.unchanged:
            is_read_only = config.disks[key].flag("ro", False)
            reason = "it is read-only (ro=1)" if is_read_only else "the replica has no such disk"
            log.warn(f"{key} is omitted, because {reason}")
        return match.targets

    async def _need(
        self, disk: Disk, local: PointDisk, remote: PointDisk, extents: Sequence[Extent]
    ) -> Need | None:
        """Returns the space that a disk takes anew when these ranges are written."""
        assert disk.volume is not None
        kind = self._storages.of(disk.volume)
        if not kind.is_sparse or not extents:
            return None
        new = blocks_of(extents) & await asyncio.to_thread(_data_blocks, remote)
        can_share = kind.capabilities.snapshots_of(kind.format(disk.volume)) is not None
        if not (can_share and await Snapshots.of(kind).snapshots(disk.volume)):
            new -= await asyncio.to_thread(_data_blocks, local)  # they are overwritten in place
        return Need(kind.id, new.size_bytes, replaces=True) if new else None

    async def _save(self, job: Job, id: str, log: TaskLog) -> str:
        """Make a restore point of the guest's disks, and return its id. The restore point ``id`` stays."""
        log.line("saving the current disks as a replica")
        try:
            return (await self._sender.run(job, log, keep_point=id)).id
        except NoSpace as error:
            raise ReplicationError(
                f"the present disks can't be kept: {error}; to go back and lose them, add --keep 0"
            ) from error
        except (StorageError, DiskDamaged) as error:
            raise ReplicationError(
                f"{error}; a rollback needs the {self._manager.type_of(job.vmid).noun}'s present disks, so "
                f"if they are damaged or missing, start the {self._manager.type_of(job.vmid).noun} from the "
                f"replica instead: pvesr recover {job.vmid} {id}"
            ) from error

    def _is_interrupted(self, vmid: int) -> bool:
        registry = self._manager.registry
        with contextlib.suppress(KvorumError):  # the guest has left, or its configuration is invalid
            if (
                not self._manager.gate.runs(vmid, Kind.ROLLBACK_TO_POINT)
                and registry.lock(vmid) == ROLLBACK_LOCK
            ):
                return self._has_own_lock(registry.config(vmid))
        return False

    def _interrupted(self) -> list[int]:
        """Returns the replicated guests of this node whose rollback was interrupted."""
        return sorted(filter(self._is_interrupted, {job.vmid for job in jobs(self._manager.store).values()}))

    async def _is_unchanged(self, vmid: int) -> bool:
        return await asyncio.to_thread((self._folder / str(vmid)).exists)

    async def _pending(self) -> list[Pending]:
        pending = []
        for vmid in self._interrupted():
            text = f"the rollback of {self._manager.label(vmid)} to a replica was not completed"
            if not (is_unchanged := await self._is_unchanged(vmid)):
                text += ", so its disks may be partly rolled back; run 'pvesr rollback' again"
            pending.append(Pending(text, vmid, automatic=is_unchanged))
        return pending

    async def _unlock_unchanged(self, task_log: TaskLog | None) -> None:
        """Unlock the guests whose rollback was interrupted before it changed a disk."""
        for vmid in self._interrupted():
            clean_up = Operation(Kind.CLEAN_UP, vmid, Origin.RECOVERY, "clean up after a rollback")
            async with self._manager.gate.hold(clean_up):
                if await self._is_unchanged(vmid) and self._is_interrupted(vmid):
                    await self._manager.registry.edit(vmid, {}, frozenset({"lock"}), who="root@pam")
                    (task_log or DaemonLog()).line(
                        f"{self._manager.label(vmid)} was not rolled back; its disks are unchanged"
                    )

    async def _set_unsaved_marker(self, vmid: int, *, unsaved: bool) -> None:
        """Create a guest's marker file if ``unsaved`` is true, or else remove it.

        The marker means that the guest's current disks have not been saved as a restore point yet. Raises
        ``ReplicationError``.
        """
        await self._write(str(vmid), vmid, b"" if unsaved else None)

    async def _write(self, name: str, vmid: int, data: bytes | None) -> None:
        """Write one of a guest's files, or remove it for ``None``. Raises ``ReplicationError``."""
        path = self._folder / name
        try:
            if data is None:
                await durable.in_thread(durable.remove, path)
            else:
                await durable.in_thread(durable.write, path, data)
        except OSError as error:
            raise ReplicationError(
                f"can't record the rollback of {self._manager.label(vmid)} in '{path}': {error.strerror}; "
                "check this disk"
            ) from error

    @contextlib.asynccontextmanager
    async def _open_point_disks(self, job: Job, id: str) -> AsyncIterator[Mapping[str, PointDisk]]:
        """Yield the disks of a restore point, which are read from the target."""
        endpoint = msgspec.convert(await self._sender.call(job, "show", point=id), Endpoint, strict=False)
        name = f"{job.id}-back"  # the connection of the last run may still be open under the job's id
        try:
            async with connect_nbd(
                endpoint, self._sender.folder, name, endpoint.disks, read_only=True
            ) as path:
                yield {key: PointDisk(key, path) for key in endpoint.disks}
        finally:
            with contextlib.suppress(KvorumError):
                await self._sender.call(job, "end")

    @contextlib.asynccontextmanager
    async def _open_guest_disks(
        self, config: GuestConfig, targets: Mapping[str, str], permit: Permit
    ) -> AsyncIterator[Mapping[str, PointDisk]]:
        """Open the guest's own disks for writing, and yield them by their keys in the replica."""
        nodes = {}
        async with contextlib.AsyncExitStack() as stack:
            for key, present in targets.items():
                volume = config.disks[present].volume
                assert volume is not None
                permit.check(Thing.of_content(volume))
                target = await stack.enter_async_context(self._storages.volumes.open(volume, "a rollback"))
                nodes[key] = storage_daemon.node(target.source, read_only=False)
            path = self._sender.folder / f"{config.vmid}.back"
            server = stack.enter_context(storage_daemon.listening(path))
            await stack.enter_async_context(storage_daemon.serving(server, nodes))
            yield {key: PointDisk(key, path) for key in nodes}

    async def _differing_ranges(
        self, job: Job, local: PointDisk, remote: PointDisk, suspects: BlockSet | None
    ) -> list[Extent]:
        """Returns the ranges in which a guest's disk differs from its copy in a restore point.

        ``local`` is the guest's disk, and ``remote`` is the copy. Raises ``ReplicationError`` if the disk is
        now smaller than the copy.
        """
        current_size, point_size = await asyncio.to_thread(lambda: (size_of(local), size_of(remote)))
        if current_size < point_size:
            command = self._manager.type_of(job.vmid).disk_command
            raise ReplicationError(
                f"{local.key} now has {render_size(current_size)}, but had {render_size(point_size)} in the "
                "replica; enlarge it first: "
                f"'{command} resize {job.vmid} {local.key} {render_size(point_size)}'"
            )
        return await self._sender.differences(job, local, point_size, suspects)


async def _overwrite(
    job: Job,
    local: Mapping[str, PointDisk],
    remote: Mapping[str, PointDisk],
    extents: Mapping[str, Sequence[Extent]],
) -> None:
    for disk in local.values():
        await asyncio.to_thread(_clear_end, disk, remote[disk.key])
    target = next(iter(local.values())).socket
    await copy({key: remote[key] for key in local}, target, extents, RateLimiter(job.rate_bytes_s))


def _data_blocks(disk: PointDisk) -> BlockSet:
    """Returns the blocks of a disk that are no holes. This call blocks."""
    with disk.open() as source:
        return blocks_of(extent for extent in source.extents() if extent.data)


def _clear_end(disk: PointDisk, point_disk: PointDisk) -> None:
    """Zero the space that was added to a disk after the restore point was taken. This call blocks."""
    with disk.open() as target:
        for extent in target.extents(start=size_of(point_disk)):
            if extent.data:
                target.write_zeroes(extent.offset, extent.length)
