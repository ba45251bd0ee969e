"""Cleans up the work that interrupted operations have left inside running QEMUs.

That is due for the QEMUs that a new daemon finds, and for a QEMU that answers again after a pause or a hang.

The two finishers handle each guest in this order, and each holds the guest's mutex meanwhile:

1. ``finisher`` removes frozen views of disks, cancels the mirror jobs of clones, and resumes a guest that was
   left paused. It leaves a migration alone.
2. ``migrations_finisher`` ends an interrupted migration from this node (``migration.recovery``). It also
   follows each migration that has failed, which can't unlock its guest without quorum.

A guest whose QEMU does not answer waits until it does, without delaying the others.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable

from kvorum.core.errors import KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.reconciler import Reconciler
from kvorum.core.recovery import Finisher, Log, Pending, Urgency
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm.attach import stop_if_half_started
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.operations.clone.running import cancel_stale_clone_jobs
from kvorum.guests.operations.migration.recovery import recover_source
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.vm.hibernate.hibernation import Hibernator
from kvorum.guests.qemu.guest import RunningGuest

log = logging.getLogger(__name__)

STEP_DEADLINE_S = 10.0
POLL_S = 0.5
"""How long to wait before looking again at a guest that was busy or did not answer."""
MIGRATION_RETRY_S = 5.0
LOOK_S = 1.0
"""How often a pause is checked. Its end is announced only while pvedaemon is connected to pve-ha-lrm."""

_BRIEF = (Kind.BACKUP, Kind.READ_DISKS, Kind.CLEAN_UP, Kind.UNFREEZE)
"""The operations that hold a guest's mutex only briefly."""

_Guests = dict[int, RunningGuest]


class FoundRunning(Participant):
    """The running guests that may have leftovers, until they are cleaned up."""

    def __init__(
        self, manager: GuestManager, hibernator: Hibernator, points: PointsInTime, unlock_stopped: Finisher
    ) -> None:
        """``unlock_stopped`` takes over a migrating guest whose QEMU ends before it is cleaned up."""
        self._manager = manager
        self._hibernator = hibernator
        self._points = points
        self._unlock_stopped = unlock_stopped
        self._unchecked: _Guests = {}
        self._answering: _Guests = {}
        """The guests that answer again. Unlike those in ``_unchecked``, this daemon knows their state."""
        self._not_migrated = set[int]()
        """The guests whose migration has failed."""
        self._sources: _Guests = {}
        """The guests that have passed ``finisher``, and may have been migrating away."""
        self.finisher = Finisher(
            "clean-up inside running guests", self._finish, self._pending, asyncio.Event(),
            Urgency.BEFORE_REQUESTS, needs_quorum=False, retry_s=POLL_S,
        )  # fmt: skip
        self.migrations_finisher = Finisher(
            "clean-up after a live migration", self._finish_migrations, self._pending_migrations,
            asyncio.Event(), needs_quorum=False, retry_s=MIGRATION_RETRY_S,
        )  # fmt: skip

    def note(self, guests: Iterable[RunningGuest]) -> None:
        """Record the guests that the daemon has just attached to."""
        self._unchecked = {guest.vmid: guest for guest in guests}
        self._points.expect_stale_nodes(
            id for id, each in self._unchecked.items() if not each.record.incoming
        )
        self.finisher.needs_recovery.set()

    def note_answering(self, vmid: int) -> None:
        """Record a guest that answers again. Its QEMU now carries out the commands that have timed out."""
        if (guest := self._manager.vm(vmid)) is not None and not guest.is_incoming:
            self._answering[vmid] = guest
            self.finisher.needs_recovery.set()

    async def finish(self, operation: Operation) -> None:
        """Record a guest that is still here after its migration."""
        if operation.kind is Kind.MIGRATE and self._manager.registry.exists(operation.vmid):
            self._not_migrated.add(operation.vmid)
            self.migrations_finisher.needs_recovery.set()

    async def _finish(self, task_log: Log | None) -> None:
        await self._for_each(self._unchecked, self._clean_up, self.finisher)
        await self._for_each(self._answering, self._clean_up_answering, self.finisher)

    async def _finish_migrations(self, task_log: Log | None) -> None:
        await self._find_locked()
        await self._for_each(
            self._sources, lambda guest: recover_source(self._manager, guest), self.migrations_finisher
        )

    async def _find_locked(self) -> None:
        """Pass on the guests that a failed migration has left locked."""
        manager, vmids = self._manager, set(self._not_migrated)
        if not vmids:
            return
        try:
            await manager.store.transact((), who="root@pam")  # the write of the lock may still be in flight
        except (NoQuorum, OutcomeUnknown):
            self.migrations_finisher.needs_recovery.set()
            return
        self._not_migrated -= vmids
        for vmid in (vmid for vmid in vmids if manager.registry.lock(vmid) == "migrate"):
            if (guest := manager.vm(vmid)) is not None:
                self._sources[vmid] = guest
            else:
                self._unlock_stopped.needs_recovery.set()

    async def _for_each(
        self, guests: _Guests, work: Callable[[RunningGuest], Awaitable[None]], finisher: Finisher
    ) -> None:
        """Do ``work`` for all guests at once. A guest stays in ``guests`` until its work has succeeded."""

        async def attempt(guest: RunningGuest) -> None:
            vmid = guest.vmid
            if self._manager.vm(vmid) is not guest:
                self._unlock_stopped.needs_recovery.set()
            elif self._is_ready(guest):
                await work(guest)
            else:
                finisher.needs_recovery.set()
                return
            if guests.get(vmid) is guest:
                del guests[vmid]

        for result in await asyncio.gather(*map(attempt, list(guests.values())), return_exceptions=True):
            if isinstance(result, BaseException):
                raise result

    def _is_ready(self, guest: RunningGuest) -> bool:
        """Returns whether a guest can be cleaned up now. An operation may outlast a pause by hours."""
        gate = self._manager.gate
        is_free = (busy := gate.busy(guest.vmid)) is None or busy.kind in _BRIEF
        return is_free and guest.responsive.is_set() and not gate.pause_of(guest.vmid)

    async def _clean_up(self, guest: RunningGuest) -> None:
        manager, vmid = self._manager, guest.vmid
        async with manager.gate.hold(Operation(Kind.UNFREEZE, vmid, Origin.RECOVERY, "clean up")):
            if manager.qemu(vmid) is not guest or await stop_if_half_started(manager, guest):
                return
            if not manager.gate.runs(vmid, Kind.READ_DISKS):  # otherwise the nodes are this daemon's
                await _log_errors(vmid, self._points.remove_stale_nodes(guest))
            await _log_errors(vmid, cancel_stale_clone_jobs(manager, guest))
            await _log_errors(vmid, self._hibernator.resume_left_paused([guest]))
        if not guest.record.incoming:
            self._sources[vmid] = guest
            self.migrations_finisher.needs_recovery.set()

    async def _clean_up_answering(self, guest: RunningGuest) -> None:
        """Raises ``KvorumError`` if QEMU falls silent again."""
        manager, vmid = self._manager, guest.vmid
        async with manager.gate.hold(Operation(Kind.UNFREEZE, vmid, Origin.RECOVERY, "clean up")):
            if manager.qemu(vmid) is guest:
                await self._hibernator.resume_left_paused([guest])
                await self._points.retry_removal(vmid)
                await cancel_stale_clone_jobs(manager, guest)

    async def _pending(self) -> list[Pending]:
        return [
            Pending(f"an interrupted operation has left VM {guest.vmid} paused or frozen", guest.vmid)
            for guest in self._idle(self._unchecked | self._answering)
            if guest.record.needs_resume or guest.record.needs_thaw
        ]

    async def _pending_migrations(self) -> list[Pending]:
        failed = {vmid: guest for vmid in self._not_migrated if (guest := self._manager.vm(vmid))}
        return [
            Pending(f"a migration of VM {guest.vmid} was not completed", guest.vmid)
            for guest in self._idle(self._unchecked | self._sources | failed)
            if self._manager.registry.lock(guest.vmid) == "migrate"
        ]

    def _idle(self, guests: _Guests) -> list[RunningGuest]:
        running, busy = self._manager.running, self._manager.gate.busy
        return [guest for vmid, guest in guests.items() if running(vmid) is guest and not busy(vmid)]


class SilentGuests:
    """Tells when a guest answers again, after HA has paused it or after its QEMU has hung.

    An operation can't undo its work in such a guest, and the gate refuses the finishers during a pause.
    """

    def __init__(self, manager: GuestManager, on_end: Callable[[int], None]) -> None:
        """``on_end`` gets the id of a guest that is no longer silent. The guest may have been killed."""
        self._manager = manager
        self._on_end = on_end
        self._silent = set[int]()
        sources = [manager.changes, manager.publisher.states.watch]
        self.reconciler = Reconciler("silent guests", self._look, on=sources)

    async def _look(self) -> float | None:
        guests, before = self._manager.all_running(), self._silent
        # A pause outlasts a killed guest.
        paused = set(filter(self._manager.gate.pause_of, before.union(guest.vmid for guest in guests)))
        self._silent = paused.union(guest.vmid for guest in guests if guest.hang)
        for vmid in sorted(before - self._silent):
            self._on_end(vmid)
        return LOOK_S if paused else None


async def _log_errors(vmid: int, step: Awaitable[None]) -> None:
    """Run one step and log its errors instead of raising them, so that the other steps continue."""
    try:
        async with asyncio.timeout(STEP_DEADLINE_S):
            await step
    except KvorumError as error:
        log.error("VM %d: clean-up after the restart failed: %s", vmid, error)
    except TimeoutError:
        log.error("VM %d: clean-up after the restart takes longer than %g s", vmid, STEP_DEADLINE_S)
    except Exception:
        log.exception("VM %d: clean-up after the restart failed", vmid)
