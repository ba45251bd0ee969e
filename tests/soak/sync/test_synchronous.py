"""Tests the block graph of a synchronous replica, with a real QEMU, storage daemon and guest.

The guest notes each number in its memory once all its disks have acknowledged it (``counting_guest``).
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import resource
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import counting_guest
import guests_world
import msgspec
import node_qemu
import psutil
import pytest
from depth import SOAK
from guests_world import QEMU, Lines, World
from skips import needs_qemu

from kvorum.core.background import cancelled_on_exit
from kvorum.core.guest_errors import GuestError, QmpLost
from kvorum.guests.model.gate import Origin
from kvorum.guests.qemu import block_nodes, nbd_server
from kvorum.guests.qemu import sync_nodes as nodes
from kvorum.guests.qemu.dirty_bitmaps import adding
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.qemu.nbd_server import _Handshake
from kvorum.guests.vm.synchronous import graph
from kvorum.guests.vm.synchronous.graph import Graph, Phase, ReplicaFailed, State
from kvorum.guests.vm.synchronous.probe import Probe
from kvorum.guests.vm.synchronous.server import ReplicaServer
from kvorum.storage import Source

MIB = 1 << 20
FORMATS = {"scsi0": "qcow2", "virtio1": "raw"}
KEYS = tuple(FORMATS)
BITMAP = "changed"
pytestmark = needs_qemu


def run(*command: object) -> None:
    subprocess.run(list(map(str, command)), check=True, capture_output=True)


async def until(condition: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(60):
        while not await condition():
            await asyncio.sleep(0.02)


class Pair:
    """VM 100 with a qcow2 disk on SCSI and a raw disk with an I/O thread, and a copy of each."""

    def __init__(self, world: World) -> None:
        self.world, self.node = world, world.nodes["n1"]
        self.disks: dict[str, Source] = {}
        self.replicas: dict[str, Source] = {}
        self.servers: list[ReplicaServer] = []

    async def start(
        self, job: str = "\tmode sync\n", settings: Sequence[str] = ("scsihw: virtio-scsi-pci",)
    ) -> None:
        kind, root = self.node.storages.get("local"), self.world.root
        lines = ["memory: 32", *settings, "vga: none", "boot: order=scsi0;virtio1"]
        counting_guest.write_image(root / "boot", len(KEYS))
        for key, format in FORMATS.items():
            volume = await kind.allocate(100, 32 * MIB, format)
            self.disks[key] = Source(kind.path(volume), format)
            if key == "scsi0":
                run("qemu-img", "convert", "-n", "-O", format, root / "boot", kind.path(volume))
            self.replicas[key] = Source(shutil.copy(kind.path(volume), root / key), format)
            option = "iothread=1" if key == "virtio1" else "iops_wr=5000"
            lines.append(f"{key}: {volume},cache=writethrough,discard=on,{option}")
        await self.world.shared.write("nodes/n1/qemu-server/100.conf", "\n".join(lines) + "\n")
        await self.world.shared.write("replication.cfg", f"local: 100-0\n\ttarget n2\n{job}\tdisable 1\n")
        await self.node.manager.start(100)
        await self.guest.pause()  # the BIOS has not written yet
        await self.begin_bitmap(KEYS, BITMAP)
        await self.guest.resume()

    @property
    def guest(self) -> RunningGuest:
        return self.node.manager.require_running(100)

    @property
    def graph(self) -> Graph:
        return Graph(self.guest, self.node.manager.starter)

    async def begin_bitmap(self, keys: Collection[str], name: str) -> None:
        """Begin a dirty bitmap on each disk. All writes from before the bitmap have then reached the replica.

        So the bitmap covers all that a snapshot lacks which the target takes afterwards.
        """
        async with self.guest.rewiring:
            disks = await block_nodes.add_switches(self.guest.monitor, keys)
        await self.guest.monitor.execute(
            "transaction", {"actions": [adding(disk, name) for disk in disks.values()]}
        )

    async def serve(self) -> ReplicaServer:
        folder = self.world.root / "server"
        for server in self.servers:
            server.process.signal(signal.SIGKILL)
            await server.stop()
        self.servers = [await ReplicaServer.start(folder, "127.0.0.1", self.replicas, PlainHostResources())]
        return self.servers[0]

    async def join(self) -> ReplicaServer:
        server = await self.serve()
        await self.graph.join(server.endpoint, BITMAP)
        return server

    async def request(self, key: str, command: str) -> None:
        """Send a request in the syntax of ``qemu-io`` through a disk's device."""
        device = f"/machine/peripheral/{key}/virtio-backend" if key.startswith("virtio") else key
        await self.human(f'qemu-io -d {device} "{command}"')

    async def human(self, line: str) -> str:
        return str(await self.guest.monitor.execute("human-monitor-command", {"command-line": line}))

    async def flushed(self) -> int:
        """Returns the highest number that the guest has seen on all disks. It must have seen no error."""
        report = counting_guest.parse_dump(await self.human(counting_guest.dump_command(len(KEYS))))
        assert report is None or (report.errors, report.damaged) == (0, 0)
        return report.flushed if report else 0

    async def counts_on(self) -> None:
        goal = await self.flushed() + 2

        async def has_reached() -> bool:
            return await self.flushed() >= goal

        await until(has_reached)

    async def is_held(self) -> bool:
        return await self.guest.refresh() == "io-error"

    def content(self, image: Source, snapshot: str = "") -> bytes:
        flat, select = self.world.root / "flat", ("-l", snapshot) if snapshot else ()
        run("qemu-img", "convert", "-U", *select, "-f", image.format, "-O", "raw", image.path, flat)
        return flat.read_bytes()

    def highest(self, key: str, snapshot: str = "") -> int:
        """Returns the number up to which a replica has all numbers."""
        self.content(self.replicas[key], snapshot)
        ring = set(counting_guest.read_ring(self.world.root / "flat"))
        assert ring >= set(range(max(1, max(ring) - counting_guest.SLOTS + 1), max(ring)))
        return max(ring)

    async def assert_equal(self) -> None:
        """Pause the guest, kill the server, and compare each disk with its replica."""
        await self.guest.pause()
        self.servers[0].process.signal(signal.SIGKILL)
        await self.servers[0].process.ended.wait()
        for key in KEYS:
            is_equal = self.content(self.disks[key]) == self.content(self.replicas[key])
            assert is_equal, key

    async def assert_alone(self) -> None:
        assert await self.graph.state() == State(Phase.ALONE)
        names = {name for name in await block_nodes.query_nodes(self.guest.monitor) if "sync" in name}
        assert names <= {f"sync-drive-{key}" for key in KEYS}
        assert await self.guest.monitor.execute("query-jobs") == []
        await self.counts_on()

    async def scribble(self, seed: int) -> None:
        """Keep many writes in flight, beyond the guest's ring."""
        chance = random.Random(seed)
        for _ in itertools.count():
            offset, length = 10 * MIB + 512 * chance.randrange(40_000), 512 * chance.randint(1, 400)
            kind = chance.choice(["-z", *[f"-P {chance.randrange(256)}"] * 4])
            await self.request(chance.choice(KEYS), f"aio_write -q {kind} {offset} {length}")


@pytest.fixture
async def pair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Pair]:
    node_qemu.use(monkeypatch, tmp_path)
    monkeypatch.setattr(graph, "PROBE_EVERY_S", 0.2)
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    pair = Pair(world)
    yield pair
    for server in pair.servers:
        server.process.signal(signal.SIGKILL)
        await server.stop()
    await world.close()


def kill(server: ReplicaServer) -> None:
    server.process.signal(signal.SIGKILL)


def freeze(server: ReplicaServer) -> None:
    server.process.signal(signal.SIGSTOP)


def fill(server: ReplicaServer) -> None:
    """Root may lack the capability to limit another user's process, so the server's own user does it."""
    pid = server.process.pid
    owner = psutil.Process(pid)
    user, group = owner.uids().real, owner.gids().real
    subprocess.run(["prlimit", f"--pid={pid}", "--fsize=1:1"], user=user, group=group, check=True)


async def test_a_join_under_writes_makes_the_disks_equal(pair: Pair) -> None:
    assert await graph.node_obstacle(QEMU) == ""
    await pair.start()
    for key in KEYS:
        await pair.request(key, "write -P 7 10M 20M")
        await pair.request(key, "discard 12M 2M")
    async with pair.guest.monitor.listen("STOP") as pauses:
        async with cancelled_on_exit(asyncio.create_task(pair.scribble(1))):
            server = await pair.join()
            await pair.counts_on()
        assert pauses.queue.empty()
    assert await pair.graph.state() == State(Phase.JOINED, server.endpoint.session, KEYS)
    await pair.assert_equal()


@pytest.mark.parametrize("fault", [kill, freeze, fill])
async def test_the_guest_outlives_its_replica_which_has_every_acknowledged_write(
    pair: Pair, fault: Callable[[ReplicaServer], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    await pair.start()
    server = await pair.join()
    await pair.counts_on()
    with monkeypatch.context() as patch:
        patch.setattr(graph, "SILENCE_S", 1.0)
        fault(server)
        assert "replica" in await pair.graph.watch()
    await pair.graph.yank()
    await until(pair.is_held)
    with pytest.raises(GuestError, match="synchronous replica has failed"):
        await pair.guest.resume()
    assert "synchronous replica" in pair.guest.io_error_message
    kill(server)
    await server.process.ended.wait()
    flushed = await pair.flushed()
    assert all(pair.highest(key) >= flushed for key in KEYS)
    await pair.graph.release()
    await pair.assert_alone()
    await pair.join()
    await pair.assert_equal()


async def test_a_release_ends_hanging_writes_and_leaves_a_paused_guest_paused(pair: Pair) -> None:
    await pair.start()
    freeze(await pair.join())
    for key in KEYS:
        await pair.request(key, "aio_write -q 20M 64k")
    await pair.graph.release()
    await pair.assert_alone()
    server = await pair.join()
    await pair.guest.pause()
    await pair.request("scsi0", "write 20M 64k")
    kill(server)
    await pair.graph.release()
    assert await pair.guest.refresh() == "paused"


async def test_a_release_works_while_the_watch_of_an_arrived_guest_begins(pair: Pair) -> None:
    await pair.start()
    monitor = pair.guest.monitor
    for head_start in range(6):
        await pair.join()
        await nbd_server.end_exports(monitor, [nodes.Part.LINK + key for key in KEYS])
        if head_start % 2:
            await monitor.execute("nbd-server-stop")
        async with cancelled_on_exit(asyncio.create_task(pair.graph.watch())):
            for _ in range(head_start):
                await monitor.execute("query-status")
            await pair.graph.release(orderly=True)
        await pair.assert_alone()


async def test_a_new_server_does_not_know_the_old_session(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await pair.start()
    old = (await pair.join()).endpoint
    new = (await pair.serve()).endpoint
    assert old.session != new.session
    await pair.graph.release()
    monkeypatch.setattr(nodes, "CONNECT_S", 1)
    with pytest.raises(GuestError, match=r"not available|timed out"):
        await pair.graph.join(msgspec.structs.replace(new, session=old.session), BITMAP)
    await pair.assert_alone()


async def test_the_probe_notices_when_only_the_connection_of_one_disk_is_stuck(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await pair.start()
    endpoint, links = (await pair.serve()).endpoint, list[asyncio.StreamWriter]()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(MIB):
                writer.write(data)

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        links.append(writer)
        answers, requests = await asyncio.open_connection(endpoint.address, endpoint.port)
        await asyncio.gather(forward(reader, requests), forward(answers, writer))

    async with await asyncio.start_server(relay, "127.0.0.1", 0) as proxy:
        port = proxy.sockets[0].getsockname()[1]
        await pair.graph.join(msgspec.structs.replace(endpoint, port=port), BITMAP)
        monkeypatch.setattr(graph, "SILENCE_S", 2.0)
        links[0].transport.pause_reading()
        assert await pair.graph.watch() == "the replica of scsi0 has not answered for 2 s"
        await pair.graph.release()
        for link in links:
            link.transport.abort()
    await pair.assert_alone()


async def test_a_full_local_disk_pauses_the_guest_but_is_not_blamed_on_the_replica(pair: Pair) -> None:
    await pair.start()
    await pair.join()
    await pair.counts_on()
    watching = asyncio.create_task(pair.graph.watch())
    await pair.counts_on()
    resource.prlimit(pair.guest.process.pid, resource.RLIMIT_FSIZE, (1, resource.RLIM_INFINITY))
    await until(pair.is_held)
    assert "at scsi0" in pair.guest.io_error_message or "at virtio1" in pair.guest.io_error_message
    resource.prlimit(pair.guest.process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
    await pair.guest.resume()
    await pair.counts_on()
    assert not watching.done()
    await pair.guest.stop("the test is over")
    with pytest.raises(QmpLost):
        await watching


async def test_a_release_finishes_a_join_or_a_release_that_was_cut_after_any_command(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await pair.start()
    stride = 1 if SOAK else 11
    monitor, execute = pair.guest.monitor, pair.guest.monitor.execute
    for last in itertools.count(stride // 2, stride):
        server, sent = await pair.serve(), itertools.count()

        async def cutting(command: str, *rest: Any, sent: Any = sent, last: int = last, **named: Any) -> Any:
            if not command.startswith(("query", "yank")) and next(sent) > last:
                raise GuestError("cut")
            return await execute(command, *rest, **named)

        with monkeypatch.context() as patch, contextlib.suppress(GuestError):
            patch.setattr(monitor, "execute", cutting)
            await pair.graph.join(server.endpoint, BITMAP)
            kill(server)
            await pair.graph.watch()
            await pair.graph.release()
        await pair.graph.release()
        await pair.assert_alone()
        if next(sent) <= last:
            break
    await pair.join()
    await pair.assert_equal()


@pytest.mark.parametrize("has_joined", [False, True])
async def test_a_probe_that_connects_just_before_a_pause_neither_hangs_nor_aborts_qemu(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, has_joined: bool
) -> None:
    """The entrance disconnects the probe while the virtio disk is about to change its I/O thread."""
    await pair.start()
    server, exchange, pauses = await pair.join(), _Handshake._exchange, []

    async def pause_once() -> None:
        if not pauses:
            server.process.signal(signal.SIGSTOP)  # the pause then waits for the guest's write
            await asyncio.sleep(0.5)
            pauses.append(asyncio.create_task(pair.guest.monitor.execute("stop")))
            await asyncio.sleep(0.5)
            asyncio.get_running_loop().call_later(0.5, server.process.signal, signal.SIGCONT)

    async def slowly(handshake: _Handshake, message: bytes) -> Any:
        if not has_joined:
            await pause_once()
        replies = await exchange(handshake, message)
        await pause_once()
        return replies

    monkeypatch.setattr(_Handshake, "_exchange", slowly)
    files, export = pair.node.manager.starter.files, nodes.Part.LINK + "virtio1"
    for _ in range(5):
        with contextlib.closing(Probe(partial(nbd_server.connect, pair.guest, files, export))) as probe:
            await probe.check()
            await pauses.pop()
        await pair.guest.monitor.execute("cont")
    await pair.graph.release(orderly=True)


@pytest.mark.parametrize("joins_paused", [False, True])
async def test_no_export_changes_its_thread_in_a_join_or_a_pause(pair: Pair, joins_paused: bool) -> None:
    """QEMU 10 can abort if a probe connects at that instant. Only one of a thousand attempts hits it."""
    await pair.start()
    await pair.counts_on()
    for event in ("nbd_blk_aio_attached", "nbd_negotiate_success"):
        await pair.guest.monitor.execute("trace-event-set-state", {"name": event, "enable": True})
    if joins_paused:
        await pair.guest.pause()
    await pair.join()
    for _ in range(2):
        await pair.guest.resume()
        await pair.counts_on()
        await pair.guest.pause()
    trace = pair.node.manager.starter.files.path(100, "log").read_text()
    assert "nbd_negotiate_success" in trace and "nbd_blk_aio_attached" not in trace
    await pair.assert_equal()


async def test_a_replica_that_hangs_before_the_first_probe_ends_the_join(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await pair.start()
    server, ensure = await pair.serve(), nbd_server.ensure

    async def freeze_first(*arguments: Any) -> None:
        freeze(server)
        await pair.request("scsi0", "aio_write -q 20M 64k")
        await ensure(*arguments)

    monkeypatch.setattr(nbd_server, "ensure", freeze_first)
    monkeypatch.setattr(graph, "SILENCE_S", 1.0)
    with pytest.raises(ReplicaFailed):
        await pair.graph.join(server.endpoint, BITMAP)
    await pair.assert_alone()


async def test_points_in_time_work_in_sync_and_survive_a_release(pair: Pair) -> None:
    def read(point: Any) -> Mapping[str, set[int]]:
        with contextlib.ExitStack() as stack:
            sources = {key: stack.enter_context(disk.open()) for key, disk in point.disks.items()}
            return {key: set(source.read(20 * MIB, MIB)) for key, source in sources.items()}

    async def write(byte: int) -> None:
        for key in KEYS:
            await pair.request(key, f"write -P {byte} 20M 1M")

    await pair.start()
    server, take = await pair.join(), pair.node.points.take
    watching = asyncio.create_task(pair.graph.watch())
    await write(1)
    async with take(100, "backup", Lines(), origin=Origin.BACKUP) as backup:
        await write(2)
        async with take(100, "replication", Lines(), tracker="third") as replication:
            await write(3)
            assert await asyncio.to_thread(read, replication) == {key: {2} for key in KEYS}
        await pair.counts_on()
        assert not watching.done()
        kill(server)
        await watching
        await pair.graph.release()
        await write(4)
        await pair.join()
        assert await asyncio.to_thread(read, backup) == {key: {1} for key in KEYS}
    await write(5)
    assert await pair.node.points.dirty_bytes(100, f"third.{replication.id}", KEYS) >= 2 * MIB
    await pair.assert_equal()


async def test_the_server_outlives_the_daemon(pair: Pair) -> None:
    await pair.start()
    first = await pair.join()
    await pair.counts_on()
    await first.detach()
    server = ReplicaServer.attach(pair.world.root / "server")
    assert server is not None and server.endpoint == first.endpoint and server.keys == {"scsi0"}
    pair.servers = [server]
    await server.flush(pair.replicas.values())
    await pair.counts_on()
    async with pair.guest.monitor.listen("STOP") as pauses:
        await pair.graph.release(orderly=True)
        assert pauses.queue.empty()
    await server.stop()
    assert ReplicaServer.attach(pair.world.root / "server") is None


async def test_only_a_guest_that_was_started_in_the_mode_can_join(pair: Pair) -> None:
    await pair.start(job="")
    with pytest.raises(GuestError, match="qm reboot 100"):
        await pair.join()


async def test_an_old_qemu_is_refused(pair: Pair) -> None:
    await pair.start()
    pair.guest.record = msgspec.structs.replace(pair.guest.record, version="7.2.19")
    with pytest.raises(GuestError, match="needs QEMU 10"):
        await pair.join()


@pytest.mark.parametrize("scsihw", ["virtio-scsi-single", "lsi"])
async def test_each_kind_of_disk_joins_and_is_released_with_writes_in_flight(pair: Pair, scsihw: str) -> None:
    kind, lines = pair.node.storages.get("local"), [f"scsihw: {scsihw}"]
    for key, options in {"sata0": "", "ide0": "", "scsi2": ",iothread=1", "virtio3": ",ro=1"}.items():
        volume = await kind.allocate(100, MIB, "raw")
        lines.append(f"{key}: {volume}{options}")
        if "ro" not in options:  # the replica is larger, as on LVM
            (pair.world.root / key).write_bytes(bytes(4 * MIB))
            pair.replicas[key] = Source(pair.world.root / key, "raw")
    await pair.start(settings=lines)
    await pair.begin_bitmap(pair.replicas.keys() - {*KEYS}, BITMAP)
    for fault in (kill, freeze, kill):
        async with pair.node.points.take(100, "backup", Lines(), origin=Origin.BACKUP):
            server = await pair.join()
        await pair.counts_on()
        for key in pair.replicas:
            await pair.request(key, "write -q -P 3 32k 4k")
        fault(server)
        for key in pair.replicas:
            await pair.request(key, "aio_write -q -P 4 32k 4k")
        await pair.graph.release()
        await pair.counts_on()
    await pair.join()
    await pair.assert_equal()
