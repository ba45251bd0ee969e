"""Tests that one node reports a cluster condition once, and again only if it recurs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from built import daemon_in
from guests_world import NodeView
from memory_store import MemoryStore

from kvorum.api.declaration import Services
from kvorum.monitoring.alerts import service
from kvorum.monitoring.alerts.cluster_state import (
    LOST_AFTER_S,
    LostNodes,
    LostQuorum,
    full_storages,
    node_lost,
    quorum_lost,
    storage_full,
)
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions, is_reporter
from kvorum.notifications.wording import notification
from kvorum.storage.statistics import StorageRecord
from kvorum.store import Member, Membership


def cluster(*online: str, quorate: bool = True) -> Membership:
    members = tuple(Member(f"n{n}", n, "127.0.0.1", f"n{n}" in online) for n in (1, 2, 3))
    return Membership(cluster="c", members=members, quorate=quorate, version=1)


class Nodes:
    """Three nodes that see the same condition."""

    def __init__(self) -> None:
        self.store = MemoryStore("n1", cluster("n1", "n2", "n3"))
        self.holds: set[str] = set()
        self.notified: list[tuple[str, list[str]]] = []
        self.all = {name: self._node(name) for name in ("n1", "n2", "n3")}

    def _node(self, name: str) -> Conditions:
        async def notify(event: Event) -> None:
            self.notified.append((name, list(event.fields)))

        async def probe(reported: Collection[str], now: float) -> Collection[str]:
            return self.holds

        conditions = Conditions(NodeView(name, self.store), notify)
        conditions.add("x", probe, lambda new: Event("test", "info", dict.fromkeys(new, "")))
        return conditions


async def test_the_cluster_notifies_only_once() -> None:
    nodes = Nodes()
    nodes.holds = {"a"}
    await asyncio.gather(
        *(conditions.check("x") for conditions in nodes.all.values()), return_exceptions=True
    )
    nodes.holds = {"a", "b"}
    await nodes.all["n2"].check("x")
    await nodes.all["n3"].check("x")
    assert [new for _, new in nodes.notified] == [["a"], ["b"]]
    nodes.holds = set()
    await nodes.all["n1"].check("x")
    nodes.holds = {"a"}
    await nodes.all["n1"].check("x")
    assert [new for _, new in nodes.notified] == [["a"], ["b"], ["a"]]


def test_a_storages_figures_are_those_that_guests_can_use() -> None:
    record = StorageRecord(storage="local", plugintype="dir", available=True, disk=88, maxdisk=100, avail=0)
    assert full_storages({"n1": [record]}, ()) == {"local n1"}
    (told,) = storage_full(["local n1"], {"n1": [record]}).data["storages"]
    assert (told["percent"], told["free"]) == (100, 0)


def test_the_lowest_online_node_notifies() -> None:
    assert [is_reporter(cluster("n2", "n3"), name) for name in ("n1", "n2", "n3")] == [False, True, False]
    assert not is_reporter(cluster("n1", quorate=False), "n1")


def test_a_node_is_lost_after_some_minutes_until_it_answers() -> None:
    lost = LostNodes()
    assert lost.check(cluster("n1", "n2"), (), 0) == set()
    assert lost.check(cluster("n1", "n2"), (), LOST_AFTER_S) == {"n3"}
    assert LostNodes().check(cluster("n1", "n2"), {"n3"}, 0) == {"n3"}, "another node has reported it"
    assert lost.check(cluster("n1", "n2", "n3"), {"n3"}, LOST_AFTER_S + 1) == set()
    assert node_lost(["n3"], cluster("n1", "n2")).data["online"] == 2


def test_lost_quorum_is_reported_once_by_the_lowest_node_of_the_partition() -> None:
    single, both = cluster("n2", quorate=False), cluster("n1", "n2", quorate=False)
    lost = LostQuorum()
    assert [lost.should_report(single, "n2", now) for now in (0, LOST_AFTER_S - 1, LOST_AFTER_S, 9e9)] == [
        False, False, True, False,
    ]  # fmt: skip
    assert not lost.should_report(cluster("n1", "n2"), "n2", 9e9)
    assert [lost.should_report(single, "n2", 9e9 + after) for after in (1, LOST_AFTER_S + 1)] == [
        False,
        True,
    ], "again"
    other = LostQuorum()
    assert [other.should_report(both, "n2", now) for now in (0, 9e9)] == [False, False], "n1 reports it"
    event = quorum_lost("n2", single)
    assert event.data["missing"] == "n1, n3"
    assert "Not answering: n1, n3\n" in notification(event, 0, lambda name: None, {})[0].message


def storage(name: str, used: int, *, shared: bool = False) -> StorageRecord:
    return StorageRecord(
        storage=name, plugintype="dir", shared=shared, available=True, disk=used, maxdisk=100
    )


def test_a_storage_is_reported_once_until_it_has_room_again() -> None:
    records = {
        "n1": [storage("local", 95), storage("nas", 91, shared=True)],
        "n2": [storage("local", 20), storage("nas", 91, shared=True)],
    }
    assert full_storages(records, ()) == {"local n1", "nas"}
    assert storage_full(["local n1"], records).fields == {"hostname": "n1"}
    assert full_storages({"n1": [storage("local", 87)]}, {"local n1"}) == {"local n1"}
    assert full_storages({"n1": [storage("local", 84)]}, {"local n1"}) == set()
    assert full_storages({}, {"local n1"}) == {"local n1"}, "its node is off"


@dataclass
class Daemon:
    """The notification service of node n2, with a clock that the test sets."""

    store: MemoryStore = field(default_factory=lambda: MemoryStore("n2", cluster("n1", "n2", "n3")))
    services: Services = field(default_factory=Services)
    notified: list[Event] = field(default_factory=list)
    now: float = 0.0

    async def notify(self, event: Event) -> None:
        self.notified.append(event)

    async def set_online(self, *online: str, at: float) -> None:
        self.now = at
        self.store.set_membership(cluster(*online))
        for _ in range(10):  # let the service's tasks see the change
            await asyncio.sleep(0)
        if is_reporter(self.store.membership, "n2"):
            await self.services.get(Conditions).check("node-lost")


@pytest.fixture
async def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Daemon]:
    daemon = Daemon()
    create = Conditions.__init__
    monkeypatch.setattr(
        Conditions,
        "__init__",
        lambda self, store, _: create(self, store, daemon.notify, clock=lambda: daemon.now),
    )
    built = daemon_in(tmp_path, daemon.store)
    async with built.parts["notifications"], built.parts["alerts"]:
        daemon.services.add(Conditions, built.services.get(Conditions))
        yield daemon


async def test_each_reboot_of_the_lowest_node_gets_the_full_waiting_time(daemon: Daemon) -> None:
    await daemon.set_online("n2", "n3", at=0)
    await daemon.set_online("n1", "n2", "n3", at=60)
    await daemon.set_online("n2", "n3", at=1000)
    assert not daemon.notified
    await daemon.set_online("n2", "n3", at=1000 + LOST_AFTER_S)
    assert [event.fields for event in daemon.notified] == [{"hostname": "n1"}]


async def test_nodes_that_are_lost_together_each_get_an_event(daemon: Daemon) -> None:
    await daemon.set_online("n2", at=0)
    await daemon.set_online("n2", at=LOST_AFTER_S)
    assert [(event.fields["hostname"], event.data["node"]) for event in daemon.notified] == [
        ("n1", "n1"),
        ("n3", "n3"),
    ]


async def test_full_storages_get_one_event_for_each_node(
    daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    records = {
        "n1": [storage("a", 95), storage("b", 95), storage("nas", 95, shared=True)],
        "n3": [storage("a", 95)],
    }
    monkeypatch.setattr(service, "read_records", lambda store: records)
    await daemon.services.get(Conditions).check("storage-full")
    assert daemon.notified == [storage_full(keys, records) for keys in (["a n1", "b n1"], ["a n3"], ["nas"])]


async def test_a_condition_that_is_added_during_a_check_is_checked_at_once() -> None:
    events: asyncio.Queue[Event] = asyncio.Queue()
    conditions = Conditions(MemoryStore("n1", cluster("n1", "n2", "n3")), events.put)
    checking, added = asyncio.Event(), asyncio.Event()

    async def find_slowly(reported: Collection[str], now: float) -> Collection[str]:
        checking.set()
        await added.wait()
        return ()

    async def find_one(reported: Collection[str], now: float) -> Collection[str]:
        return ("a",)

    conditions.add("early", find_slowly, lambda new: Event("early", "info", {}))
    async with asyncio.timeout(10), asyncio.TaskGroup() as group:
        running = group.create_task(conditions.run())
        await checking.wait()
        conditions.add("late", find_one, lambda new: Event("late", "info", {}))
        added.set()
        assert await events.get() == Event("late", "info", {})
        running.cancel()
