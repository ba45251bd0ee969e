"""Lets a node fail under test VMs, by its watchdog, a power cut or an outage, and measures what follows.

Each storage gets a VM under HA, with a synchronous replica if the storage is local. For a power cut, each
storage also gets a VM that stays on the node, and shows after the boot what the disk has kept. For an
outage, each local storage also gets a VM under HA that a rule ties to the node. That VM must go on with
its memory.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator

from kvorum.api.declaration import Context
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import DeadlineExceeded, KvorumError, Unreachable
from kvorum.core.reconciler import Reconciler, running, until
from kvorum.ha.daemons import late_resets
from kvorum.ha.daemons import records as fencing_records
from kvorum.ha.daemons.fence_agents import devices_of
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status.reports import lrm_reports
from kvorum.replication.records import primary
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.store import Store
from kvorum.workflows.selftest import failure, guest, obstacles, outage
from kvorum.workflows.selftest import storages as chosen
from kvorum.workflows.selftest.report import Mode, Place
from kvorum.workflows.selftest.session import POLL_S, Session, Vm, ask
from kvorum.workflows.selftest.steps import OnNode, OutageNotes, Pulse

READY_S, FAILOVER_S, CUT_S, RETURN_S = 90.0, 300.0, 900.0, 1800.0
RECHECK_S = 3.0
OUTAGE_S, RESUME_S = 45, 120


def outage_s(store: Store, node: str) -> int:
    """Returns the length of a node's outage. It outlasts the takeover, which a slow watchdog delays."""
    late_s = sum(late.reset_s for late in late_resets.read(store, [node]).values())
    return min(OUTAGE_S + round(late_s), outage.MAX_S)


async def find_obstacles(ctx: Context, mode: Mode, node: str) -> list[str]:
    """Returns the reasons why a node must not fail now."""
    found = await obstacles.in_cluster(ctx, node, needs_ha=mode != "pull-plug")
    found += obstacles.against_outage(ctx.store, node) if mode == "outage" else []
    return found or await ask(ctx, node, OnNode("obstacles"), list[str])


class CalledOff(KvorumError):
    """The power was not cut, so nothing is known about fencing."""


class Drill:
    """One failure of one node."""

    def __init__(self, session: Session, mode: Mode, node: str, vmids: Iterator[int]) -> None:
        self._session, self._ctx, self._store = session, session.ctx, session.store
        self._mode, self._node, self._vmids = mode, node, vmids
        self._moving: list[Vm] = []
        self._staying: list[Vm] = []
        self._own: set[int] = set()
        self._taken_at: dict[int, float] = {}
        self._is_decided = False
        self._failover_s = FAILOVER_S
        self._arrived: dict[int, tuple[str, float, guest.Count]] = {}

    async def run(self) -> None:
        """Add the rows. Raises ``KvorumError`` if the node was not made to fail."""
        session, node = self._session, self._node
        await self._prepare()
        await ask(self._ctx, node, OnNode("start-pulse"))
        if found := await find_obstacles(self._ctx, self._mode, node):
            raise KvorumError(" ".join(found))
        watchdog = self._watchdog()
        seen = failure.Sightings(await ask(self._ctx, node, OnNode("pulse"), Pulse), time.monotonic())
        seen.note(seen.last, seen.heard_at)
        self._check_guests(seen)

        async def listen() -> float | None:
            try:
                seen.note(await ask(self._ctx, node, OnNode("pulse"), Pulse, 5.0), time.monotonic())
            except KvorumError:
                return 5 * POLL_S
            return None if seen.back else POLL_S / 4

        followers = [asyncio.create_task(self._follow(vm)) for vm in self._moving]
        async with cancelled_on_exit(*followers), running(Reconciler("signs of life", listen)):
            if self._mode == "outage":
                await self._cut_off(seen, followers)
                return
            frozen_at = await self._fail(seen)
            await self._await_return(seen, followers)
        self._judge(seen, frozen_at, watchdog)
        await session.save()
        if frozen_at is None:
            await self._read_disks(seen)

    def _say(self, fraction: float, text: str) -> None:
        self._session.log.line(text)
        self._session.log.progress(fraction, text)

    def _watchdog(self) -> str:
        report = lrm_reports(self._store).get(self._node)
        used = [d for d in report.watchdog.drivers if d.path in report.watchdog.used] if report else []
        return ", ".join(driver.identity for driver in used)

    async def _prepare(self) -> None:
        session = self._session
        self._say(0.2, f"Starting test VMs on {self._node}.")
        for entry in chosen.holding(session.storages, self._node, "images"):
            moving, staying = (Vm(session, next(self._vmids), self._node, entry) for _ in range(2))
            self._own |= {moving.vmid, staying.vmid}
            if self._mode == "outage" and entry.shared:
                session.add(staying.place("pause").row("only-local"))
                continue
            with session.trying(moving.place("failover")) as place:
                if not obstacles.has_ha(self._store):
                    session.add(place.row("no-ha"))
                elif not (partner := session.partner(self._node, entry)):
                    session.add(place.row("alone"))
                elif not (entry.shared or moving.has_snapshots):
                    session.add(place.row("no-snapshots"))
                else:
                    await self._protect(moving, partner)
            if self._mode == "pull-plug":
                with session.trying(staying.place("flushes")):
                    await staying.create()
                    await staying.boot()
                    self._staying.append(staying)
            elif self._mode == "outage":
                with session.trying(staying.place("pause")):
                    await staying.create()
                    await staying.boot()
                    await staying.do("pin")
                    await self._manage(staying)
                    self._staying.append(staying)
        if self._mode == "outage" and not self._staying:
            raise KvorumError(f"no test VM runs on a local storage, so node '{self._node}' was not cut off")
        if self._mode == "drill" and not self._moving:
            raise KvorumError(f"no test VM could fail over, so node '{self._node}' was not reset")

    async def _protect(self, vm: Vm, partner: str) -> None:
        store = self._store

        def is_in_sync() -> object:
            record, replicas = primary.stored(store, vm.vmid), FreshnessReader(store).of(vm.vmid)
            return record and record.in_sync and any(replica.usable for replica in replicas)

        await vm.create()
        if not vm.entry.shared:
            await vm.do("add-sync-job", partner)
            await vm.do("replicate")
        await vm.boot()
        if not (vm.entry.shared or await _wait(is_in_sync, READY_S)):
            raise KvorumError(f"the test VM did not come into sync within {READY_S:g} s")
        await self._manage(vm)
        self._moving.append(vm)

    async def _manage(self, vm: Vm) -> None:
        def is_managed() -> object:
            status = read_status(self._store).resources.get(f"vm:{vm.vmid}")
            return status and status.seen and status.running

        await vm.do("manage")
        if not await _wait(is_managed, READY_S):
            raise KvorumError(f"HA did not take charge of the test VM within {READY_S:g} s")

    def _check_guests(self, seen: failure.Sightings) -> None:
        needed = {vm.vmid for vm in (*self._moving, *self._staying)}
        if others := sorted({*seen.last.running} - self._own):
            raise KvorumError(f"leave node '{self._node}' on: guest {others[0]} has started there")
        if not needed <= {*seen.last.running}:
            raise KvorumError(f"leave node '{self._node}' on: a test VM is gone, as after a shutdown")

    async def _fail(self, seen: failure.Sightings) -> float | None:
        """Returns the time at which a drill has begun, or ``None`` after a power cut."""
        node = self._node
        if self._mode == "drill":
            self._say(0.4, f"{node} stops renewing its lease. Its watchdog must reset it.")
            return float(await ask(self._ctx, node, OnNode("freeze"), float)) + seen.offset
        await self._session.save("cut")
        self._say(0.4, f"Cut the power of {node} now: pull all its plugs, and don't shut it down.")
        try:
            await self._await_cut(seen)
        except KvorumError as error:
            self._say(0.5, f"Stop, {error}")  # the table comes only after the clean-up
            raise CalledOff(str(error)) from error
        self._say(0.5, f"{node} is gone. Leave it off for now.")
        await self._session.save()
        return None

    async def _await_cut(self, seen: failure.Sightings) -> None:
        """Raises ``KvorumError`` as soon as the cut would do harm."""
        node, store = self._node, self._store
        obstacle = asyncio.create_task(until(lambda: self._new_obstacles(seen), every_s=RECHECK_S))

        def is_gone() -> bool:
            self._check_guests(seen)
            if others := sorted({*store.membership.nodes} - {node, store.node, *store.membership.online}):
                raise KvorumError(f"leave node '{node}' on: node '{others[0]}' has gone offline")
            if obstacle.done():
                raise KvorumError(f"leave node '{node}' on: {obstacle.result()}")
            return bool(seen.back) or not store.membership.is_online(node)

        async with cancelled_on_exit(obstacle):
            if await _wait(is_gone, CUT_S):
                return
        raise KvorumError(f"leave node '{node}' on: its power was not cut within {CUT_S / 60:g} minutes")

    async def _new_obstacles(self, seen: failure.Sightings) -> str:
        """The cut itself disturbs Ceph and the votes. So obstacles count only if the node still answers."""
        with contextlib.suppress(KvorumError):
            if found := await find_obstacles(self._ctx, self._mode, self._node):
                pulse = await ask(self._ctx, self._node, OnNode("pulse"), Pulse, 5.0)
                return " ".join(found) if pulse.boot == seen.last.boot else ""
        return ""

    async def _await_return(self, seen: failure.Sightings, followers: list[asyncio.Task[None]]) -> None:
        node, is_cut, gone_at = self._node, self._mode == "pull-plug", time.monotonic()

        def is_back() -> bool:
            is_online = self._store.membership.is_online(node)
            if is_cut and is_online and seen.back is None and seen.heard_at > gone_at:
                raise KvorumError(f"node '{node}' is back without a boot, so its power was not cut")
            return is_online and seen.back is not None

        def is_decided() -> bool:
            keeps_vms = is_back() and not self._taken_at and node not in fencing_records.files(self._store)
            return keeps_vms or all(each.done() for each in followers)

        self._failover_s += sum(late.extension_s for late in late_resets.read(self._store, [node]).values())
        self._is_decided = await _wait(is_decided, self._failover_s)
        await self._release_arrived()
        if is_cut:
            await self._session.save("power")
        self._say(0.7, f"Switch {node} on again." if is_cut else f"Waiting for {node}'s boot.")
        await _wait(is_back, RETURN_S)

    async def _release_arrived(self) -> None:
        for vm in (vm for vm in self._moving if vm.vmid in self._arrived):
            with contextlib.suppress(KvorumError):  # its node can disarm the watchdog while a vote is missing
                await vm.do("unmanage")

    async def _cut_off(self, seen: failure.Sightings, followers: list[asyncio.Task[None]]) -> None:
        """Let the node cut itself off, and add the rows."""
        node, seconds = self._node, outage_s(self._store, self._node)
        self._say(0.4, f"{node} loses its network for {seconds} s. It must pause its test VMs.")
        await ask(self._ctx, node, OnNode("outage", seconds=seconds))
        ends = time.monotonic() + outage.ANSWER_S + seconds
        self._failover_s = seconds
        await _wait(lambda: all(each.done() for each in followers), seconds)
        await self._release_arrived()
        self._say(0.6, f"Waiting for {node}'s return.")
        await _wait(lambda: time.monotonic() >= ends, seconds + outage.ANSWER_S)
        notes, counting = await self._await_resumption(seen)
        add = self._session.add
        if seen.back is not None or notes is None:
            add(Place("pause", node).row("was-reset" if seen.back else "stays-away", seconds=RESUME_S))
            return
        for vm in self._staying:
            counts_on = vm.vmid in counting
            add(failure.pause(vm.place("pause"), notes, vm.vmid, counts_on=counts_on, waited_s=RESUME_S))
        for vm in (vm for vm in self._moving if vm.vmid in self._taken_at):
            taken_at = self._taken_at[vm.vmid] - seen.offset
            add(failure.takeover(vm.place("fencing"), notes, vm.vmid, taken_at, RESUME_S))
        self._judge_failovers(seen, notes.began + seen.offset)

    async def _await_resumption(self, seen: failure.Sightings) -> tuple[OutageNotes | None, set[int]]:
        """Returns the node's notes if it answers, and the VMs that have written since their thaw."""
        answers: list[OutageNotes] = []
        first_counts: dict[int, int] = {}
        counting: set[int] = set()

        async def is_over() -> bool:
            if seen.back is not None:
                return True
            if seen.heard_at < since or not self._store.membership.is_online(self._node):
                return False
            try:
                answers.append(notes := await ask(self._ctx, self._node, OnNode("outage-notes"), OutageNotes))
            except (Unreachable, DeadlineExceeded):
                return False
            gone = {vmid for vmid, course in notes.courses.items() if course.ended_at is not None}
            for vmid, count in seen.last.counts.items():
                counting.update([vmid] * (count > first_counts.setdefault(vmid, count)))
            return {vm.vmid for vm in self._staying} <= counting | gone and self._taken_at.keys() <= gone

        since = time.monotonic()
        with contextlib.suppress(TimeoutError):
            await until(is_over, every_s=5 * POLL_S, within_s=RESUME_S)
        return (answers[-1] if answers else None), counting

    async def _follow(self, vm: Vm) -> None:
        async def count() -> guest.Count | None:
            with contextlib.suppress(KvorumError):
                return await vm.look() if vm.node != vm.home else None
            return None

        await until(lambda: vm.node != vm.home, on=[self._store.on_files("nodes/")])
        self._taken_at[vm.vmid] = time.monotonic()
        first = await until(count, every_s=POLL_S)
        self._arrived[vm.vmid] = (vm.node, time.monotonic(), first)

    def _judge(self, seen: failure.Sightings, frozen_at: float | None, watchdog: str) -> None:
        add = self._session.add
        if self._moving:
            taken_at = min(self._taken_at.values(), default=None)
            row = failure.fencing(Place("fencing", self._node), seen, frozen_at, taken_at, watchdog)
            add(*(failure.with_fence_device(row) if devices_of(self._store, self._node) else [row]))
        if seen.back is None:
            add(Place("node", self._node).row("stays-off", seconds=round(RETURN_S)))
        self._judge_failovers(seen, frozen_at or seen.heard_at)

    def _judge_failovers(self, seen: failure.Sightings, failed_at: float) -> None:
        add = self._session.add
        for vm in self._moving:
            place = vm.place("failover")
            if vm.vmid not in self._arrived:
                code = "too-soon" if self._is_decided else "no-failover"
                add(place.row(code, seconds=round(self._failover_s)))
            elif vm.vmid not in seen.flushed:
                add(place.row("skipped"))
            else:
                node, at, count = self._arrived[vm.vmid]
                add(failure.failover(place, node, at - failed_at, seen.flushed[vm.vmid], count))

    async def _read_disks(self, seen: failure.Sightings) -> None:
        add, place = self._session.add, Place("store-flushes", self._node)
        if seen.back is None:
            add(place.row("not-back"), *(vm.place("flushes").row("not-back") for vm in self._staying))
            return
        add(failure.flushes(place, seen, seen.last.flushed, seen.last.flushed - seen.back.flushed))
        for vm in self._staying:
            place, flushed = vm.place("flushes"), seen.flushed.get(vm.vmid, 0)
            try:
                add(failure.flushes(place, seen, flushed, guest.lost(flushed, (await _boot(vm)).found)))
            except KvorumError as error:
                add(place.row("unreadable", error=error))


async def _boot(vm: Vm) -> guest.Count:
    """Start a VM on a node whose quorum and storages may still be coming up."""
    errors = []

    async def has_started() -> bool:
        try:
            await vm.do("start")
        except KvorumError as error:
            errors.append(error)
            return False
        return True

    try:
        await until(has_started, every_s=5.0, within_s=READY_S)
    except TimeoutError:
        raise errors[-1] from None
    return await vm.count()


async def _wait(condition: Callable[[], object], seconds: float) -> bool:
    with contextlib.suppress(TimeoutError):
        return bool(await until(condition, every_s=POLL_S, within_s=seconds))
    return False
