"""Connects a self-test's task with the nodes and the test VMs, and collects the rows."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterator
from typing import Any, Literal

import msgspec

from kvorum import __version__
from kvorum.api.declaration import Context, Peers, TaskLog
from kvorum.api.tasks import remote
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import until
from kvorum.guests.model.registry import Registry
from kvorum.storage import StorageEntry, Storages
from kvorum.workflows.protect import steps as protect
from kvorum.workflows.protect.planning import NODE_PATH
from kvorum.workflows.selftest import guest, report, steps
from kvorum.workflows.selftest.report import Place, Report, Row

ANSWER_S, TASK_S, COUNT_S, POLL_S = 60.0, 300.0, 60.0, 0.1


async def ask(
    ctx: Context, node: str, step: steps.Step, answer: Any = None, timeout: float = ANSWER_S
) -> Any:
    """Have a node take a step, and return its answer, which has the type ``answer``."""
    path, request = steps.PATH.format(node=node), {"step": msgspec.json.encode(step).decode()}
    text = await ctx.service(Peers).call(node, "POST", path, request, timeout=timeout)
    return msgspec.json.decode(str(text), type=answer)


class Session:
    """The state of a running self-test. ``node`` is the node that is to fail, or ""."""

    def __init__(self, ctx: Context, log: TaskLog, node: str) -> None:
        self.ctx, self.store, self.log, self.storages = ctx, ctx.store, log, ctx.service(Storages)
        self.rows: list[Row] = []
        self.facts: dict[str, steps.Facts] = {}
        """The nodes that take part."""
        self.planned: list[Place] = []
        """The places that get a row even if the self-test does not reach them."""
        self.with_kvm: set[str] = set()
        self._node, self._started, self._began = node, int(time.time()), time.monotonic()

    def add(self, *rows: Row) -> None:
        """Add rows to the report."""
        self.rows += rows

    @contextlib.contextmanager
    def trying(self, place: Place) -> Iterator[Place]:
        """An error ends the block, and becomes a row."""
        try:
            yield place
        except KvorumError as error:
            self.add(place.row("error", error=error))

    def report(self, waits_for: Literal["", "cut", "power"] = "") -> Report:
        """Returns the report so far."""
        types = {entry.id: entry.type for entry in self.storages.config().entries}
        more = report.unreached([*self.planned, Place("clean-up")], self.rows)
        seconds, rows = round(time.monotonic() - self._began), report.in_order([*self.rows, *more])
        hardware = {node: facts.hardware for node, facts in self.facts.items() if facts.hardware}
        return Report(__version__, self._started, seconds, rows, types, self._node, waits_for, hardware)

    async def save(self, waits_for: Literal["", "cut", "power"] = "") -> None:
        """Store the report as it must read if the task is killed now. Does nothing without quorum."""
        unfinished = self.report(waits_for)
        with contextlib.suppress(KvorumError):
            await self.store.write(report.FILE, msgspec.json.encode(unfinished), who=self.ctx.identity.name)

    def check_storage(self, node: str, storage: str) -> None:
        """Raise ``KvorumError`` unless a storage has answered the survey. Only those are cleaned up."""
        if storage not in (facts := self.facts[node]).used_ids:
            raise KvorumError(facts.errors.get(storage, f"storage '{storage}' is new; repeat the self-test"))

    def partner(self, node: str, entry: StorageEntry) -> str:
        """Returns the next node that has a storage, or ""."""
        names = sorted(self.facts, key=lambda name: (name <= node, name))
        return next((name for name in names if name != node and entry.id in self.facts[name].used_ids), "")


class Vm:
    """A test VM with one disk. Its methods raise ``KvorumError``."""

    def __init__(self, session: Session, vmid: int, home: str, entry: StorageEntry) -> None:
        self._session, self._ctx, self.vmid, self.home, self.entry = session, session.ctx, vmid, home, entry
        self.has_snapshots = entry.id in session.facts[home].with_snapshots

    @property
    def node(self) -> str:
        """The node that has the VM now."""
        return Registry(self._ctx.store).owner(self.vmid) or self.home

    def place(self, check: report.Check) -> Place:
        """Returns the place of a row about this VM."""
        return Place(check, self.home, self.entry.id)

    async def create(self) -> None:
        """Create the VM."""
        self._session.check_storage(self.home, self.entry.id)
        await self.do("create", self.entry.id)

    async def do(self, action: steps.Action, target: str = "") -> None:
        """Take a step, and wait for its task."""
        node, peers = self.node, self._ctx.service(Peers)
        upid = (await ask(self._ctx, node, steps.OnGuest(action, self.vmid, target), protect.Taken)).upid
        path, state = f"{NODE_PATH.format(node=node)}/task", remote.Report(has_ended=not upid)
        try:
            async with asyncio.timeout(TASK_S):
                while not state.has_ended:
                    answer = await peers.call(node, "GET", path, {"upid": upid}, timeout=ANSWER_S)
                    state = msgspec.convert(answer, remote.Report, strict=False)
        except TimeoutError:
            raise KvorumError(f"the task {upid} did not end within {TASK_S:g} s") from None
        if state.error:
            raise KvorumError(state.error)

    async def arrival(self, node: str) -> None:
        """Wait until this node's copy of the store shows the VM on ``node``."""
        try:
            await until(lambda: self.node == node, on=[self._ctx.store.on_files("nodes/")], within_s=ANSWER_S)
        except TimeoutError:
            raise KvorumError(f"the test VM has not arrived on node '{node}'") from None

    async def look(self) -> guest.Count | None:
        """Returns the VM's count, or ``None`` while it boots."""
        count: guest.Count | None = await ask(
            self._ctx, self.node, steps.OnGuest("count", self.vmid), guest.Count | None
        )
        return count

    async def count(self, beyond: int = 0) -> guest.Count:
        """Wait until the VM has flushed a number above ``beyond``."""

        async def counted() -> guest.Count | None:
            return count if (count := await self.look()) and count.flushed > beyond else None

        try:
            count = await until(counted, every_s=POLL_S, within_s=COUNT_S)
        except TimeoutError:
            raise KvorumError(f"the test VM did not write to its disk within {COUNT_S:g} s") from None
        if count.has_kvm:
            self._session.with_kvm.add(self.node)
        return count

    async def await_firmware(self) -> None:
        """Wait until UEFI reads the disk. It finds no system there."""
        step = steps.OnGuest("has-booted", self.vmid)
        try:
            await until(lambda: ask(self._ctx, self.node, step, bool), every_s=POLL_S, within_s=COUNT_S)
        except TimeoutError:
            raise KvorumError(f"the firmware did not read the disk within {COUNT_S:g} s") from None

    async def boot(self, flushed: int = 0) -> guest.Count:
        """Start the VM, and check that its disk has all numbers up to ``flushed``."""
        await self.do("start")
        count = await self.count()
        if lost := guest.lost(flushed, count.found):
            raise KvorumError(f"the test VM's disk lacks {lost} of {flushed} flushed writes")
        return count
