"""Carries out the steps of ``protocol`` for one QEMU of a guest, or for a stopped guest."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from kvorum.core import clock
from kvorum.core.guest_errors import QmpError
from kvorum.core.reconciler import Signal
from kvorum.core.waiting import until_done
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import path_on
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.sync_nodes import Endpoint
from kvorum.guests.vm.synchronous.graph import Graph, Phase
from kvorum.replication.records import primary
from kvorum.replication.records.config import Job
from kvorum.replication.records.record import Refused, Sync
from kvorum.replication.sync import protocol
from kvorum.replication.sync.protocol import State, Step
from kvorum.replication.transfer.source import Sender, bitmap_prefix
from kvorum.store import Edit, edit_files

log = logging.getLogger(__name__)

HOLD_S = 20.0
"""How long a guest's writes may hang while the store does not answer. Linux aborts a request after 30 s.

The guest is then paused instead.
"""
LONGEST_DELAY_S, STABLE_S = 300.0, 600.0
"""The delay before a join doubles with each failure of the replica, until a session lasts ``STABLE_S``."""
_GRAPHS = {
    Phase.ALONE: protocol.Graph.ALONE,
    Phase.UNFINISHED: protocol.Graph.PARTIAL,
    Phase.JOINED: protocol.Graph.QUORUM,
}


class Base(NamedTuple):
    """The restore point at which a session begins."""

    job: Job
    point: str
    ids: Mapping[str, str]
    epoch: int
    equal_in: str | None = None
    """For a starting VM whose replica lacks nothing: its last session, or "" if the point has everything."""


class Session:
    """One guest's way into sync and out of it. A new QEMU gets a new instance."""

    def __init__(self, manager: GuestManager, sender: Sender, vmid: int, guest: RunningGuest | None) -> None:
        self.vmid, self.guest = vmid, guest
        self.graph = Graph(guest, manager.starter) if guest is not None else None
        self.state = State()
        self.id = ""
        self.reason = ""
        """Why the guest has last left sync, as a clause."""
        self.since = time.time()
        """When the guest has last come into sync, or left it."""
        self.is_broken = False
        """Whether the replica has failed, so that the guest's writes may be waiting."""
        self.leaves = 0
        """How often somebody has needed the guest to be alone."""
        self.changed = Signal()
        self._store, self._sender = manager.store, sender
        self._is_known = self.graph is None
        self._failures, self._rejoin_at = 0, 0.0
        self._turn = asyncio.Lock()
        self._joining: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None

    @property
    def is_in_sync(self) -> bool:
        """Whether the session stands, and nothing has failed."""
        return protocol.next_step(self.state, is_wanted=True) is Step.WATCH

    @property
    def is_joining(self) -> bool:
        """Whether ``join`` is running."""
        return self._joining is not None and not self._joining.done()

    @property
    def is_alone(self) -> bool:
        """Whether the guest's writes are known to need no replica."""
        return self._is_known and self.state.graph is protocol.Graph.ALONE

    @property
    def may_rejoin(self) -> bool:
        """Whether the delay after the replica's last failure is over."""
        return clock.now() >= self._rejoin_at

    def recorded(self) -> str:
        """Returns the session that stands in the record, or ""."""
        record = primary.stored(self._store, self.vmid)
        return copy.session if record is not None and (copy := record.in_sync) is not None else ""

    async def inspect(self) -> None:
        """Read QEMU's block graph once, and take over a session that stands. Raises ``QmpError``."""
        if self._is_known or self.graph is None:
            return
        found = await self.graph.state()
        if not self._is_known:
            self._is_known, self.id = True, found.session
            self.state = protocol.found(_GRAPHS[found.phase], found.session, self.recorded())
            if not self.is_alone:
                self._watch()

    async def join(self, base: Base) -> None:
        """Bring the guest into sync. Returns early if ``leave`` comes between. Raises ``KvorumError``."""
        task = self._joining = asyncio.create_task(self._take_steps(base), name=f"join of VM {self.vmid}")
        try:
            await asyncio.wait({task})
        finally:
            self._cancel_join()
            await until_done(task)
            self.changed.notify()
        if not task.cancelled():
            task.result()

    async def stop_joining(self) -> None:
        """End a join that is running."""
        self.leaves += 1
        self._cancel_join()
        if (task := self._joining) is not None and not task.done():
            await until_done(task)

    def _cancel_join(self) -> None:
        if (task := self._joining) is not None and not task.cancelling():
            task.cancel()  # only once, so that the join waits for its clean-up

    async def leave(self, reason: str) -> None:
        """Withdraw "in sync", and only then release the guest. Raises ``KvorumError``.

        Afterwards, anything may write to the guest's disks.
        """
        await self.stop_joining()
        await self.inspect()
        if self.is_in_sync:
            self._note_end(reason)
        elif self.recorded():
            self.state = protocol.contradicted(self.state)
        await self._take_steps(None)

    def cancel(self) -> None:
        """Give up all work, because QEMU has ended."""
        self._cancel_join()
        if self._watching is not None:
            self._watching.cancel()

    async def close(self) -> None:
        """Stop all work, and leave QEMU and the record as they are."""
        await self.stop_joining()
        await self._stop_watching()

    def _note_end(self, reason: str) -> None:
        self._failures = 0 if time.time() - self.since > STABLE_S else self._failures
        self.reason, self.since = reason, time.time()
        self.state = protocol.failed(self.state)
        log.warning("VM %d leaves sync, because %s", self.vmid, reason)

    async def _take_steps(self, base: Base | None) -> None:
        """Take the steps until the guest is in sync from ``base`` on, or else alone."""
        async with self._turn:
            is_wanted = base is not None
            while (step := protocol.next_step(self.state, is_wanted=is_wanted)) not in (
                Step.WATCH,
                Step.ALONE,
            ):
                self.state = protocol.begun(self.state, step)
                try:
                    await self._take(step, base)
                except BaseException:
                    self.state = protocol.failed(self.state)
                    raise
                self.state = protocol.done(self.state, step)
                is_wanted = is_wanted and step is not Step.RELEASE  # a failed join is not repeated at once
                self.changed.notify()

    async def _take(self, step: Step, base: Base | None) -> None:
        if step is Step.WITHDRAW:
            await edit_files(self._store, self._withdraw, who=primary.ROOT)
            return
        assert self.graph is not None, "a stopped guest needs only the withdrawal"
        if step is Step.RELEASE:
            await self.graph.release(orderly=not self.is_broken)
            await self._stop_watching()
            self.is_broken = False
            return
        assert base is not None
        if step is Step.JOIN:
            await self._build(self.graph, base)
        elif step is Step.CONFIRM:
            await self._sender.call(base.job, "confirm-session", session=self.id)
        else:
            await edit_files(self._store, lambda edit: self._set(edit, base), who=primary.ROOT)
            self.reason, self.since = "", time.time()
            log.info("VM %d is in sync with node %s", self.vmid, base.job.target)

    async def _build(self, graph: Graph, base: Base) -> None:
        job = base.job
        if base.equal_in is None:
            answer = await self._sender.call(job, "open-session", point=base.point)
        else:
            run = {"source": self._store.node, "epoch": base.epoch}
            answer = await self._sender.call(
                job, "resume-session", point=base.point, last=base.equal_in, **run
            )
        endpoint = msgspec.convert(answer, Endpoint, strict=False)
        self.id = endpoint.session
        await graph.join(endpoint, f"{bitmap_prefix(job.id)}.{base.point}" if base.equal_in is None else "")
        self._watch()

    def _set(self, edit: Edit, base: Base) -> None:
        job, sync, node = base.job, Sync(self.id, base.ids), self._store.node
        self._check_owner(edit)
        primary.apply(
            edit, self.vmid, lambda record: record.syncing(job.target, job.id, node, base.epoch, sync)
        )

    def _withdraw(self, edit: Edit) -> None:
        path = primary.path(self.vmid)
        if primary.stored(self._store, self.vmid) is None:
            return  # nothing can set the entry without a record
        self._check_owner(edit)
        primary.apply(edit, self.vmid, lambda record: record.withdrawing(self._store.node, time.time()))
        if edit.exists(path):
            edit.write(path, edit.text(path))

    def _check_owner(self, edit: Edit) -> None:
        """HA's order moves the configuration before it changes the record."""
        if not edit.exists(path_on(edit.store, self._store.node, self.vmid)):
            raise Refused(f"VM {self.vmid} no longer belongs to node '{self._store.node}'")

    def _watch(self) -> None:
        self._watching = asyncio.create_task(self._until_broken(), name=f"replica of VM {self.vmid}")

    async def _until_broken(self) -> None:
        assert self.graph is not None and self.guest is not None
        try:
            reason = await self.graph.watch()
        except QmpError as error:
            if await self.guest.process.wait(HOLD_S / 4):
                return
            reason = str(error)
        is_news = not self.state.has_failed  # a release breaks the connection too
        if self.is_in_sync:
            self._note_end(reason)
        if is_news:
            self._rejoin_at = clock.now() + min(LONGEST_DELAY_S, 2.0 ** min(self._failures, 10))
            self.reason, self._failures = reason, self._failures + 1
        self.state, self.is_broken = protocol.failed(self.state), True
        self._cancel_join()  # it may be waiting for the target's answer
        self.changed.notify()
        if not await self.guest.process.wait(HOLD_S):
            await self.graph.yank()

    async def _stop_watching(self) -> None:
        if (task := self._watching) is not None:
            self._watching = None
            task.cancel()
            await until_done(task)
