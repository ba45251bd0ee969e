"""Tests the Corosync bindings against three real corosync processes."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Iterator

import corosync_ring as rings
import pytest

from kvorum.store.corosync import (
    Cfg,
    Cmap,
    CorosyncBusy,
    CorosyncError,
    CorosyncGone,
    CorosyncNotFound,
    Flag,
    Quorum,
    RingId,
    Votequorum,
)
from kvorum.store.corosync.cmap import _FORMATS, Kind, Map, Value
from kvorum.store.corosync.cpg import Address, Cpg, Departure, Reason, _name
from kvorum.store.corosync.native.library import ffi

pytestmark = pytest.mark.skipif(bool(rings.unavailable()), reason=rings.unavailable())


_MEMBERS_MAX = 128


def group_members(cpg: Cpg, group: str) -> tuple[Address, ...]:
    """Returns the current members of a group, as far as this node's Corosync knows."""
    addresses = ffi.new(f"struct cpg_address[{_MEMBERS_MAX}]")
    count = ffi.new("int *", _MEMBERS_MAX)
    cpg._call("cpg_membership_get", _name(group), addresses, count)
    return tuple(Address(addresses[i].nodeid, addresses[i].pid) for i in range(count[0]))


def kill_node(cfg: Cfg, nodeid: int, reason: str) -> None:
    """Tell Corosync on the given node to leave the cluster and exit."""
    cfg._call("corosync_cfg_kill_node", nodeid, reason.encode())


def set_key(cmap: Cmap, key: str, value: Value, kind: Kind) -> None:
    """Set a key to ``value``, and store it with the type ``kind``."""
    if kind is Kind.STRING:
        data = str(value).encode()
    elif kind is Kind.BINARY:
        data = value if isinstance(value, bytes) else str(value).encode()
    else:
        data = struct.pack(_FORMATS[kind], value)
    cmap._call("cmap_set", key.encode(), ffi.from_buffer(data), len(data), int(kind))


def delete_key(cmap: Cmap, key: str) -> None:
    """Remove a key. Raises ``CorosyncNotFound``."""
    cmap._call("cmap_delete", key.encode())


@pytest.fixture
def ring() -> Iterator[object]:
    with rings.corosync_ring(3) as ring:
        yield ring


class Log:
    """Records a group member's messages and events, and lets a test wait for them."""

    def __init__(self) -> None:
        self.messages: list[tuple[int, bytes]] = []
        self.changes: list[tuple[tuple[Address, ...], tuple[Departure, ...], tuple[Departure, ...]]] = []
        self.rings: list[tuple[RingId, tuple[int, ...]]] = []
        self.gone: list[CorosyncGone] = []
        self._changed = asyncio.Event()

    def open(self, ring: object, number: int) -> Cpg:
        with ring.inside(number):
            cpg = Cpg(
                on_message=lambda nodeid, _pid, data: self._record(self.messages, (nodeid, data)),
                on_group_change=lambda *change: self._record(self.changes, change),
                on_totem_change=lambda *change: self._record(self.rings, change),
            )
        cpg.attach(lambda error: self._record(self.gone, error))
        return cpg

    def _record(self, events: list[object], event: object) -> None:
        events.append(event)
        self._changed.set()

    async def until(self, condition: Callable[[], object], timeout: float = 20.0) -> None:
        async with asyncio.timeout(timeout):
            while not condition():
                self._changed.clear()
                await self._changed.wait()


async def test_every_member_gets_all_messages_in_one_order(ring: object) -> None:
    logs = {number: Log() for number in (1, 2, 3)}
    members = {number: log.open(ring, number) for number, log in logs.items()}
    for cpg in members.values():
        await cpg.join("kv-order")
    for log in logs.values():
        await log.until(lambda log=log: log.changes and len(log.changes[-1][0]) == 3)
        await log.until(lambda log=log: log.rings)
        assert log.rings[0][1] == (1, 2, 3)
    assert [a.nodeid for a in group_members(members[1], "kv-order")] == [1, 2, 3]

    async def send_all(number: int) -> None:
        for count in range(100):
            await members[number].send(f"{number}:{count}".encode())

    await asyncio.gather(*(send_all(number) for number in members))
    for log in logs.values():
        await log.until(lambda log=log: len(log.messages) == 300)
    assert logs[1].messages == logs[2].messages == logs[3].messages
    assert [m for n, m in logs[1].messages if n == 2] == [f"2:{c}".encode() for c in range(100)]
    await members[3].leave("kv-order")
    await logs[1].until(lambda: logs[1].changes[-1][1])
    (departure,) = logs[1].changes[-1][1]
    assert (departure.address.nodeid, departure.reason) == (3, Reason.LEAVE)
    for cpg in members.values():
        cpg.close()


async def test_large_messages_arrive_whole_and_larger_ones_are_refused(ring: object) -> None:
    sender_log, receiver_log = Log(), Log()
    with sender_log.open(ring, 1) as sender, receiver_log.open(ring, 2) as receiver:
        await sender.join("kv-large")
        await receiver.join("kv-large")
        await sender_log.until(lambda: sender_log.changes and len(sender_log.changes[-1][0]) == 2)
        largest = sender.max_message_bytes
        assert 900_000 < largest <= 1 << 20
        data = bytes(range(256)) * (largest // 256)
        for _ in range(5):
            await sender.send(data)
        await sender.send(b"")
        await receiver_log.until(lambda: len(receiver_log.messages) == 6)
        assert [m for _, m in receiver_log.messages] == [data] * 5 + [b""]
        with pytest.raises(CorosyncError, match="too large") as caught:
            await sender.send(b"x" * (largest + 1))
        assert caught.value.name == "CS_ERR_TOO_BIG"


async def test_a_full_queue_blocks_the_sender_and_loses_nothing(ring: object) -> None:
    """Send messages until Corosync's queue is full, and check that all of them arrive.

    The test freezes a peer, which stops Corosync's token. So the queue fills up even on a fast machine.
    """
    sender_log, receiver_log = Log(), Log()
    ring.set_token(20_000)
    with sender_log.open(ring, 1) as sender, receiver_log.open(ring, 3) as receiver:
        await sender.join("kv-flood")
        await receiver.join("kv-flood")
        await sender_log.until(lambda: sender_log.changes and len(sender_log.changes[-1][0]) == 2)
        ring.freeze(2)
        sent = 0
        with pytest.raises(CorosyncBusy):
            for _ in range(20_000):
                sender.send_now(sent.to_bytes(4, "big") * 4096)
                sent += 1
        waiting = asyncio.create_task(sender.send(sent.to_bytes(4, "big") * 4096, timeout=60))
        ring.thaw(2)
        await waiting
        await receiver_log.until(lambda: len(receiver_log.messages) == sent + 1, timeout=60)
        assert [int.from_bytes(m[:4], "big") for _, m in receiver_log.messages] == list(range(sent + 1))


async def test_a_dead_node_is_reported_as_a_group_change_with_its_reason(ring: object) -> None:
    survivor_log, victim_log = Log(), Log()
    with survivor_log.open(ring, 1) as survivor, victim_log.open(ring, 3) as victim:
        await survivor.join("kv-death")
        await victim.join("kv-death")
        await survivor_log.until(lambda: survivor_log.changes and len(survivor_log.changes[-1][0]) == 2)
        ring.kill(3)
        await survivor_log.until(lambda: survivor_log.changes[-1][1])
        (departure,) = survivor_log.changes[-1][1]
        assert (departure.address.nodeid, departure.reason) == (3, Reason.NODEDOWN)
        await survivor_log.until(lambda: survivor_log.rings[-1][1] == (1, 2))
        assert survivor_log.rings[-1][0].seq > survivor_log.rings[0][0].seq
        await victim_log.until(lambda: victim_log.gone)
        assert victim.closed and victim.fileno == -1


@pytest.mark.parametrize("end", ["kill", "stop"])
async def test_every_handle_reports_corosyncs_exit_once(ring: object, end: str) -> None:
    logs: list[list[CorosyncGone]] = []
    notified = asyncio.Event()

    def watch(handle: Cpg | Quorum | Votequorum | Cmap | Cfg) -> None:
        errors: list[CorosyncGone] = []
        logs.append(errors)
        handle.attach(lambda error: (errors.append(error), notified.set()))

    with ring.inside(2):
        handles = [
            Cpg(on_message=lambda *_: None, on_group_change=lambda *_: None),
            Quorum(),
            Votequorum(),
            Cmap(),
            Cfg(),
        ]
    for handle in handles:
        watch(handle)
    getattr(ring, end)(2)
    async with asyncio.timeout(10):
        while not all(logs):
            notified.clear()
            await notified.wait()
    for handle in handles:
        with pytest.raises(CorosyncGone):
            handle.dispatch() if not handle.closed else handle._require_open()
    with pytest.raises(CorosyncGone):
        handles[2].info()
    with ring.inside(2), pytest.raises(CorosyncGone, match="does not answer"):
        Votequorum()
    assert [len(errors) for errors in logs] == [1] * 5


async def test_quorum_follows_nodes_that_go_and_come(ring: object) -> None:
    states: asyncio.Queue[tuple[bool, tuple[int, ...]]] = asyncio.Queue()
    with ring.inside(1):
        quorum = Quorum(on_quorum_change=lambda quorate, _ring, nodes: states.put_nowait((quorate, nodes)))
        votes = Votequorum()
    assert quorum.quorate
    quorum.attach(lambda _error: None)
    quorum.track()

    async def wait_for(expected: tuple[bool, tuple[int, ...]]) -> None:
        async with asyncio.timeout(20):
            while await states.get() != expected:
                pass

    await wait_for((True, (1, 2, 3)))
    ring.kill(3)
    await wait_for((True, (1, 2)))
    ring.kill(2)
    await wait_for((False, (1,)))
    info = votes.info()
    assert (info.total, info.quorum, info.expected, info.quorate) == (1, 2, 3, False)
    votes.set_expected(1)
    await wait_for((True, (1,)))
    assert votes.info().flags & Flag.QUORATE
    with pytest.raises(CorosyncNotFound):
        votes.info(77)
    quorum.close()
    votes.close()


def test_votequorum_reports_each_nodes_votes_and_changes(ring: object) -> None:
    changes: list[dict[int, int]] = []
    with ring.inside(1):
        votes = Votequorum(lambda: changes.append({n: votes.info(n).state for n in ring.nodes}))
    with votes:
        votes.track()
        votes.dispatch()
        assert changes == [{1: 1, 2: 1, 3: 1}] * 2, "once for the members, and once for the quorum"
        assert [votes.info(n).votes for n in (1, 2, 3)] == [1, 1, 1]


def test_cmap_keys_are_read_set_listed_and_tracked(ring: object) -> None:
    changes: list[tuple[str, object, object]] = []
    with ring.inside(1):
        cmap, stats = Cmap(), Cmap(Map.STATISTICS)
    with cmap, stats:
        assert cmap.get("totem.cluster_name") == "kvtest"
        assert cmap.get("totem.config_version") == 1
        assert cmap.text("no.such.key", "nothing") == "nothing"
        with pytest.raises(CorosyncNotFound):
            cmap.get("no.such.key")
        cmap.track("kvtest.", lambda *change: changes.append(change), prefix=True)
        for kind, value in [
            (Kind.UINT32, 7),
            (Kind.INT64, -8),
            (Kind.STRING, "größer"),
            (Kind.BINARY, b"\0\1"),
            (Kind.DOUBLE, 0.5),
        ]:
            set_key(cmap, f"kvtest.{kind.name.lower()}", value, kind)
            assert cmap.get(f"kvtest.{kind.name.lower()}") == value
        delete_key(cmap, "kvtest.uint32")
        while cmap.dispatch():
            pass
        assert changes[0] == ("kvtest.uint32", 7, None)
        assert changes[-1] == ("kvtest.uint32", None, 7)
        assert sorted(cmap.items("kvtest.")) == [
            "kvtest.binary",
            "kvtest.double",
            "kvtest.int64",
            "kvtest.string",
        ]
        links = [key for key in stats.keys("stats.knet.") if key.endswith(".connected")]
        assert any(stats.get(key) == 1 for key in links)


def test_a_reload_brings_new_votes_and_a_killed_node_leaves(ring: object) -> None:
    with ring.inside(1):
        cfg, votes = Cfg(), Votequorum()
    with cfg, votes:
        assert cfg.addresses(2) == ("10.77.0.2",)
        ring.nodes[2].votes = 2
        ring.config_version = 2
        ring.write_config()
        cfg.reload()
        ring.wait_members(1, [1, 2, 3])
        changed = votes.info()
        assert (changed.total, changed.quorum) == (4, 3)
        kill_node(cfg, 3, "test")
        ring.wait_members(1, [1, 2])
        ring.nodes[3].process.wait(timeout=10)


async def test_messages_arrive_after_a_frozen_peer_is_dropped(ring: object) -> None:
    """Send messages while node 3 is frozen. They must arrive after Corosync has dropped that node."""
    sender_log, receiver_log = Log(), Log()
    with sender_log.open(ring, 1) as sender, receiver_log.open(ring, 2) as receiver:
        await sender.join("kv-frozen")
        await receiver.join("kv-frozen")
        await sender_log.until(lambda: sender_log.changes and len(sender_log.changes[-1][0]) == 2)
        ring.freeze(3)
        for count in range(200):
            await sender.send(bytes([count]), timeout=20)
        await receiver_log.until(lambda: len(receiver_log.messages) == 200)
        await sender_log.until(lambda: sender_log.rings[-1][1] == (1, 2))
        ring.thaw(3)
        await sender_log.until(lambda: sender_log.rings[-1][1] == (1, 2, 3))
