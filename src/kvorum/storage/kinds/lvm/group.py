"""Lets the operations on one volume group take turns: on this node, and for a shared group in the cluster.

    await group.change(lambda: group.run("lvremove", ...), cluster=leases)

LVM's own locks end at the node. So a node changes a shared group only while it holds the group's lease.
Activating a volume only reads the group, so a failover never waits for a dead node's lease.
A plain look at the group (``read``) needs no turn either.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path

from kvorum.core import clock
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.reconciler import Reconciler, until
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import Leases
from kvorum.storage.kinds.lvm import commands, suspended
from kvorum.storage.kinds.lvm.locator import Locator, only
from kvorum.storage.kinds.lvm.report import Report
from kvorum.storage.kinds.lvm.reporter import Reporter

DEVICES = Path("/dev")
DEADLINE_S = 90.0
"""How long a caller waits while no change of the group ends.

After the whole cluster has started, the store grants no lease for a minute.
"""
LEASE_S = 20.0
_RETRY_S = 0.1


class Group:
    """A volume group on this node. All storages in the group share one instance."""

    def __init__(self, name: str, locator: Locator) -> None:
        self.name = name
        self.readers = Counter[str]()
        """The number of readers of each snapshot's volume."""
        self.reporter = Reporter(name, locator)
        self._turn = asyncio.Lock()
        self._changing = asyncio.Lock()
        """Changes queue here, so that an activation waits neither for all of them nor for the lease."""
        self._deadlines: set[asyncio.Timeout] = set()
        self._running: asyncio.Task[object] | None = None
        self._abandoned: asyncio.Task[object] | None = None
        self._known: Report | None = None
        self._abort: threading.Event | None = None

    def device(self, volume: str) -> Path:
        """Returns the path that a logical volume has while it is active."""
        return DEVICES / self.name / volume

    def of(self, volume: str) -> str:
        """Returns a logical volume's name for commands."""
        return f"{self.name}/{volume}"

    async def read(self) -> Report:
        """Returns a report that began after this call. Raises ``StorageError``."""
        try:
            async with asyncio.timeout(DEADLINE_S):
                if self._abandoned is not None and not self._abandoned.done():
                    await asyncio.wait([self._abandoned])  # its caller may be asking what it has to undo
                return await asyncio.wrap_future(self.reporter.ask())
        except TimeoutError:
            raise self._silent() from None

    def report(self) -> Report:
        """Returns the group with all its volumes. Use this inside ``call``, where it holds until ``run``."""
        if self._known is None:
            self._known = self.reporter.fetch()
        return self._known

    def run(self, *arguments: str, archive: bool = False) -> str:
        """Run one of LVM's commands. Use this inside ``call``. See also ``commands.completed``."""
        self._known = None
        try:
            return self.run_without_turn(arguments, self._abort, archive=archive)
        except commands.Killed as killed:
            if failures := suspended.resume(self.name):
                raise StorageError(
                    f"{killed}. A disk may be left suspended ({failures[0]}); find it with 'dmsetup info', "
                    f"and run: lvchange --refresh {self.of('DISK')}"
                ) from killed
            raise

    def run_without_turn(
        self, arguments: Sequence[str], abort: threading.Event | None = None, *, archive: bool = False
    ) -> str:
        """Run a command on this group, and on no other of its name. This call blocks."""
        try:
            return commands.run((*arguments, *only(self.reporter.only_disks)), abort, archive=archive)
        except (commands.NameTaken, commands.NameUnknown):  # the disks have changed since the last report
            return commands.run((*arguments, *only(self.reporter.fetch().only_disks)), abort, archive=archive)

    async def call[T](self, function: Callable[[], T]) -> T:
        """Run a blocking function in a thread when it is its turn. It must not change the group's metadata.

        A function that has begun always runs to its end, and keeps its turn, even if the caller has stopped
        waiting. So the calls to a group that hangs cost one thread. Raises ``StorageError``.
        """
        async with self._waiting(), contextlib.AsyncExitStack() as held:
            return await self._in_turn(function, held, None)

    async def change[T](self, function: Callable[[], T], cluster: Leases | None) -> T:
        """Like ``call``, for a function that changes the group. With ``cluster``, hold the group's lease."""
        async with self._waiting(), contextlib.AsyncExitStack() as held:
            await held.enter_async_context(self._changing)
            abort = await held.enter_async_context(self._lease(cluster)) if cluster is not None else None
            held.callback(self._postpone_deadlines)
            return await self._in_turn(function, held, abort)

    async def _in_turn[T](
        self, function: Callable[[], T], held: contextlib.AsyncExitStack, abort: threading.Event | None
    ) -> T:
        await held.enter_async_context(self._turn)
        self._known, self._abort = None, abort
        self._running = task = asyncio.create_task(_finish(function, held.pop_all()))
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            if not task.done():
                self._abandoned = task
            raise

    @contextlib.asynccontextmanager
    async def _waiting(self) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(DEADLINE_S) as deadline:
                self._deadlines.add(deadline)
                try:
                    yield
                finally:
                    self._deadlines.discard(deadline)
        except TimeoutError:
            raise self._silent() from None

    def _postpone_deadlines(self) -> None:
        """A long queue that moves is no fault."""
        for deadline in self._deadlines:
            if not deadline.expired():
                deadline.reschedule(asyncio.get_running_loop().time() + DEADLINE_S)

    def _silent(self) -> StorageError:
        return StorageError(
            f"volume group '{self.name}' did not answer within {DEADLINE_S:g} s; check its disks, and "
            "whether another node is changing it"
        )

    @contextlib.asynccontextmanager
    async def _lease(self, cluster: Leases) -> AsyncIterator[threading.Event]:
        name, owner = f"lvm:{self.name}", f"{cluster.node}:{secrets.token_hex(4)}"

        async def acquire() -> float | None:
            try:
                return await cluster.hold(name, owner, LEASE_S)
            except Conflict:
                return None
            except KvorumError as error:
                raise StorageError(
                    f"the shared volume group '{self.name}' can't be changed: {error}"
                ) from error

        end = await until(acquire, every_s=_RETRY_S)  # no event signals a free lease
        abort = threading.Event()

        async def renew() -> float | None:
            nonlocal end
            if (safe_s := end - LEASE_S / 4 - time.clock_gettime(time.CLOCK_BOOTTIME)) <= 0:
                abort.set()
                return None
            with contextlib.suppress(KvorumError, TimeoutError):
                async with asyncio.timeout(safe_s):
                    await clock.sleep(LEASE_S / 4)
                    end = await cluster.hold(name, owner, LEASE_S)
            return 0.0

        renewal = asyncio.create_task(Reconciler(f"lease {name}", renew).run())
        try:
            yield abort
        finally:
            renewal.cancel()
            with contextlib.suppress(KvorumError):  # it expires
                await cluster.release_lease(name, owner)


async def _finish[T](function: Callable[[], T], held: contextlib.AsyncExitStack) -> T:
    async with held:
        return await asyncio.to_thread(function)
