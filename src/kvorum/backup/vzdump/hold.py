"""Locks guests during their backups, and cleans up after an interrupted backup.

A backup gives its guest the lock ``backup``, creates a partial file, and may shut the guest down. Each of
these steps is noted in a record on the node's disk before it happens. So the steps can be undone even if the
daemon dies.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.errors import Conflict
from kvorum.core.guest_types import GuestType
from kvorum.core.intents import Intent, IntentLog
from kvorum.core.reconciler import until
from kvorum.core.recovery import DaemonLog, Pending, Urgency
from kvorum.guests.lifecycle import next_start
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import BACKUP_LOCK, Kind, Operation, Origin
from kvorum.storage import Storages
from kvorum.storage.host import programs

REMOVE_DEADLINE_S = 30.0
SNAPSHOT_WAIT_S = 900.0
"""How long a backup waits for work on its guest's snapshots. A snapshot job may have the backup's times."""
_TRIES = 5


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """A backup in progress."""

    vmid: int
    file: str
    """The path of the partial archive (``.part``), or empty if the backup is not written to a file."""
    storage: str = ""
    """The storage that the backup goes to; empty for a backup to ``dumpdir``."""
    needs_start: bool = msgspec.field(default=False, name="start")
    """Whether the guest was shut down for the backup, and has to be started again."""
    noun: str = GuestType.VM.noun


def _describe(record: Record) -> Pending:
    return Pending(f"the backup of {record.noun} {record.vmid} was not completed", record.vmid, record.file)


class Hold:
    """Lets a running backup update its ``Record``, which says what to clean up afterwards."""

    def __init__(self, intent: Intent[Record]) -> None:
        self._intent = intent

    async def set_needs_start(self, start: bool) -> None:
        """Record whether the guest has to be started again."""
        record = self._intent.record
        assert record is not None, "the record is written before the guest is locked"
        await durable.in_thread(self._intent.write, msgspec.structs.replace(record, needs_start=start))


class Holds:
    """Locks guests for their backups, and cleans up afterwards.

    The clean-up unlocks the guest and removes any unfinished archive. A guest that was shut down for the
    backup is started again.
    """

    def __init__(self, manager: GuestManager, storages: Storages, directory: Path) -> None:
        self._manager = manager
        self._storages = storages
        self._intents = IntentLog(directory, Record)
        self.finisher = self._intents.finisher("backups", self._finish, _describe, Urgency.BEFORE_GUESTS)

    @contextlib.asynccontextmanager
    async def hold(self, vmid: int, file: str, storage: str, who: str) -> AsyncIterator[Hold]:
        """Lock a guest for its backup while the context is open.

        ``file`` and ``storage`` say where the backup goes. They are saved in a ``Record``, so that an
        unfinished archive can be removed even after a crash.

        Raises ``KvorumError`` if another operation is using the guest.
        """
        registry, gate = self._manager.registry, self._manager.gate
        operation = Operation(Kind.BACKUP, vmid, Origin.BACKUP, who=who)

        def has_no_snapshot_work() -> bool:
            other = gate.busy(vmid)
            return other is None or other.kind not in (Kind.SNAPSHOT, Kind.DELETE_SNAPSHOT)

        if not has_no_snapshot_work():
            with contextlib.suppress(TimeoutError):  # the gate then says that the guest is busy
                await until(has_no_snapshot_work, on=[gate.changed.watch], within_s=SNAPSHOT_WAIT_S)
        with self._intents.operation(f"{vmid}") as intent, contextlib.ExitStack() as stack:
            async with gate.hold(operation):
                stack.enter_context(gate.job(operation))
                type = self._manager.type_of(vmid)
                # A backup does not contain the cloud-init drive.
                if type is GuestType.VM and self._manager.running(vmid) is None:
                    await next_start.with_instance_id(
                        registry, self._manager.storages, registry.vm_config(vmid)
                    )
                record = Record(vmid=vmid, file=file, storage=storage, noun=type.noun)
                await durable.in_thread(intent.write, record)
                try:
                    await registry.edit(vmid, {"lock": BACKUP_LOCK}, who=who)
                except BaseException:
                    await asyncio.shield(self._end(intent))
                    raise
            try:
                yield Hold(intent)
            finally:
                await asyncio.shield(self._end(intent))

    async def _end(self, intent: Intent[Record]) -> None:
        if intent.record is not None:
            await self._intents.finish_one(intent, intent.record, self._finish)

    async def _finish(self, record: Record) -> None:
        await self._unlock(record.vmid)
        if record.needs_start and self._manager.registry.exists(record.vmid):
            if self._manager.running(record.vmid) is None:
                await self._start(record.vmid)
            else:
                await self._manager.resume(record.vmid, origin=Origin.BACKUP)
        await remove_partial(self._storages, record.storage, record.file)

    async def _start(self, vmid: int) -> None:
        """Start a guest again. After an interruption, HA may be about to start it on another node."""
        gate = self._manager.gate
        if not gate.runs(vmid, Kind.BACKUP) and await gate.started_by_others([vmid]):
            label = self._manager.label(vmid)
            DaemonLog().line(f"{label} was shut down for its backup; HA decides about its start")
        else:
            await self._manager.start(vmid, origin=Origin.BACKUP)

    async def _unlock(self, vmid: int) -> None:
        registry = self._manager.registry
        for tries_left in reversed(range(_TRIES)):
            if not registry.exists(vmid) or registry.lock(vmid) != BACKUP_LOCK:
                return
            try:
                await registry.edit(vmid, {}, frozenset({"lock"}), who="root@pam")
                return
            except Conflict:
                if not tries_left:
                    raise


async def remove_partial(storages: Storages, storage: str, file: str) -> None:
    """Remove an unfinished archive, unless ``file`` is empty. Raises ``KvorumError``."""
    if not file:
        return
    if storage in (entry.id for entry in storages.config().entries):
        # On an unmounted storage, the file would seem to be gone already.
        await storages.get(storage).activate()
    await asyncio.to_thread(programs.run, ("rm", "--force", "--", file), REMOVE_DEADLINE_S)
