"""Tests what each client of the store's socket may see and do."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.store import Change, File, StoreClient, Write, viewers
from kvorum.store.daemon import running_store
from kvorum.store.disk.database import load
from kvorum.store.fuse.corosync_conf import RUNNING_VERSION_KEY
from kvorum.store.group.group import LocalGroup
from kvorum.store.group.membership import MembershipSource
from kvorum.store.ipc import messages, server
from kvorum.store.protocol.events import Changed, DiskSynced
from kvorum.store.protocol.messages import Ballot
from kvorum.store.replica_driver import ReplicaDriver


async def test_other_users_than_root_see_nothing_private_and_change_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    paths = Paths.under(tmp_path)
    daemon = running_store(paths, node="n1", fuse=False, corosync=False)
    async with daemon, StoreClient(paths.store_socket) as root:
        monkeypatch.setattr(server, "_is_trusted", lambda _writer: False)
        async with StoreClient(paths.store_socket) as early:
            next_change = asyncio.ensure_future(anext(early.watch("user.cfg")))
            await asyncio.sleep(0)
            await root.transact(
                [Write("priv/key", b"s"), Write("nodes/n1/priv/key", b"s"), Write("user.cfg", b"u")]
            )
            await asyncio.wait_for(next_change, 5)
            async with StoreClient(paths.store_socket) as late:
                for client in (early, late):
                    assert client.read("user.cfg") is not None
                    assert client.read("priv/key") is None and client.names("priv") == ()
                    assert client.read("nodes/n1/priv/key") is None
                    with pytest.raises(KvorumError, match="only root"):
                        await client.write("user.cfg", b"x")
                    with pytest.raises(KvorumError, match="only root"):
                        await client.publish("k", b"v")
                    with pytest.raises(KvorumError, match="only root"):
                        await client.publish(viewers.KEY, b"more")
                await late.publish(*viewers.SIGN)
                assert viewers.exist(late)
                with pytest.raises(KvorumError, match="only root"):  # too soon
                    await early.publish(*viewers.SIGN)
        assert root.read("priv/key") is not None


async def test_a_standalone_nodes_configuration_goes_with_it_into_its_cluster(tmp_path: Path) -> None:
    paths = Paths.under(tmp_path)
    daemon = running_store(paths, node="n1", fuse=False, corosync=False)
    async with daemon, StoreClient(paths.store_socket) as client:
        await client.write("storage.cfg", b"x")
    history = load(paths.database).view.history
    assert history.startswith("n1-")
    host = ReplicaDriver(paths.database, LocalGroup(7), node="n1", nodeid=7, ballot=Ballot(1, 1))
    assert host.tree.read("storage.cfg") is not None
    assert host._replica.view.members == {7: "n1"}
    assert host._replica.view.history == history
    await host._disk.close()


async def test_a_node_that_leaves_the_list_while_it_is_off_leaves_the_membership(tmp_path: Path) -> None:
    """Removing an offline node from corosync.conf does not change the store's process group.

    The only sign of the removal is that the local Corosync runs the new version of the file.
    """
    config = tmp_path / "corosync.conf"
    node = "node {{\n name: n{0}\n nodeid: {0}\n ring0_addr: 10.0.0.{0}\n }}\n"
    text = "totem {{\n cluster_name: home\n config_version: {}\n}}\nnodelist {{\n {}}}\n"
    config.write_text(text.format(1, node.format(1) + node.format(2)))
    host = ReplicaDriver(tmp_path / "config.db", LocalGroup(1), node="n1", nodeid=1, ballot=Ballot(1, 1))
    source = MembershipSource(config, "n1")
    answering = server.Server(host, source, tmp_path / "run" / "store.sock")
    running = asyncio.create_task(host.run())
    async with answering.running(), StoreClient(tmp_path / "run" / "store.sock") as client:
        answering.refresh()
        assert [member.name for member in source.current.members] == ["n1", "n2"]
        config.write_text(text.format(2, node.format(1)))
        await client.publish(RUNNING_VERSION_KEY, b"2")
        assert [member.name for member in source.current.members] == ["n1"]
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_a_cluster_of_one_becomes_a_node_alone_with_its_history(tmp_path: Path) -> None:
    paths = Paths.under(tmp_path)
    daemon = running_store(paths, node="n1", fuse=False, corosync=False)
    async with daemon, StoreClient(paths.store_socket) as client:
        await client.write("storage.cfg", b"x")
    in_cluster = ReplicaDriver(paths.database, LocalGroup(7), node="n1", nodeid=7, ballot=Ballot(1, 1))
    running = asyncio.create_task(in_cluster.run())
    await in_cluster.transact([Write("user.cfg", b"u")], (), "test", 10)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    restarted = running_store(paths, node="n1", fuse=False, corosync=False)
    async with restarted, StoreClient(paths.store_socket) as client:
        await client.write("storage.cfg", b"y")
        assert client.read("user.cfg") is not None


@dataclass
class Timer:
    due: float
    carry_out: Callable[[], None]
    cancelled: bool = False

    def cancel(self) -> None:
        self.cancelled = True


@dataclass
class Time:
    """The loop's clock, moved by the test."""

    now: float = 0.0
    timers: list[Timer] = field(default_factory=list)

    def time(self) -> float:
        return self.now

    def call_later(self, seconds: float, carry_out: Callable[[], None]) -> Timer:
        self.timers.append(Timer(self.now + seconds, carry_out))
        return self.timers[-1]

    def goes_to(self, end: float) -> None:
        while due := [pending for pending in self.timers if pending.due <= end + 1e-9]:
            timer = min(due, key=lambda pending: pending.due)
            self.timers.remove(timer)
            self.now = timer.due
            if not timer.cancelled:
                timer.carry_out()
        self.now = end


@dataclass
class WrappedServer:
    """Wraps a server that has a fake clock, one fake client and no socket.

    ``written`` records the bytes that the server sends to the client.
    """

    server: Any
    clock: Time = field(default_factory=Time)
    written: list[bytes] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.server._loop = self.clock
        transport = SimpleNamespace(get_write_buffer_size=lambda: 0)
        self.reader: Any = server._Client(
            SimpleNamespace(write=self.written.append, transport=transport), True
        )  # type: ignore[arg-type]
        self.reader.ready = True
        self.server._clients.add(self.reader)

    def change(self, version: int) -> bytes:
        """Passes a change to the server, and returns the frame that readers should get."""
        changes = (Change(version, "f", File("f", b"x", version, 0.0)),)
        self.server._on_event(Changed(version, changes, b"r"))
        return messages.frame(messages.Changes(version, b"r", changes))


@pytest.fixture
async def wrapped(tmp_path: Path) -> AsyncIterator[WrappedServer]:
    host = ReplicaDriver(tmp_path / "config.db", LocalGroup(1), node="n1", nodeid=1, ballot=Ballot(1, 1))
    yield WrappedServer(server.Server(host, MembershipSource(None, "n1"), tmp_path / "store.sock"))
    await host._disk.close()


def test_readers_are_notified_at_once_and_changes_within_5_ms_are_batched(wrapped: WrappedServer) -> None:
    first = wrapped.change(1)
    assert wrapped.written == []
    wrapped.server._on_event(DiskSynced(1))
    assert wrapped.written == [first]
    second = wrapped.change(2)
    wrapped.server._on_event(DiskSynced(2))
    wrapped.clock.goes_to(0.004)
    third = wrapped.change(3)
    wrapped.server._on_event(DiskSynced(3))
    assert wrapped.written == [first]
    wrapped.clock.goes_to(0.005)
    assert wrapped.written == [first, second + third]
    wrapped.clock.goes_to(1.0)
    assert len(wrapped.written) == 2
    fourth = wrapped.change(4)
    wrapped.server._on_event(DiskSynced(4))
    assert wrapped.written == [first, second + third, fourth]


def test_readers_are_notified_only_after_the_disk_has_the_change(wrapped: WrappedServer) -> None:
    first = wrapped.change(1)
    wrapped.server._on_event(DiskSynced(1))
    second = wrapped.change(2)
    wrapped.server._on_event(DiskSynced(2))
    wrapped.clock.goes_to(0.004)
    third = wrapped.change(3)
    wrapped.clock.goes_to(0.006)
    assert wrapped.written == [first], "the disk has only the second"
    wrapped.server._on_event(DiskSynced(3))
    assert wrapped.written == [first, second + third]


def test_readers_wait_50_ms_for_a_slow_disk_and_no_longer(wrapped: WrappedServer) -> None:
    first = wrapped.change(1)
    wrapped.clock.goes_to(0.049)
    assert wrapped.written == []
    wrapped.clock.goes_to(0.05)
    assert wrapped.written == [first]
    wrapped.server._on_event(DiskSynced(1))
    second = wrapped.change(2)
    wrapped.server._on_event(DiskSynced(2))
    assert wrapped.written == [first], "later changes start a new batch"
    wrapped.clock.goes_to(0.055)
    assert wrapped.written == [first, second]


def test_the_requester_gets_the_change_with_the_answer(wrapped: WrappedServer) -> None:
    change, reply = wrapped.change(1), messages.frame(messages.Reply(1, 1))
    wrapped.reader.send(reply)
    assert wrapped.written == [change + reply]
    wrapped.server._on_event(DiskSynced(1))
    wrapped.clock.goes_to(1.0)
    assert wrapped.written == [change + reply]
