"""Lets the operations on one volume group take turns: on this node, and for a shared group in the cluster.

    await group.call(lambda: group.run("lvremove", ...), cluster=leases)

LVM's own locks end at the node. So a node changes a shared group only while it holds the group's lease.
Activating a volume only reads the group, so a failover never waits for a dead node's lease.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import TypeVar

from kvorum.core.errors import Conflict, KvorumError
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import Leases
from kvorum.storage.kinds.lvm import commands, report
from kvorum.storage.kinds.lvm.report import Report

T = TypeVar("T")

DEVICES = Path("/dev")
DEADLINE_S = 90.0
"""How long a caller waits. After the whole cluster has started, the store grants no lease for a minute."""
LEASE_S = 20.0
_RETRY_S = 0.1


class NoGroup(StorageError):
    """This node does not see the volume group."""


class Group:
    """A volume group on this node. All storages in the group share one instance."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.readers = Counter[str]()
        """The number of readers of each snapshot's volume."""
        self._turn = asyncio.Lock()
        self._running: asyncio.Task[object] | None = None
        self._abort: threading.Event | None = None

    def device(self, volume: str) -> Path:
        """Returns the path that a logical volume has while it is active."""
        return DEVICES / self.name / volume

    def of(self, volume: str) -> str:
        """Returns a logical volume's name for commands."""
        return f"{self.name}/{volume}"

    def report(self) -> Report:
        """Returns the group with all its volumes. This call blocks, and needs no turn.

        It runs one command. An empty group needs a second, because LVM prints one row for each volume.
        """
        command = ("vgs", *commands.REPORT, self.name, "--options", report.GROUP_FIELDS)
        try:
            output = commands.run([*command, "--options", f"+{report.FIELDS}"])
            return report.parse(output if report.rows(output, "vg") else commands.run(command))
        except commands.LvmError as error:
            if "not found" not in str(error):
                raise
            raise NoGroup(
                f"there is no volume group '{self.name}' on this node; check its disks, or create it"
            ) from None

    def run(self, *arguments: str) -> str:
        """Run one of LVM's commands. Use this inside ``call``."""
        return commands.run(arguments, self._abort)

    async def call(self, function: Callable[[], T], cluster: Leases | None = None) -> T:
        """Run a blocking function in a thread when it is its turn. With ``cluster``, hold the group's lease.

        A function that has begun always runs to its end, and keeps its turn, even if the caller has stopped
        waiting. So a group that hangs costs one thread. Raises ``StorageError``.
        """
        try:
            async with asyncio.timeout(DEADLINE_S), contextlib.AsyncExitStack() as held:
                await held.enter_async_context(self._turn)
                if cluster is not None:
                    await held.enter_async_context(self._lease(cluster))
                self._running = task = asyncio.create_task(_finish(function, held.pop_all()))
                task.add_done_callback(lambda done: done.cancelled() or done.exception())
                return await asyncio.shield(task)
        except TimeoutError:
            raise StorageError(
                f"volume group '{self.name}' did not answer within {DEADLINE_S:g} s; check its disks, and "
                "whether another node is changing it"
            ) from None

    @contextlib.asynccontextmanager
    async def _lease(self, cluster: Leases) -> AsyncIterator[None]:
        name, owner = f"lvm:{self.name}", f"{cluster.node}:{secrets.token_hex(4)}"
        while True:
            try:
                until = await cluster.hold(name, owner, LEASE_S)
                break
            except Conflict:
                await asyncio.sleep(_RETRY_S)  # no event signals a free lease
            except KvorumError as error:
                raise StorageError(
                    f"the shared volume group '{self.name}' can't be changed: {error}"
                ) from error
        self._abort = abort = threading.Event()

        async def renew(until: float) -> None:
            pause_s = LEASE_S / 4
            while (safe_s := until - LEASE_S / 4 - time.clock_gettime(time.CLOCK_BOOTTIME)) > 0:
                with contextlib.suppress(KvorumError, TimeoutError):
                    async with asyncio.timeout(safe_s):
                        await asyncio.sleep(pause_s)
                        until = await cluster.hold(name, owner, LEASE_S)
            abort.set()

        renewal = asyncio.create_task(renew(until))
        try:
            yield
        finally:
            renewal.cancel()
            self._abort = None
            with contextlib.suppress(KvorumError):  # it expires
                await cluster.release_lease(name, owner)


async def _finish(function: Callable[[], T], held: contextlib.AsyncExitStack) -> T:
    async with held:
        return await asyncio.to_thread(function)
