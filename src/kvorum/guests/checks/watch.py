"""Runs the checks of this node's guests, publishes their states, and lists lasting failures as problems.

Each guest has a reconciler of its own, so a check that hangs delays no other.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvorum.api.declaration import ROOT
from kvorum.core import clock, durable, lenient
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.core.reconciler import TICK_S, Reconciler, Signal, running
from kvorum.guests.checks import automatic
from kvorum.guests.checks.course import BOOT_S, FAILED_S, FREE_BOOTS, PASSING_EVERY_S, Course, Result
from kvorum.guests.checks.probes import Probe
from kvorum.guests.container.running import RunningContainer
from kvorum.guests.container.templates.image_record import Record
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import addresses, checks
from kvorum.guests.model.checks import Check, Stored
from kvorum.guests.model.running import Running
from kvorum.guests.model.status import checks as statuses
from kvorum.guests.model.status.checks import Status
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.host_network.vnets import stored as networks

CHECK = "guest-checks"

SERVICE_FAILED = ProblemType(
    "service-failed",
    Severity.ERROR,
    values="vmid",
    message="The service in {guest} has failed its check for some minutes: {failure}.",
    remedy="Look at the service inside the {noun}. '{command} check status {vmid}' shows the last result.",
    page_message="The service in {guest} has failed its check for some minutes.",
    page_remedy="Look at the service inside the guest. Its summary shows the check's last result.",
    view=View(guest="summary"),
    traits=Trait.OWN_CAUSE,
    manual="monitoring.md",
    note=f"After {FAILED_S / 60:g} minutes, or {BOOT_S / 60:g} after a start. Nothing is restarted.",
)


def is_working(manager: GuestManager, guest: Running) -> bool:
    """Returns whether a guest executes its programs on this node now."""
    return guest.status == "running" and not guest.is_incoming and not manager.gate.pause_of(guest.vmid)


def _boot_of(guest: Running) -> object:
    """Returns a value that changes when a guest reboots from inside."""
    if isinstance(guest, RunningContainer):
        return guest.pid
    return guest.resets if isinstance(guest, RunningGuest) else None


class _Watch:
    """Checks one guest, from its start or resumption until it reboots, pauses or ends."""

    def __init__(
        self, manager: GuestManager, guest: Running, readers: asyncio.Semaphore, changed: Signal
    ) -> None:
        self._manager = manager
        self._store = manager.store
        self._readers = readers
        self._changed = changed
        self._probe = Probe(manager, guest.vmid)
        self._image: Record | None = None
        self._has_read_image = not automatic.is_application(guest)
        self.guest = guest
        self.boot = _boot_of(guest)
        self.check: Check | None = None
        """The check that ``course`` and ``result`` are about."""
        self.course = Course(clock.now())
        self.result: Result | None = None
        self.answered = 0
        self._boots = 1
        """How many boots in a row the check has not passed in, if it does not pass in this one."""
        self.reconciler = Reconciler(f"check of {guest.config.label}", self._step, retry_s=PASSING_EVERY_S)

    def follow(self, stored: Stored | None) -> None:
        """Begin anew if the guest has got another check."""
        check = stored.check if stored else None
        if check != self.check:
            self.check = check
            self.course = Course(clock.now())
            self.result = None
            self.reconciler.wake()

    def take_over(self, former: _Watch) -> None:
        """Go on with the course of the boot before, if the guest reboots again and again without a pass."""
        is_reboot = former.guest is self.guest and former.boot != self.boot
        if is_reboot and former.check == self.check and not former.course.has_passed:
            self._boots = former._boots + 1
            if self._boots > FREE_BOOTS:
                self.course, self.result = former.course, former.result

    def note(self, check: Check, result: Result, *, reaches: bool = True) -> None:
        """Take a result into the course."""
        before = self.check, self.course.state
        self.check = check
        self.result = result
        self.course = self.course.after(result, clock.now(), reaches=reaches)
        if not result.failure:
            self.answered = self.answered or int(time.time())
        if (check, self.course.state) != before:
            self._changed.notify()

    async def _step(self) -> float | None:
        vmid = self.guest.vmid
        if self._manager.gate.busy(vmid) or not is_working(self._manager, self.guest):
            self.course = self.course.during_operation()
            self._changed.notify()
            return min(TICK_S, self.course.pause_s(clock.now()))
        stored = checks.read(self._store, vmid)
        self.follow(stored)
        if stored and stored.check:
            await self._try(stored)
        if stored is None or stored.check.automatic:
            await self._adopt(stored)
        now = clock.now()
        if self.check or (self._image and now - self.course.began < BOOT_S):
            return self.course.pause_s(now)
        return PASSING_EVERY_S if self._image else None

    async def _try(self, stored: Stored) -> None:
        check, node = stored.check, self._store.node
        result = await self._probe.run(check)
        if check != self.check:
            return
        self.note(check, result, reaches=node in stored.nodes and not self._is_behind_gateway())
        is_vm_port = check.port and self.guest.config.type is GuestType.VM
        if is_vm_port and not result.is_silence and node not in stored.nodes:
            with contextlib.suppress(KvorumError):  # the next try writes it
                await checks.note(
                    self._store, self.guest.vmid, check, lambda now: replace(now, nodes=(*now.nodes, node))
                )

    def _is_behind_gateway(self) -> bool:
        """Only the gateway's node reaches a private network, and the gateway may move at any time."""
        private = {vnet.name for vnet in networks.applied(self._store).private}
        bridges = {card.bridge for card in addresses.cards_of(self.guest.config)}
        return len(self._store.membership.nodes) > 1 and not private.isdisjoint(bridges)

    async def _adopt(self, stored: Stored | None) -> None:
        """Give an application a better check as soon as one passes.

        After an update of the image, the earlier check counts until one of the new image's has passed.
        """
        if not self._has_read_image:
            async with self._readers:
                self._image = await automatic.image_of(self._manager, self.guest)
            self._has_read_image = True
        proposals = automatic.proposals(self._store, self.guest.vmid, self._image)
        if stored and not proposals:
            await self._replace(stored, None)
        for check in proposals:
            if stored and check == stored.check:
                break
            if not (result := await self._probe.run(check)).failure:
                await self._replace(stored, Stored(check))
                if (now := checks.read(self._store, self.guest.vmid)) and now.check == check:
                    self.note(check, result)
                break

    async def _replace(self, before: Stored | None, after: Stored | None) -> None:
        with contextlib.suppress(KvorumError):  # without quorum, the tries go on as before
            await checks.change(
                self._store, self.guest.vmid, lambda now: after if now == before else now, ROOT
            )


class GuestChecks:
    """The checks of this node's guests."""

    def __init__(self, manager: GuestManager, is_temporary: Callable[[int], bool], file: Path) -> None:
        """``is_temporary`` tells the guests of tests, which get no check by themselves.

        ``file`` keeps the problems through a restart of the daemon. It must vanish when the node reboots.
        """
        self._file = file
        self._saved: dict[int, str] = {}
        """The file's content: why each guest with a problem has failed."""
        self._former: dict[int, _Watch] = {}
        """The ended watches of guests that pause or reboot."""
        self._manager = manager
        self._is_temporary = is_temporary
        self._watches: dict[int, _Watch] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._readers = asyncio.Semaphore(2)  # each reading of an image's record starts a process
        self._results = Signal()
        self.failures = Signal()
        """Tells that a problem has begun or ended."""
        self._failed: frozenset[int] = frozenset()
        self._has_work = False

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Check the guests while the context is open."""
        manager, store = self._manager, self._manager.store
        events = [manager.changes, manager.publisher.states.watch, store.on_files(checks.FOLDER)]
        follower = Reconciler(
            "guests' checks",
            self._step,
            on=[*events, self._results.watch],
            every_s=3 * TICK_S,  # HA's pause has no event here
            while_=lambda: self._has_work,
            pause_s=0.5,
        )
        saved = await asyncio.to_thread(lenient.from_json_file, self._file, dict[int, str])
        self._saved = saved or {}
        try:
            await self._restore()
            async with running(follower):
                yield
        finally:
            async with cancelled_on_exit(*self._tasks.values()):
                pass

    def status(self, vmid: int, check: Check) -> tuple[Status, Result | None]:
        """Returns the state of a guest's check, and its last result."""
        watch = self._watches.get(vmid)
        if watch is None or watch.check != check:
            return Status(check.port, "idle"), None
        return Status(check.port, watch.course.state, watch.answered), watch.result

    async def try_and_set(self, vmid: int, check: Check, who: str) -> Result:
        """Try a check in a running guest, and store it if it passes. Raises ``KvorumError``."""
        store, guest = self._manager.store, self._manager.require_running(vmid)
        result = await Probe(self._manager, vmid).run(check)
        if result.failure:
            return result
        nodes = (store.node,) if check.port and guest.config.type is GuestType.VM else ()
        await checks.change(
            store, vmid, lambda now: now if now and now.check == check else Stored(check, nodes=nodes), who
        )
        await self._follow()
        if watch := self._watches.get(vmid):
            watch.note(check, result)
        return result

    async def problems(self) -> list[Problem]:
        """Returns an error for each guest whose check has failed for some minutes."""
        return [
            SERVICE_FAILED.at(
                Object.guest(vmid),
                vmid=vmid,
                guest=watch.guest.config.label,
                noun=watch.guest.config.type.noun,
                command=watch.guest.config.type.command,
                failure=watch.result.failure,
            )
            for vmid, watch in self._watches.items()
            if watch.course.state == "failed" and watch.result
        ]

    async def _restore(self) -> None:
        """Keep the problems from before the daemon's start, until their checks pass."""
        if self._saved:
            await self._follow()
        for vmid in self._saved.keys() & self._watches.keys():
            if (watch := self._watches[vmid]).check:
                watch.course = Course(clock.now(), "failed", has_passed=True, failed_s=FAILED_S)
                watch.result = Result(self._saved[vmid])

    async def _step(self) -> None:
        await self._follow()
        failed = {vmid: each.failure for vmid in self._failed if (each := self._watches[vmid].result)}
        if failed != self._saved:
            await durable.in_thread(durable.write, self._file, msgspec.json.encode(failed))
            self._saved = failed

    async def _follow(self) -> None:
        """Give each working guest with a check, or with a hope of one, its watch. Publish the states."""
        manager, found = self._manager, {}
        local = {vmid for vmid in manager.registry.vmids() if not self._is_temporary(vmid)}
        for vmid, watch in tuple(self._watches.items()):
            is_same = manager.running(vmid) is watch.guest and _boot_of(watch.guest) == watch.boot
            if not (vmid in local and is_same and is_working(manager, watch.guest)):
                self._former[vmid] = self._watches.pop(vmid)
                self._tasks.pop(vmid).cancel()
        self._former = {id: each for id, each in self._former.items() if manager.running(id) is each.guest}
        for vmid in sorted(local):
            stored, guest = checks.read(manager.store, vmid), manager.running(vmid)
            is_wanted = guest is not None and (stored is not None or automatic.is_application(guest))
            if guest and is_wanted and vmid not in self._watches and is_working(manager, guest):
                self._watches[vmid] = watch = _Watch(manager, guest, self._readers, self._results)
                self._tasks[vmid] = asyncio.create_task(watch.reconciler.run(), name=watch.reconciler.name)
            if vmid in self._watches:
                self._watches[vmid].follow(stored)
                if former := self._former.pop(vmid, None):
                    self._watches[vmid].take_over(former)
            if stored and stored.check:
                found[vmid] = self.status(vmid, stored.check)[0]
        statuses.publish(manager.store, found)
        self._has_work = bool(found or self._watches)
        failed = frozenset(vmid for vmid, each in found.items() if each.state == "failed")
        if failed != self._failed:
            self._failed = failed
            self.failures.notify()
