"""Keeps the VM of an interrupted live restore, and resumes the restore.

A live restore has a ``Record`` until its volumes are complete. Meanwhile the backup can't be removed, and
the VM can only be destroyed. A resumed restore starts the VM on the same overlays, and copies all anew.

The node resumes a restore as soon as the backup can be read. It waits for ``qm disk cleanup``, or for its
next daemon, if a user has stopped the task, if the backup is damaged, or after ``MAX_FAILURES``. Only a user
can let it go on past a damaged piece.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import secrets
from collections import Counter
from collections.abc import Collection, Coroutine, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from kvorum.api.access import put_in_pool
from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.restore.live import LiveRestore, Overlay, Record, can_be_mirrored, save
from kvorum.backup.restore.plan import ArchiveDisk
from kvorum.backup.worker.jobs import Archive
from kvorum.core import clock, durable, recovery
from kvorum.core.errors import KvorumError, OutcomeUnknown, ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent, IntentLog
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.recovery import DaemonLog, Finisher, Log, Pending, Urgency
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.references import replaced
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.point_in_time.scratch import folder_on
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.guests.operations.volumes.unfinished import CREATE_LOCK, Unfinished, VolumeOperation
from kvorum.storage import StorageError, StorageKind, Storages, backup_readers
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.space import Room

MAX_FAILURES = 3
"""Each attempt may boot the VM, so their number is limited."""
FIND_DEADLINE_S = 90.0
_RESUME = "'qm disk cleanup' resumes the restore"


class LiveRestores(Participant):
    """Runs this node's live restores. ``folder`` has the records, and the overlays of other storages."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        unfinished: Unfinished,
        tasks: TaskRunner,
        folder: Path,
        scratch: Path,
    ) -> None:
        self._manager = manager
        self._registry = manager.registry
        self._storages = storages
        self._unfinished = unfinished
        self._tasks = tasks
        self._scratch = scratch
        self._intents = IntentLog(folder, Record)
        self._holds: dict[int, contextlib.ExitStack] = {}
        """Has each VM with a record, and the hold on its backup."""
        self._running = set[int]()
        self._failures = Counter[int]()
        self._not_before: dict[int, float] = {}
        self.finisher = Finisher(
            "live restores",
            self._finish_all,
            lambda: self._intents.pending(_describe),
            self._intents.needs_recovery,
            Urgency.BEFORE_GUESTS,
        )
        for intent, record in self._intents.unfinished():
            if intent.path.stem.isdecimal():
                self._hold(int(intent.path.stem), "" if isinstance(record, str) else record.volume)

    def check(self, operation: Operation) -> None:
        kind, vmid = operation.kind, operation.vmid
        is_harmless = kind in (Kind.DESTROY, Kind.CLEAN_UP) or not (
            kind.rules.uses_disks or kind is Kind.READ_DISKS
        )
        if not is_harmless and vmid not in self._running:
            self.check_arrival(vmid)

    def check_arrival(self, vmid: int) -> None:
        if vmid in self._holds:
            raise GuestError(
                f"the disks of VM {vmid} are incomplete, because its live restore was interrupted; {_RESUME}"
            )

    async def finish(self, operation: Operation) -> None:
        vmid = operation.vmid
        if operation.kind is Kind.DESTROY and vmid in self._holds and self._registry.owner(vmid) is None:
            with contextlib.suppress(KvorumError, OSError), self._intents.operation(str(vmid)) as intent:
                if (record := await asyncio.to_thread(intent.read)) is not None:
                    await self._drop(intent, record)

    async def starts_at_boot(self, vmids: Collection[int]) -> frozenset[int]:
        return frozenset(self._holds.keys() & vmids)

    async def run(
        self,
        archive: Archive,
        options: RestoreOptions,
        disks: Sequence[ArchiveDisk],
        config: VmConfig,
        *,
        room: Room,
        operation: VolumeOperation,
        rate_kib_s: int,
        who: str,
        log: TaskLog,
    ) -> None:
        """Start a new VM from a backup, and restore its disks. Raises ``KvorumError``.

        The caller holds the VM. ``config`` is stored, and has the new volumes and the lock ``create``.
        """
        mirrored = [each for each in disks if can_be_mirrored(config, each.key)]
        path, volume = (archive, options.archive) if isinstance(archive, str) else ("", str(archive))
        record = Record(
            vmid=config.vmid,
            volume="" if volume.startswith("/") else volume,
            path=path,
            overlays=tuple([await self._overlay(config, each) for each in mirrored]),
            who=who,
            pool=options.pool,
            rate_kib_s=rate_kib_s,
        )
        with self._attempt(record.vmid) as intent:
            await save(intent, record)
            self._hold(record.vmid, record.volume)
            restore = LiveRestore(self._manager, self._storages, config, intent, self._scratch, log)
            copied = [each for each in disks if each not in mirrored]
            await self._watched(intent, archive, operation, restore.run(archive, copied, room, operation))

    async def past_damage(self, vmid: int, backup: str) -> Work:
        """Returns the task that resumes a restore with zeros for damaged pieces. Raises ``KvorumError``."""
        found = (record for _, record in await asyncio.to_thread(self._intents.unfinished))
        record = next((each for each in found if isinstance(each, Record) and each.vmid == vmid), None)
        if record is None or not record.has_run or self._is_done(record) or vmid in self._running:
            problem = f"VM {vmid} has no interrupted live restore, and a new one can't skip pieces"
            raise ParameterError({"skip-damaged": f"{problem}; leave out one of the options"})
        if backup not in (record.volume, record.path):
            raise ParameterError({"archive": f"VM {vmid} is restored from '{record.volume or record.path}'"})
        try:
            async with asyncio.timeout(FIND_DEADLINE_S):
                archive = await self._find(record)
        except OSError as error:
            raise BackupError(f"can't read '{backup}': {error.strerror or 'no answer'}") from None
        return Work("qmrestore", str(vmid), partial(self._resume, record, archive, skips_damage=True))

    async def _overlay(self, config: VmConfig, archived: ArchiveDisk) -> Overlay:
        volume = config.disks[archived.key].volume
        assert volume is not None
        folder = await folder_on(self._storages, volume.storage) or self._intents.directory
        path = folder / f".live-restore-{config.vmid}-{archived.key}-{secrets.token_hex(4)}.qcow2"
        return Overlay(
            key=archived.key, device=archived.device, size_bytes=archived.size_bytes, path=str(path)
        )

    @contextlib.contextmanager
    def _attempt(self, vmid: int) -> Iterator[Intent[Record]]:
        """Keep the finisher away from a record. After a failure, decide when it tries again."""
        self._running.add(vmid)
        try:
            with self._intents.operation(str(vmid)) as intent:
                yield intent
        except BaseException as error:
            if vmid in self._holds:
                self._failures[vmid] += 1
                is_final = isinstance(error, asyncio.CancelledError) or self._is_final(vmid, error.__cause__)
                pause_s = math.inf if is_final else (self._failures[vmid] - 1) * recovery.RETRY_S
                self._not_before[vmid] = clock.now() + pause_s
                self._intents.needs_recovery.set()
            raise
        finally:
            self._running.discard(vmid)

    def _is_final(self, vmid: int, error: BaseException | None) -> bool:
        return isinstance(error, DamagedSource) or self._failures[vmid] >= MAX_FAILURES

    async def _watched(
        self,
        intent: Intent[Record],
        archive: Archive,
        operation: VolumeOperation,
        work: Coroutine[Any, Any, None],
    ) -> None:
        """Await a restore, and drop its record unless that is still needed. Raises ``BackupError``."""
        try:
            source = self._source(archive)
            await (source.run_with_watchdog(work) if source is not None else work)
        except KvorumError as error:
            record = intent.record
            assert record is not None
            fate = f"the VM is switched off, and keeps what it has written; {_RESUME}, if the node does not"
            if not record.skips_damage:
                fate += (
                    f"; if the backup is damaged, 'qmrestore {record.volume or record.path} {record.vmid} "
                    "--live-restore 1 --skip-damaged 1' goes on with zeros for the bad pieces"
                )
            if operation.note.creates_guest:
                fate = "the VM is removed"
            elif self._is_done(record):
                fate = "the VM stays, because its disks are completely restored; check that it runs"
            elif isinstance(error, OutcomeUnknown):
                fate = f"unless the cluster has recorded the end of the restore, {fate}"
            raise BackupError(
                f"the live restore of VM {record.vmid} failed: {error}; {fate}; the backup is unchanged"
            ) from error
        finally:
            work.close()
            if (record := intent.record) is not None and (
                operation.note.creates_guest or self._is_done(record)
            ):
                with contextlib.suppress(KvorumError, OSError):  # the finisher tries again
                    await self._drop(intent, record)

    def _source(self, archive: Archive) -> StorageKind | None:
        if isinstance(archive, str):
            return self._storages.find_by_path(Path(archive))
        return self._storages.get(archive.storage)

    def _hold(self, vmid: int, volume: str) -> None:
        stack = self._holds[vmid] = contextlib.ExitStack()
        if volume:
            stack.enter_context(self._storages.volumes.backup_readers.reading(volume, is_busy=True))

    def _is_done(self, record: Record) -> bool:
        """Returns whether the VM uses its complete volumes."""
        vmid = record.vmid
        is_switching = (guest := self._manager.vm(vmid)) is not None and guest.record.paused_for_move
        is_unlocked = self._registry.exists(vmid) and self._registry.lock(vmid) != CREATE_LOCK
        return record.is_copied and is_unlocked and not is_switching

    async def _has_started(self, vmid: int) -> bool:
        """Returns whether a VM that has not run stays all the same, as no clean-up is going to remove it."""
        for _, note in await self._unfinished.interrupted():
            if isinstance(note, str) or (note.vmid == vmid and note.creates_guest):
                return False
        return self._registry.exists(vmid) and self._registry.lock(vmid) == CREATE_LOCK

    async def _drop(self, intent: Intent[Record], record: Record) -> None:
        for overlay in record.overlays:
            await durable.in_thread(durable.remove, Path(overlay.path))
        await self._storages.volumes.backup_readers.keep_for(record.vmid, "")
        await durable.in_thread(intent.remove)
        self._holds.pop(record.vmid, contextlib.ExitStack()).close()
        self._failures.pop(record.vmid, None)
        self._not_before.pop(record.vmid, None)

    async def _finish_all(self, task_log: Log | None) -> None:
        """Drop the records that are done, and start a task for each other one."""
        log = task_log or DaemonLog(quiet=True)
        for intent, record in await asyncio.to_thread(self._intents.unfinished):
            if isinstance(record, str):
                log.warn(record)
            else:
                try:
                    await self._finish_one(intent, record, log, is_asked=task_log is not None)
                except (KvorumError, OSError) as error:
                    reason = str(error) or "the backup's storage does not answer"
                    log.warn(f"the live restore of VM {record.vmid} can't go on yet: {reason}")
                    self._intents.needs_recovery.set()

    async def _finish_one(self, intent: Intent[Record], record: Record, log: Log, *, is_asked: bool) -> None:
        vmid, not_before = record.vmid, self._not_before.get(record.vmid, -math.inf)
        await self._manager.store.transact((), who="root@pam")  # a commit may still be in flight
        if vmid in self._running or await asyncio.to_thread(intent.read) != record:
            return
        if self._is_done(record) or not (record.has_run or await self._has_started(vmid)):
            await self._drop(intent, record)
            return
        if not self._registry.exists(vmid):
            hold = "/etc/pve/" + backup_readers.FILE.format(node=self._manager.store.node, vmid=vmid)
            files = ", ".join((*(each.path for each in record.overlays), str(intent.path), hold))
            raise GuestError(
                f"its configuration is not on this node; put it back, or give the VM's writes up: remove "
                f"{files}, and restart pvedaemon"
            )
        is_locked = self._registry.vm_config(vmid).lock == CREATE_LOCK
        if record.is_copied and not is_locked:
            raise GuestError("QEMU has not switched to the restored disks")
        if not is_asked and (
            not_before == math.inf or not is_locked
        ):  # a user who unlocks it will destroy it
            return
        if not is_asked and clock.now() < not_before:
            self._intents.needs_recovery.set()
            return
        async with asyncio.timeout(FIND_DEADLINE_S):
            archive = await self._find(record)
        self._not_before[vmid] = math.inf  # until the task has ended
        upid = self._tasks.start(
            Work("qmrestore", str(vmid), partial(self._resume, record, archive)), record.who
        )
        log.line(f"the live restore of VM {vmid} goes on in the task {upid}")

    async def _find(self, record: Record) -> Archive:
        """Returns a record's backup. Raises ``KvorumError`` and ``OSError`` if it can't be reached."""
        if record.path:
            if (source := self._source(record.path)) is not None:
                await source.activate()
            await asyncio.to_thread(Path(record.path).stat)
            return record.path
        volume = VolumeId.parse(record.volume)
        if not isinstance(kind := self._storages.of(volume), BackupStorage):
            raise StorageError(f"storage '{kind.id}' is no longer the one that had '{volume}'")
        snapshot: Archive = await kind.snapshot_of(volume)
        return snapshot

    async def _resume(
        self, record: Record, archive: Archive, log: TaskLog, skips_damage: bool = False
    ) -> None:
        vmid, gate = record.vmid, self._manager.gate
        if vmid in self._running:
            raise GuestError(f"the live restore of VM {vmid} goes on already")
        with self._attempt(vmid) as intent:
            async with gate.hold(Operation(Kind.RESTORE, vmid, Origin.BACKUP, who=record.who, skiplock=True)):
                stays = record.has_run or await self._has_started(vmid)
                if not stays or await asyncio.to_thread(intent.read) != record:
                    raise GuestError(f"the live restore of VM {vmid} has ended meanwhile")
                await self._manager.end(vmid, "its live restore was interrupted")
                skips = skips_damage or record.skips_damage
                await save(intent, msgspec.structs.replace(record, is_copied=False, skips_damage=skips))
                config = await self._with_empty_volumes(record, log)
                kinds = [(self._storage_of(config, each.key), each) for each in record.overlays]
                needs = [kind.need(each.size_bytes, 0) for kind, each in kinds if kind.is_sparse]
                async with (
                    self._storages.space.reserve(needs) as room,
                    self._unfinished.operation(vmid, "restore", log=log) as operation,
                ):
                    if record.pool:
                        with contextlib.suppress(KvorumError):  # the pool may be gone
                            await put_in_pool(self._manager.store, record.pool, vmid, who=record.who)
                    restore = LiveRestore(self._manager, self._storages, config, intent, self._scratch, log)
                    await self._watched(intent, archive, operation, restore.run(archive, (), room, operation))

    def _storage_of(self, config: VmConfig, key: str) -> StorageKind:
        if key not in config.disks or (volume := config.disks[key].volume) is None:
            raise GuestError(
                f"VM {config.vmid} no longer has the disk {key}; put it back into its configuration"
            )
        return self._storages.of(volume)

    async def _with_empty_volumes(self, record: Record, log: TaskLog) -> VmConfig:
        """Lock the VM, and replace its half-written thin volumes, because a copy to those skips zeroes."""
        after = (before := self._registry.vm_config(record.vmid)).edit({"lock": CREATE_LOCK})
        thin = [each for each in record.overlays if self._storage_of(before, each.key).is_sparse]
        old = [VolumeId.parse(before.disks[each.key].file) for each in thin]
        permit = rules.scratch(map(Thing.of_volume, old))
        moved = {}
        async with self._unfinished.operation(
            record.vmid, "restore", volumes=old, permit=permit, log=log
        ) as operation:
            for overlay, volume in zip(thin, old, strict=True):
                kind = self._storages.of(volume)
                new = await Allocation.of(kind).allocate(
                    record.vmid, overlay.size_bytes, kind.format(volume), on_reserve=operation.record_volume
                )
                after = replaced(after, volume, new, overlay.size_bytes)
                moved[str(volume)] = str(new)
            await self._registry.replace(before, after, who=record.who, moved=moved)
        return self._registry.vm_config(record.vmid)


def _describe(record: Record) -> list[Pending]:
    return [Pending(f"the live restore of VM {record.vmid} was interrupted; {_RESUME}", record.vmid)]
