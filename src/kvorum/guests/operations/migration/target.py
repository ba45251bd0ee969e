"""Accepts migrating guests at the target, and decides whether to resume or discard each one.

The decision depends on what happens to the guest's configuration in the store (see ``arrival``):

- If the source commits the migration, the guest is resumed here at once. The source's ``resume`` call usually
  comes later, and then only waits until the guest runs.
- If the source cancels the migration and keeps the guest, everything that was created here is removed.
- The same happens if HA or an administrator takes the guest over from a lost source.
- If the configuration arrives but part of the guest's memory does not, the guest can't be resumed. This node
  ends QEMU and keeps the disks. It then boots the guest again, unless the disks may be incomplete too
  or HA manages the guest.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path

import msgspec

from kvorum.core import clock, durable
from kvorum.core.background import cancelled_on_exit, start_task
from kvorum.core.errors import KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.guest_errors import GuestError, GuestLocked, QmpError
from kvorum.core.ids import VolumeId
from kvorum.core.intents import IntentLog
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.reconciler import until
from kvorum.core.recovery import RETRY_S, Finisher, Pending
from kvorum.core.waiting import until_first
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.model.registry import lock_of, path_on
from kvorum.guests.operations.migration import arrival, history_receiver
from kvorum.guests.operations.migration.arrival import Ending
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.migration.departure import until_gone
from kvorum.guests.operations.migration.preparation import Preparation
from kvorum.guests.operations.migration.request import Answer, Change, Request, copied_unused, moved_text
from kvorum.guests.operations.migration.session import Session
from kvorum.guests.operations.snapshots.quiesce import thaw_later
from kvorum.guests.qemu import secret
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine import announce
from kvorum.guests.vm.synchronous.graph import Graph
from kvorum.storage import Storages, names
from kvorum.storage.renames import Renames
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.space import Statuses
from kvorum.store import Expect, Write

log = logging.getLogger(__name__)

STORE_GRACE_S = 0.5
"""How long the target waits for the source's ``resume`` call before it completes a migration by itself.

The wait begins when the guest's configuration arrives on the target. A live migration needs no wait if the
store shows that the source itself has moved the configuration.
"""
TURN_S = 10.0
"""How long a guest that stays in sync waits after the commit, until the source's disks take its writes.

If it is resumed earlier, its first write fails, and it leaves sync.
"""
ORPHAN_S = 180.0
"""The interval at which the target checks whether the source has abandoned a migration.

If two checks in a row find the migration abandoned, the target ends the QEMU that waits for the guest. The
interval is long enough for a working source to move the guest's configuration to the target.
"""
PAUSED_S = 1.0
"""How often the target checks whether HA's pause has ended, in case no event tells it."""
DISCARD_S = 30.0
"""How long a failover waits for the removal of the QEMU and the disks that a migration has left."""


class Incomplete(GuestError):
    """The guest can't be resumed on this node, because part of its memory has not arrived."""


class Incoming:
    """All guests that are migrating to this node."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        renames: Renames,
        state: Path,
        copies: Callable[[], Copies],
    ) -> None:
        self._copies = copies
        self._manager = manager
        self._storages = storages
        self._renames = renames
        self._preparation = Preparation(manager, storages, renames)
        self._intents = IntentLog(state / "incoming", tuple[Request, dict[str, str]])
        self._sessions: dict[int, Session] = {}
        self._completed_tokens: dict[int, str] = {}
        """The token of each guest's last completed migration to this node, by VM id.

        A token identifies one migration, and the source sends it with its calls. So this node can recognize a
        ``resume`` call that arrives after the migration is over.
        """
        self._aborted_tokens: dict[int, str] = {}
        """The token of each guest's last cancelled migration, because ``abort`` may overtake ``prepare``."""
        self._cleanup_tasks: set[asyncio.Task[None]] = set()
        self._waiting: dict[int, RunningGuest] = {}
        """The guests whose QEMU an earlier daemon has started for an incoming migration."""
        self._errors: dict[int, str] = {}
        """Why each stuck migration can't be completed, by VM id."""
        self.finisher = Finisher(
            "interrupted migrations to this node",
            lambda task_log: self.recover(),
            self._pending,
            self._intents.needs_recovery,
            needs_quorum=False,
        )

    async def check(self, request: Request) -> list[str]:
        """Returns all reasons why the guest can't migrate to this node. Changes nothing."""
        await until_gone(self._manager, request.vmid)
        return await self._preparation.check(request, already_incoming=request.vmid in self._sessions)

    async def prepare(self, request: Request) -> Answer:
        """Create the disks, and start a QEMU that waits for the guest. Undoes both after an error.

        If the guest has snapshots, ``change`` receives them, and only ``listen`` starts the QEMU.

        Raises ``GuestError`` with all reasons why the guest can't migrate to this node.
        """
        # The source may cancel while this node prepares, and the watcher would then never see the lock.
        file = self._manager.store.read(path_on(self._manager.store, request.source, request.vmid))
        locked = file is not None and lock_of(file.text) == arrival.LOCK
        if problems := await self.check(request):
            raise GuestError("; ".join(problems))
        if self._aborted_tokens.get(request.vmid) == request.token:
            raise GuestError(f"the migration of {self._manager.label(request.vmid)} was cancelled")
        session = self._begin(request)
        async with session.preparing:
            try:
                await self._preparation.make_disks(session)
                seeded = await self._preparation.seed(session)
                if any(disk.history for disk in request.disks):
                    volumes = {key: str(volume) for key, volume in session.volumes.items()}
                    answer = Answer(address=self._preparation.address(request), volumes=volumes)
                else:
                    answer = await self._listen(session)
                self._start_watcher(session, locked=locked)
            except BaseException:
                await asyncio.shield(self._roll_back(session, source_has_disks=True))
                raise
        return msgspec.structs.replace(answer, warnings=session.warnings, seeded=seeded)

    async def change(self, vmid: int, token: str, change: Change) -> Answer:
        """Get a volume ready for its next state. Raises ``KvorumError``; the source then aborts."""
        async with self._before_qemu(vmid, token) as session:
            address = self._preparation.address(session.request)
            run_dir = self._manager.starter.files.directory
            return await history_receiver.change(self._storages, session, change, address, run_dir)

    async def listen(self, vmid: int, token: str) -> Answer:
        """Start the QEMU of a guest whose snapshots have arrived. Raises ``KvorumError``."""
        async with self._before_qemu(vmid, token) as session:
            await session.serving.aclose()
            return await self._listen(session)

    async def space(self, vmid: int, token: str) -> Statuses:
        """Returns the space of the storages that a migration fills bit by bit. Raises ``KvorumError``."""
        storages = {volume.storage for volume in self._session(vmid, token).volumes.values()}
        return await self._storages.space.look(
            name for name in storages if self._storages.get(name).is_sparse
        )

    async def _listen(self, session: Session) -> Answer:
        answer = await self._preparation.listen(session)
        if session.request.online:
            self._manager.gate.check_arrival(session.request.vmid)
        return answer

    @contextlib.asynccontextmanager
    async def _before_qemu(self, vmid: int, token: str) -> AsyncIterator[Session]:
        session = self._session(vmid, token)
        async with session.preparing, session.removing:
            # A session that has outlived a restart of the daemon has no TLS key.
            if session.done or session.guest is not None or not session.request.key:
                raise GuestError(
                    f"node '{self._manager.store.node}' has given up the migration of "
                    f"{self._manager.label(vmid)}"
                )
            yield session

    async def resume(self, vmid: int, token: str) -> None:
        """Resume the guest after the source has moved the guest's configuration to this node.

        Returns as soon as the guest runs. The clean-up continues in the background. Raises ``GuestError``.
        """
        if self._completed_tokens.get(vmid) == token:
            return
        (session := self._session(vmid, token)).called.set()
        await self._resume(session, memory_sent=True)

    async def abort(self, vmid: int, token: str) -> None:
        """Remove the QEMU and the volumes of a cancelled migration. Does nothing if the migration is over."""
        self._aborted_tokens[vmid] = token
        session = self._sessions.get(vmid)
        if session is None or session.request.token != token:
            return
        async with session.preparing:
            if not session.resumed:
                await self._roll_back(session, source_has_disks=True)

    async def prepare_for(self, operation: Operation) -> None:
        """Let the switch to a replica wait until a lost source's migration has been cleared away."""
        session = self._sessions.get(operation.vmid)
        if operation.kind is not Kind.TAKE_OVER or session is None or session.watcher is None:
            return
        if self._manager.registry.owner(operation.vmid) == self._manager.store.node:
            await asyncio.wait({session.watcher}, timeout=DISCARD_S)

    def attach(self, waiting: Iterable[RunningGuest]) -> None:
        """Take over the QEMUs that were waiting for an incoming migration when the daemon started."""
        self._waiting.update({guest.vmid: guest for guest in waiting})

    async def recover(self) -> None:
        """Complete or undo the migrations that a restart of the daemon has interrupted."""
        guests = self._waiting
        for intent, record in await asyncio.to_thread(self._intents.unfinished):
            try:
                if isinstance(record, str):
                    raise ValueError(record)
                request, ids = record
                volumes = {key: VolumeId.parse(name) for key, name in ids.items()}
            except ValueError as error:
                log.error(
                    "'%s' describes an interrupted migration to this node, but can't be read: %s",
                    intent.path,
                    error,
                )
                continue
            session = self._begin(request)
            session.volumes, session.guest = volumes, guests.pop(request.vmid, None)
            self._start_watcher(session, locked=True)
        for vmid, guest in list(guests.items()):
            await guest.stop("its migration is unknown")
            del guests[vmid]

    async def _pending(self) -> list[Pending]:
        def describe(vmid: int, reason: str = "") -> Pending:
            return Pending(
                f"the migration of {self._manager.label(vmid)} to this node was not completed{reason}", vmid
            )

        stuck = [describe(vmid, f" ({error})") for vmid, error in self._errors.items()]
        return stuck + await self._intents.pending(lambda record: [describe(record[0].vmid)])

    async def close(self) -> None:
        """Wait until completed migrations have been cleaned up, and stop watching the unfinished migrations.

        The daemon recovers the unfinished migrations at its next start.
        """
        await asyncio.gather(*self._cleanup_tasks, return_exceptions=True)
        tasks = [s.watcher for s in self._sessions.values() if s.watcher]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for session in list(self._sessions.values()):
            session.announcer.close()
            await _stop_serving(session)

    def _begin(self, request: Request) -> Session:
        session = Session(request, self._intents.begin(str(request.vmid)))
        self._sessions[request.vmid] = session
        return session

    def _session(self, vmid: int, token: str) -> Session:
        session = self._sessions.get(vmid)
        if session is None or session.request.token != token:
            raise GuestError(
                f"{self._manager.label(vmid)} is no longer being migrated to node "
                f"'{self._manager.store.node}'"
            )
        return session

    async def _end(self, session: Session) -> None:
        session.done = True
        session.announcer.close()
        await _stop_serving(session)
        await session.reserved.aclose()
        vmid = session.request.vmid
        if session.resumed:
            self._completed_tokens[vmid] = session.request.token
        if session.guest is not None and session.resumed and session.request.online:
            await secret.forget(session.guest.monitor)
        secret.remove_all(self._manager.starter.files.directory, vmid)
        await durable.in_thread(session.intent.remove)
        self._intents.end(session.intent)
        self._sessions.pop(vmid, None)
        self._errors.pop(vmid, None)
        if session.watcher is not None and session.watcher is not asyncio.current_task():
            session.watcher.cancel()

    # Following the store

    def _start_watcher(self, session: Session, *, locked: bool) -> None:
        watch = self._watch(session, locked)
        session.watcher = asyncio.create_task(watch, name=f"incoming {session.request.vmid}")

    async def _watch(self, session: Session, locked: bool) -> None:
        """Wait until the store shows how the migration has ended, then resume, reboot or discard the guest.

        After an error, tries again every minute, and when the membership changes. This task is cancelled if
        the source's ``resume`` or ``abort`` call ends the session first.
        """
        vmid = session.request.vmid

        async def attempt() -> bool:
            nonlocal locked
            try:
                ending = await self._wait_for_ending(session, locked)
                await self._resume_or_discard(session, ending)
                return True
            except (KvorumError, OSError) as error:
                if str(error) != self._errors.get(vmid):
                    log.error(
                        "%s: can't complete its migration to this node: %s", session.request.label, error
                    )
                if self._sessions.get(vmid) is session:
                    self._errors[vmid] = str(error)
            locked = True  # by the next attempt, the source's lock has reached this node
            return False

        await until(attempt, on=[self._manager.store.watch_membership], every_s=RETRY_S)

    async def _wait_for_ending(self, session: Session, locked: bool) -> Ending:
        """Wait until the store shows how the migration has ended, and return that ending.

        If the source abandons the migration meanwhile, this method ends the guest's QEMU and keeps waiting.
        """
        store, request = self._manager.store, session.request
        ending = asyncio.create_task(
            arrival.wait_for_ending(store, request.vmid, request.source, locked=locked)
        )
        async with cancelled_on_exit(ending):
            orphaned = False
            while not ending.done():
                await asyncio.wait({ending}, timeout=ORPHAN_S)
                was_orphaned, orphaned = orphaned, not ending.done() and await self._is_orphaned(session)
                if was_orphaned and orphaned:
                    log.warning(
                        "VM %d: '%s' does not answer; stopping the VM's QEMU on this node",
                        request.vmid,
                        request.source,
                    )
                    session.announcer.close()
                    session.abandoned = True
                    await self._manager.end(request.vmid, "its migration was cancelled")
        return ending.result()

    async def _is_orphaned(self, session: Session) -> bool:
        """Returns whether the source has abandoned the migration while a QEMU here is waiting for the guest.

        The migration counts as abandoned if the source is offline. It also counts as abandoned if the source
        has sent all memory but has not moved the guest's configuration to this node.
        """
        guest, request = session.guest, session.request
        if guest is None and not self._manager.store.membership.is_online(request.source):
            await _stop_serving(session)
        if guest is None or guest.process.ended.is_set():
            return False
        if not self._manager.store.membership.is_online(request.source):
            return True
        try:
            return request.online and await guest.refresh() != "inmigrate"
        except GuestError:
            return False

    async def _resume_or_discard(self, session: Session, ending: Ending) -> None:
        """Resume, reboot or discard the guest, depending on how its migration has ended (``ending``).

        Does nothing if the session is already over.
        """
        store, request = self._manager.store, session.request
        if ending in (Ending.UNLOCKED, Ending.MOVED) or (ending is Ending.COMMITTED and not request.online):
            await clock.sleep(STORE_GRACE_S)
        async with session.resuming:  # a resume that the source has asked for may still fail
            if session.resumed or session.done:
                return
        match ending:
            case Ending.CANCELLED | Ending.GONE:
                has_disks = ending is Ending.CANCELLED or store.membership.is_online(request.source)
                await self._roll_back(session, source_has_disks=has_disks)
            case Ending.TAKEN:
                await self._discard_taken(session)
            case Ending.MOVED:
                await self._boot_again(session, committed=False)
            case Ending.COMMITTED | Ending.UNLOCKED:
                # The store acknowledges changes in order. So once it has acknowledged this empty transaction,
                # it has also acknowledged the move of the configuration.
                file = self._manager.registry.file(request.vmid)
                await store.transact((), [Expect(file.path, file.version)], who="root@pam")
                if request.turn is not None:
                    await self._copies().hand_to_guest(request.vmid)
                    if ending is Ending.COMMITTED:
                        await self._wait_for_call(session)
                try:
                    await self._resume(session, memory_sent=ending is Ending.COMMITTED)
                except Incomplete:
                    await self._boot_again(session, committed=True)

    async def _wait_for_call(self, session: Session) -> None:
        """Wait up to ``TURN_S`` until the source calls ``resume``, or goes offline."""
        store, source = self._manager.store, session.request.source
        offline = until(lambda: not store.membership.is_online(source), on=[store.watch_membership])
        await until_first(*map(asyncio.ensure_future, (session.called.wait(), offline)), timeout_s=TURN_S)

    # Resuming the guest

    async def _resume(self, session: Session, *, memory_sent: bool) -> None:
        """Resume the guest and clean up. The guest's configuration must already be on this node.

        Repeated or overlapping calls resume the guest only once. Set ``memory_sent`` if the source has
        certainly sent all memory. After a live migration, the clean-up runs in the background.
        """
        async with session.resuming:
            if session.resumed:
                return
            session.resumed = True
            try:
                if session.guest is not None and session.request.online:
                    await self._resume_qemu(session, session.guest, memory_sent)
                self._manager.notify_change()
            except BaseException:
                session.resumed = False
                raise
        if session.request.online:
            start_task(
                self._close(session), keep_in=self._cleanup_tasks, name=f"arrived {session.request.vmid}"
            )
        else:
            await self._close(session)

    async def _resume_qemu(self, session: Session, guest: RunningGuest, memory_sent: bool) -> None:
        """Resume the guest. Raises ``Incomplete`` if part of its memory has not arrived."""
        # The silence of a QEMU that HA has paused would look like missing memory.
        if (pause_of := self._manager.gate.pause_of)(guest.vmid):
            await until(lambda: not pause_of(guest.vmid), on=[self._manager.changes], every_s=PAUSED_S)
        if not memory_sent and not await arrival.is_memory_complete(guest):
            raise Incomplete(f"VM {guest.vmid}: its memory was not transferred completely")
        if session.request.turn is not None:
            await self._copies().hand_to_guest(guest.vmid)
            if not session.request.running:  # otherwise the resume does it
                await arrival.is_memory_complete(guest)
                await Graph(guest, self._manager.starter).set_active(True)
        session.announcer.announce()
        if session.volumes:
            with contextlib.suppress(QmpError):  # an earlier attempt may have stopped the server
                await guest.monitor.execute("nbd-server-stop")
        if session.request.running:
            with contextlib.suppress(QmpError):  # the status below tells whether QEMU has ended
                await guest.resume()  # takes effect once QEMU has loaded the memory
        if not await arrival.is_memory_complete(guest):
            raise Incomplete(f"VM {guest.vmid}: its memory was not transferred completely")
        # A failed write would fail again. QEMU then names a failed replica late, and the disk gets the blame.
        if session.request.running and guest.status not in ("running", "io-error"):
            await guest.resume()
        self._manager.starter.update_record(
            guest,
            msgspec.structs.replace(
                guest.record,
                incoming=False,
                running_since=time.time(),
                booted_at=session.request.booted_at,
                prelaunch_allowed=True,
                needs_thaw=session.request.needs_thaw,
            ),
        )
        thaw_later(self._manager, guest)

    async def _close(self, session: Session) -> None:
        """Clean up after the guest has arrived. Other operations on the guest wait for the clean-up."""
        vmid, in_sync = session.request.vmid, session.request.turn is not None
        async with contextlib.AsyncExitStack() as stack:
            with contextlib.suppress(GuestLocked):  # if another operation holds the mutex, clean up anyway
                operation = Operation(
                    Kind.CLEAN_UP, vmid, Origin.RECOVERY, "complete its migration", stays_in_sync=in_sync
                )
                await stack.enter_async_context(self._manager.gate.hold(operation))
            await self._clean_up(session)
        if session.guest is not None and session.request.online:
            await announce.repeat(session.guest)
        if session.volumes and session.request.online and not in_sync:
            await self._manager.trim(vmid, log.info)

    async def _clean_up(self, session: Session) -> None:
        """Release the migration's temporary resources, such as its TLS key.

        If the guest is stopped, this also ends the QEMU that was started only to receive its disks.
        """
        guest = session.guest
        if guest is not None and session.request.online:
            for key in copied_unused(session.request):
                with contextlib.suppress(QmpError):
                    await guest.monitor.execute("blockdev-del", {"node-name": node_name(key)})
            with contextlib.suppress(KvorumError):
                guest.config = self._manager.registry.vm_config(guest.vmid)
            await self._manager.starter.volumes.close_unused(guest)
        elif not session.request.online:
            if guest is not None:  # after a reboot of this node, that QEMU no longer exists
                await self._manager.end(guest.vmid, "its disks were transferred")
            await session.serving.aclose()
            if parse_config(session.request.vmid, session.request.config).template:
                for volume in session.volumes.values():
                    await self._storages.volumes.make_base(volume)
        await self._end(session)

    # Handling a failed migration

    async def _boot_again(self, session: Session, *, committed: bool) -> None:
        """End the QEMU of a guest whose memory did not arrive completely, and boot the guest again.

        If the guest's disks may be incomplete too, the guest is not booted. The disks are always kept.
        """
        vmid, guest, source = session.request.vmid, session.guest, session.request.source
        alive = guest is not None and not guest.process.ended.is_set()
        disks_complete = committed or not session.volumes
        if guest is not None and alive:
            online = session.request.online and not session.request.copies
            disks_complete = disks_complete or (online and await arrival.are_disks_complete(guest))
            await self._manager.end(vmid, "its memory was transferred only partly")
        session.resumed = True  # so that its disks are kept
        if disks_complete and not committed:
            await self._commit(session)
        if not disks_complete:
            await self._set_aside(session)
        await self._end(session)
        if not disks_complete:
            type = self._manager.type_of(vmid)
            log.error(
                "%s: '%s' went offline before its disks were copied, so the %s is not started here; "
                "the incomplete copies are kept (%s), the complete disks are on '%s'",
                type.label(vmid), source, type.noun, ", ".join(map(str, session.volumes.values())), source,
            )  # fmt: skip
            return
        if session.request.running and await self._manager.gate.started_by_others([vmid]):
            log.warning("VM %d: its memory did not arrive from '%s'; HA starts the VM again", vmid, source)
        elif alive and session.request.running:
            log.warning(
                "VM %d: '%s' went offline before its memory was transferred; the VM boots again here",
                vmid,
                source,
            )
            await self._manager.start(vmid, origin=Origin.RECOVERY, log_line=log.info)
        elif session.abandoned and committed and session.request.running:
            log.warning(
                "VM %d: this node had stopped waiting for '%s' when it learned that the migration was "
                "completed; the VM boots again here",
                vmid,
                source,
            )
            await self._manager.start(vmid, origin=Origin.RECOVERY, log_line=log.info)

    async def _set_aside(self, session: Session) -> None:
        """Rename the incomplete copies with snapshots. One that holds an old state would boot unnoticed."""
        await _stop_serving(session)
        for key in [disk.key for disk in session.request.disks if disk.history]:
            volume = session.volumes.get(key)
            if volume is not None and await (kind := self._storages.of(volume)).exists(volume):
                rest = f"incomplete-{names.rest(volume)}-{session.request.token[:6]}"
                aside = Allocation.of(kind).reassigned_name(volume, session.request.vmid, rest)
                await self._renames.rename(volume, aside)
                session.volumes[key] = aside

    async def _commit(self, session: Session) -> None:
        """Commit the migration on the source's behalf, by updating the guest's configuration.

        This is needed if somebody other than the source has moved the configuration to this node. The method
        waits for quorum. It then removes the setting ``lock``, and replaces the names of the source's volumes
        with the names of their copies on this node.
        """
        store, registry = self._manager.store, self._manager.registry
        volumes = {key: str(volume) for key, volume in session.volumes.items()}
        async for membership in store.watch_membership():
            if not membership.quorate:
                continue
            file = registry.file(session.request.vmid)
            write = Write.of(file.path, moved_text(session.request, file.text, volumes))
            with contextlib.suppress(NoQuorum, OutcomeUnknown):  # a retry may repeat a successful write
                await store.transact([write], [Expect(file.path, file.version)], who="root@pam")
                return

    async def _discard_taken(self, session: Session) -> None:
        """Remove what has arrived of a guest that was taken over from the source."""
        store, request = self._manager.store, session.request
        file = store.read(path_on(store, store.node, request.vmid))
        # Until the switch to the replica, the configuration names the source's volumes. The copies on this
        # node may have the same names, but they are not meant.
        awaits_replica = (
            file is not None
            and lock_of(file.text) == arrival.FAILOVER_LOCK
            and file.version == await arrival.taken_at(store, request.vmid, request.source)
        )
        log.warning("%s was taken over from '%s', so its migration is undone", request.label, request.source)
        await self._roll_back(session, source_has_disks=True, insist=awaits_replica)

    async def _roll_back(self, session: Session, *, source_has_disks: bool, insist: bool = False) -> None:
        """Remove everything that was created on this node for a migration that has failed.

        Set ``source_has_disks`` if the source certainly still has the guest's complete disks. Otherwise the
        copies of the disks on this node are kept. ``insist`` also removes a copy that a configuration names.
        """
        async with session.removing:  # the source's call and the watcher may both notice a cancellation
            if not session.done:
                await self._remove(session, source_has_disks=source_has_disks, insist=insist)

    async def _remove(self, session: Session, *, source_has_disks: bool, insist: bool) -> None:
        await _stop_serving(session)
        if session.guest is not None:
            with contextlib.suppress(KvorumError):
                await self._manager.end(session.guest.vmid, "its migration was cancelled")
        for key, volume in session.volumes.items():
            if key in session.request.copies:
                continue  # the copy existed before, and the next replication updates it
            if source_has_disks:
                with contextlib.suppress(KvorumError):
                    permit = rules.scratch([Thing.of_volume(volume)])
                    await self._storages.volumes.remove(
                        volume, permit, releasing=session.request.token, insist=insist
                    )
            else:
                source = session.request.source
                log.warning("'%s' is a copy from '%s', which is offline; the copy is kept", volume, source)
        await self._end(session)


async def _stop_serving(session: Session) -> None:
    with contextlib.suppress(KvorumError):  # the volume is incomplete, so it need not be synced
        await session.serving.aclose()


class Arrivals(Participant):
    """The part of incoming migrations in the gate."""

    def __init__(self, incoming: Incoming) -> None:
        self._incoming = incoming

    async def prepare(self, operation: Operation) -> None:
        await self._incoming.prepare_for(operation)
