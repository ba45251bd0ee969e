"""Tests that an outage in which HA has paused guests causes one notification."""

from __future__ import annotations

import time

import pytest
from memory_store import MemoryStore

from kvorum.ha.model import Mode
from kvorum.ha.status import outage_notices
from kvorum.ha.status.outage_notices import CALM_S, EVENT, GATHER_S, recently_paused
from kvorum.ha.status.reports import LRM, LrmReport, Outage, PauseReport, encode
from kvorum.notifications import Event, outages, wording
from kvorum.notifications.conditions import Conditions
from kvorum.store import Member, Membership

NODES = ("n1", "n2", "n3")
AT = 1_700_000_000


class Cluster:
    """Three nodes as n1 sees them. Node n1 has VM 101, n2 has VM 102, and so on."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.store, self.events, self.now = MemoryStore("n1"), list[Event](), 0.0
        self.reports: dict[str, PauseReport] = {}
        self.online = set(NODES)
        monkeypatch.setattr(self.store, "published", self._published)
        self.restart()

    def restart(self) -> None:
        async def notify(event: Event) -> None:
            self.events.append(event)

        self.conditions = Conditions(self.store, notify, lambda: self.now)
        outage_notices.register(self.conditions, self.store)

    def _published(self, key: str) -> dict[str, bytes]:
        shown = self.online & self.reports.keys() if key == LRM else ()
        return {node: encode(LrmReport("active", Mode.ACTIVE, 0, pause=self.reports[node])) for node in shown}

    def ends(self, node: str, seconds: int, *, at: int = AT, is_taken: bool = False) -> None:
        sids = (f"vm:10{node[1]}",)
        self.online.add(node)
        outage = Outage(at, at + seconds, () if is_taken else sids, sids if is_taken else ())
        self.reports[node] = PauseReport(outage=outage)

    async def wait(self, seconds: float) -> list[Event]:
        members = tuple(Member(node, int(node[1]), "", node in self.online) for node in NODES)
        self.store.set_membership(Membership("lab", members, True, 1))
        for step in (0.0, seconds, 0.0):
            self.now += step
            await self.conditions.check(EVENT)
        events, self.events = self.events, []
        return events


@pytest.fixture
async def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    cluster = Cluster(monkeypatch)
    for node in NODES:
        await cluster.store.write(f"nodes/{node}/qemu-server/10{node[1]}.conf", f"name: web{node[1]}\n")
    return cluster


def text(event: Event) -> str:
    notification, errors = wording.notification(event, 0, lambda name: None, {})
    assert not errors
    return f"{notification.title}\n{notification.message}"


async def test_nodes_that_return_a_minute_apart_share_one_message(cluster: Cluster) -> None:
    cluster.online = set()
    cluster.ends("n1", 300)
    cluster.ends("n2", 301, at=AT + 1)
    assert await cluster.wait(55) == []
    cluster.online.add("n3")
    cluster.reports["n3"] = PauseReport(paused=("vm:103",))
    assert await cluster.wait(CALM_S) == []
    cluster.ends("n3", 360)
    [event] = await cluster.wait(CALM_S)
    assert (event.type, event.data["seconds"], event.ends) == ("ha-outage", 360, "error")
    assert "3 guests run again" in text(event) and "VM 103 (web3) on node 'n3'" in text(event)
    assert "taken" not in text(event) and "not answering" not in text(event)


async def test_a_pause_is_told_once_whoever_restarts_or_leaves_and_the_next_one_again(
    cluster: Cluster,
) -> None:
    cluster.ends("n2", 30)
    [event] = await cluster.wait(CALM_S)
    assert "VM 102 (web2) runs again" in text(event)
    cluster.online.remove("n2")
    assert await cluster.wait(GATHER_S) == []
    cluster.restart()
    cluster.online.add("n2")
    assert await cluster.wait(GATHER_S) == []
    cluster.ends("n2", 30, at=AT + 1000)
    assert len(await cluster.wait(CALM_S)) == 1 and cluster.conditions.reported(EVENT) == (f"n2 {AT + 1000}",)


async def test_the_message_names_the_moved_guests_and_a_node_that_stays_away(cluster: Cluster) -> None:
    cluster.online = set()
    cluster.ends("n1", 100)
    cluster.ends("n2", 170, is_taken=True)
    [event] = await cluster.wait(GATHER_S)
    assert event.data["seconds"] == 100
    assert "lost their memory:\nVM 102 (web2), now on" in text(event) and "not answering: n3" in text(event)


async def test_a_node_that_has_lost_all_its_guests_adds_no_message_to_those_of_its_failure(
    cluster: Cluster,
) -> None:
    cluster.ends("n3", 100, is_taken=True)
    assert await cluster.wait(GATHER_S) == []


async def test_a_flapping_link_gives_one_message_with_all_its_pauses(cluster: Cluster) -> None:
    for flap in range(3):
        cluster.ends("n2", 10 + flap, at=AT + 20 * flap)
        assert await cluster.wait(CALM_S / 2) == []
        cluster.online.remove("n2")
        assert await cluster.wait(CALM_S) == []
    cluster.online.add("n2")
    [event] = await cluster.wait(CALM_S)
    assert [event.data[key] for key in ("time", "seconds", "pauses", "count")] == [AT, 33, 3, 1]
    assert "in 3 outages" in text(event) and await cluster.wait(GATHER_S) == []


async def test_a_guest_that_was_resumed_and_then_taken_over_has_not_kept_its_memory(cluster: Cluster) -> None:
    cluster.ends("n2", 10)
    assert await cluster.wait(CALM_S / 2) == []
    cluster.ends("n2", 30, at=AT + 20, is_taken=True)
    assert await cluster.wait(GATHER_S) == []


async def test_the_self_tests_outage_is_not_told(cluster: Cluster) -> None:
    await cluster.store.write("selftest/999990000-999990001.json", "{}")
    await cluster.store.write("nodes/n2/qemu-server/999990000.conf", "")
    cluster.reports["n2"] = PauseReport(outage=Outage(AT, AT + 45, ("vm:999990000",)))
    assert await cluster.wait(GATHER_S) == []


async def test_only_a_present_or_recent_pause_explains_other_notifications(cluster: Cluster) -> None:
    assert cluster.conditions.tells_outage() is False
    await cluster.store.write("ha/manager_status", "{}")
    cluster.ends("n2", 10, at=int(time.time() - outages.STARTUP_S - 100))
    assert recently_paused(cluster.store) == "" and cluster.conditions.tells_outage() is None
    cluster.ends("n2", 10, at=int(time.time() - 10))
    assert recently_paused(cluster.store) == "n2" and cluster.conditions.tells_outage()
    cluster.reports = {"n3": PauseReport(paused=("vm:103",))}
    assert recently_paused(cluster.store) == "n3"
