"""One node with the real LRM, manager and agent, but fake guests and a fake watchdog device."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from pathlib import Path

import pytest
from memory_store import MemoryStore
from stream_server import unix_server

from kvorum.api.declaration import TaskLog
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.archive import Archive
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.systemd.descriptors import DescriptorStore
from kvorum.ha.daemons import watchdog_devices
from kvorum.ha.daemons.agent import GuestAgent
from kvorum.ha.daemons.crm import Crm
from kvorum.ha.daemons.followers import Followers
from kvorum.ha.daemons.freezer import Pausable
from kvorum.ha.daemons.guest_pause import GuestPause
from kvorum.ha.daemons.link import SOCKET
from kvorum.ha.daemons.lrm import Lrm, listening
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.model import State
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status.reports import Outage
from kvorum.store import Write

FAST = Timing(interval=0.05, lease=1.0, watchdog=1.0, margin=0.5, silence=0.3, qdevice=0.5)


class FakeGuests:
    """Guests that start and stop at once."""

    def __init__(self) -> None:
        self.started: set[int] = set()
        self.starts = 0
        self.fails = False
        self.is_busy = False
        self.refusals = 0
        """How often HA has found a guest busy with another operation."""
        self.is_going = False
        self._changed = asyncio.Event()

    def running(self) -> frozenset[int]:
        return frozenset(self.started)

    def busy(self, vmid: int) -> bool:
        self.refusals += self.is_busy
        return self.is_busy

    may_start = busy

    def failed_disks(self) -> dict[int, object]:
        return {}

    async def changes(self) -> AsyncIterator[None]:
        while await self._changed.wait():
            self._changed.clear()
            yield

    def change(self, vmid: int, runs: bool) -> None:
        (self.started.add if runs else self.started.discard)(vmid)
        self._changed.set()

    async def start(self, vmid: int, log: TaskLog) -> None:
        self.starts += 1
        if self.fails:
            raise KvorumError("no memory")
        self.change(vmid, True)

    def announce_shutdown(self, *, going: bool) -> None:
        self.is_going = going

    async def stop(self, vmid: int, timeout: int | None, log: TaskLog) -> None:
        self.change(vmid, False)

    async def migrate(self, vmid: int, target: str, log: TaskLog) -> None:
        raise AssertionError("there is no other node")


class FakeCgroups:
    """Describes the guests for the pause, with folders in place of cgroups. Every guest has ``obstacle``."""

    def __init__(self, folder: Path, guests: FakeGuests) -> None:
        self.folder, self.guests = folder, guests
        self.obstacle = "A test has no cgroups."
        self.ports: tuple[int, ...] = ()
        self.broken = set[int]()
        """The guests whose shared disk fails."""

    def describe(self, sid: str, *, is_active: bool) -> Pausable:
        if is_active and self.obstacle:
            raise KvorumError(self.obstacle)
        return Pausable(sid, str(self.folder / sid), ports=self.ports)

    async def repair(self, vmid: int, outage: Outage) -> str:
        if vmid not in self.broken:
            return ""
        self.broken.remove(vmid)
        self.guests.change(vmid, False)
        return "is restarted"

    def has_remains(self, vmid: int) -> bool:
        return vmid in self.guests.started

    def notify_change(self) -> None:
        pass


class Device:
    """A fake watchdog device on a unix socket, as in the test lab. It records the lines that it receives."""

    def __init__(self, path: Path) -> None:
        self.path, self.received = path, list[str]()
        self.connections = self.open = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections, self.open = self.connections + 1, self.open + 1
        while line := await reader.readline():
            self.received.append(line.decode().strip())
        writer.close()
        await writer.wait_closed()
        self.open -= 1


class Held(DescriptorStore):
    """A descriptor store that claims to work, but passes nothing on to the daemon's next run."""

    def __init__(self) -> None:
        super().__init__("unused", {})

    def _send(self, text: str, descriptors: Sequence[int]) -> None:
        pass


class SteadyClock:
    """The real time, which stands still within a turn of the event loop.

    An LRM resets its node if the lease ends while it feeds the watchdog. With ``FAST``'s short interval, a
    busy machine would often interrupt it just there. test_ha_guard.py tests that reset.
    """

    def __init__(self) -> None:
        self._now: float | None = None

    def __call__(self) -> float:
        if self._now is None:
            self._now = time.monotonic()
            asyncio.get_running_loop().call_soon(self._go_on)
        return self._now

    def _go_on(self) -> None:
        self._now = None


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(20):
        while not condition():
            await asyncio.sleep(0.01)


@contextlib.asynccontextmanager
async def cancelled_at_the_end(*works: Coroutine[object, object, None]) -> AsyncIterator[None]:
    async with cancelled_on_exit(*map(asyncio.create_task, works)):
        yield


class World:
    """One node with its daemons."""

    def __init__(self, root: Path) -> None:
        self.store, self.guests = MemoryStore("n1"), FakeGuests()
        self.paths, self.device = Paths.under(root), Device(root / "device")
        self.log: list[str] = []
        self.cgroups = FakeCgroups(root / "cgroups", self.guests)
        self.pause = GuestPause(self.store, self.paths, self.cgroups)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[Lrm]:
        async with self.lrm_running() as lrm, self.others_running():
            yield lrm

    @contextlib.asynccontextmanager
    async def lrm_running(self) -> AsyncIterator[Lrm]:
        for folder in (self.paths.run, self.paths.state):
            folder.mkdir(parents=True, exist_ok=True)
        watchdog = str(self.device.path)
        lrm = Lrm(self.store, self.paths, Held(), timing=FAST, watchdog=watchdog, clock=SteadyClock())
        async with listening(lrm, self.paths.run), cancelled_at_the_end(lrm.run()):
            yield lrm
        for link in lrm._links:  # as when its process ends
            link.close()

    @contextlib.asynccontextmanager
    async def others_running(self) -> AsyncIterator[None]:
        crm = Crm(self.store, self.paths.run / SOCKET, timing=FAST, on_event=lambda event: None)
        async with cancelled_at_the_end(crm.run(), self.agent().reconciler.run()):
            yield

    def agent(self) -> GuestAgent:
        archive = Archive(self.paths.log)
        archive.prepare()
        return GuestAgent(
            self.store,
            self.guests,
            TaskRunner(lambda: "n1", archive, lambda: None, lambda *entry: None),
            self.paths.run / SOCKET,
            Followers(),
            self.pause,
            cluster_log=lambda text, severity: self.log.append(text),
        )

    def state(self) -> State | None:
        status = read_status(self.store).resources.get("vm:100")
        return status.state if status else None

    async def configure(self, text: str) -> None:
        await self.store.transact([Write("ha/resources.cfg", text.encode())])


@pytest.fixture
async def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    monkeypatch.setattr(watchdog_devices, "SYS", tmp_path)  # so that the test machine's softdog is never used
    world = World(tmp_path)
    await world.store.transact([Write("nodes/n1/qemu-server/100.conf", b"memory: 64\n")])
    async with unix_server(world.device.serve, world.device.path):
        yield world
        await until(lambda: world.device.open == 0)
