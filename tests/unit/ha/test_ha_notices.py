"""Tests that each HA event in the manager's record causes one notification."""

from __future__ import annotations

import asyncio
import itertools
import json
from functools import partial
from unittest.mock import AsyncMock

import msgspec
import pytest
from memory_store import MemoryStore

from kvorum.guests.model.status import checks
from kvorum.ha.status import notices
from kvorum.notifications import Event, wording
from kvorum.notifications.conditions import Conditions
from kvorum.replication.records import primary
from kvorum.replication.records.record import Failover, Record
from kvorum.store import MakeDirectory, Member, Membership


async def test_fenced_nodes_and_failed_guests_are_reported_once() -> None:
    store, events = MemoryStore("n1"), list[Event]()

    async def notify(event: Event) -> None:
        events.append(event)

    async def write_manager_record(node: str, guest: str) -> None:
        status = {"node_status": {"n1": "online", "n3": node},
                  "service_status": {"vm:100": {"state": guest, "node": "n3"}}}  # fmt: skip
        await store.write("ha/manager_status", json.dumps(status))
        for name in ("fencing", "ha-error"):
            await conditions.check(name)

    conditions = Conditions(store, notify)
    notices.register(conditions, store)
    await store.transact([MakeDirectory("ha")])
    await write_manager_record("online", "started")
    assert not events
    await write_manager_record("fence", "fence")
    await write_manager_record("fence", "recovery")
    assert [(event.type, event.fields["hostname"]) for event in events] == [("fencing", "n3")]
    await write_manager_record("unknown", "error")
    assert events[1].type == "ha-error"
    assert events[1].data == {
        "vmid": "100", "guest": "VM 100", "node": "n3", "start": False,
        "guests": [{"guest": "VM 100", "node": "n3", "source": "", "reason": ""}],
    }  # fmt: skip
    await store.write("ha/manager_status", "{")
    await conditions.check("ha-error")
    await write_manager_record("unknown", "error")
    assert len(events) == 2, "a record that can't be read changes nothing"


@pytest.mark.parametrize(
    ("looks", "is_lost"),
    [("fence online " * 9, False), ("fence " * 9, True), ("fence unknown", True), ("fence taken", True)],
    ids=["flaps", "waits", "fenced", "back after a takeover"],
)
async def test_a_node_is_not_lost_if_it_returns_before_its_fencing_has_any_effect(
    looks: str, is_lost: bool
) -> None:
    store, notify = MemoryStore("n1"), AsyncMock()
    conditions = Conditions(store, notify, partial(next, itertools.count(0, notices.FLAP_S / 4)))
    notices.register(conditions, store)
    for look in looks.split():
        is_online = look in ("online", "taken")
        store.set_membership(
            Membership("lab", (Member("n1", 1, "", True), Member("n3", 3, "", is_online)), True, 1)
        )
        guest = {"state": "stopped", "node": "n1", "recovered_from": "n3" * (look == "taken")}
        status = {"node_status": {"n3": "online" if is_online else look}, "service_status": {"vm:100": guest}}
        await store.write("ha/manager_status", json.dumps(status))
        await conditions.check("fencing")
    assert notify.await_count == is_lost


async def test_each_node_gets_its_own_event() -> None:
    store, events = MemoryStore("n1"), list[Event]()

    async def notify(event: Event) -> None:
        events.append(event)

    conditions = Conditions(store, notify, partial(next, itertools.count(0, notices.FLAP_S)))
    notices.register(conditions, store)
    homes = {"vm:100": "n2", "vm:101": "n3", "vm:102": "n2", "ct:103": "n4"}
    status = {
        "node_status": {"n2": "fence", "n3": "fence"},
        "service_status": {sid: {"state": "error", "node": node} for sid, node in homes.items()},
    }
    await store.transact([MakeDirectory("ha")])
    await store.write("ha/manager_status", json.dumps(status))
    for name in ("fencing", "fencing", "ha-error"):
        await conditions.check(name)
    [container] = [event for event in events if event.fields["hostname"] == "n4"]
    events.remove(container)
    assert wording.notification(container, 0, lambda name: None, {})[0].title.startswith("CT 103 can't")
    assert [(event.fields["hostname"], event.data.get("vmid")) for event in events] == [
        ("n2", None),
        ("n3", None),
        ("n2", "100, 102"),
        ("n3", "101"),
    ]


class Recovery:
    """A cluster in which HA has taken guests from n2 to n1."""

    def __init__(self) -> None:
        self.store, self.now, self.texts = MemoryStore("n1"), 1000.0, list[str]()
        self.restart()

    def restart(self) -> None:
        self.conditions = Conditions(self.store, self.notify, clock=lambda: self.now)
        notices.register(self.conditions, self.store)

    async def notify(self, event: Event) -> None:
        assert (event.severity, event.fields) == ("warning", {"hostname": "n2"})
        notification, _ = wording.notification(event, 0, lambda name: None, {})
        self.texts.append(f"{notification.title}\n{notification.message}")

    async def sees(self, *running: int, source: str = "n2", state: str = "started") -> None:
        """The guests get the ids from 100 on."""
        guests = {
            f"vm:{vmid}": {"state": state, "node": "n1", "running": runs, "recovered_from": source}
            for vmid, runs in enumerate(running, 100)
        }
        if self.store.read("ha/manager_status") is None:
            await self.store.transact([MakeDirectory("ha")])
        await self.store.write("ha/manager_status", json.dumps({"service_status": guests}))
        await self.conditions.check("ha-recovered")


async def test_the_recovered_guests_of_a_node_are_reported_once_and_together() -> None:
    cluster = Recovery()
    await cluster.store.write("nodes/n1/qemu-server/100.conf", "name: web\n")
    await cluster.sees(0, 0)
    record = Failover(vmid=100, job="100-0", source="n2", target="n1", at=1.0, lost_s=88.2)
    await cluster.store.write(primary.path(100), msgspec.json.encode(Record("n2", failovers=(record,))))
    await cluster.sees(1, 0)
    assert not cluster.texts
    await cluster.sees(1, 1)
    cluster.restart()
    await cluster.sees(0, 1)
    await cluster.sees(1, 1)
    [text] = cluster.texts
    assert text.splitlines() == [
        "2 guests of node 'n2' run again",
        "VM 100 (web) runs on node 'n1', from its replica. It has lost at most the last 1m 28s of writes.",
        "VM 101 runs on node 'n1', with its own disks.",
    ]
    await cluster.sees(1, 1, source="")
    await cluster.sees(1)
    assert cluster.texts[1].startswith("VM 100 (web) runs again\n"), "a second failure is reported too"


async def test_the_message_about_a_recovery_waits_a_while_for_the_services() -> None:
    cluster, starting = Recovery(), checks.Status(5432, "starting")
    checks.publish(cluster.store, {100: starting, 101: starting})
    await cluster.sees(1, 1, 1)
    checks.publish(cluster.store, {100: checks.Status(5432, "passing", 1_700_000_000), 101: starting})
    cluster.now += notices.ANSWER_S - 1
    await cluster.sees(1, 1, 1)
    assert not cluster.texts
    cluster.now += 1
    await cluster.sees(1, 1, 1)
    answered, silent, unchecked = cluster.texts[0].splitlines()[1:]
    assert "own disks. Its service answered again at 2023-11-1" in answered
    assert silent.endswith("own disks. Its service has not answered yet.")
    assert unchecked.endswith("own disks.")


async def test_a_recovery_is_reported_if_the_node_is_back_before_the_guest_runs() -> None:
    cluster = Recovery()
    await cluster.sees(0)
    for _ in range(3):
        await cluster.sees(1, source="")
    assert len(cluster.texts) == 1


@pytest.mark.parametrize("told", [[], [101]], ids=["alone", "beside the returned node"])
async def test_a_recovery_is_reported_if_the_failed_node_returns_as_the_one_that_reports(
    told: list[int],
) -> None:
    store, events = MemoryStore("n2"), asyncio.Queue[Event]()

    async def show(*running: int, is_back: bool) -> None:
        members = Member("n1", 1, "", is_back), Member("n2", 2, "", True)
        store.set_membership(Membership("lab", members, True, 1))
        guest = {"state": "started", "node": "n2", "recovered_from": "" if is_back else "n1"}
        guests = {f"vm:{vmid}": guest | {"running": runs} for vmid, runs in enumerate(running, 100)}
        await store.write("ha/manager_status", json.dumps({"service_status": guests}))

    conditions = Conditions(store, events.put)
    notices.register(conditions, store)
    await show(1, 0, is_back=False)
    await conditions.check("ha-recovered")
    await show(1, 0, is_back=True)
    await store.write("notification-state.json", json.dumps({"ha-recovered": [f"n1 vm:{n}" for n in told]}))
    running = asyncio.create_task(conditions.run())
    try:
        await show(1, 1, is_back=True)
        event = await asyncio.wait_for(events.get(), 10)
    finally:
        running.cancel()
    assert [each["vmid"] for each in event.data["guests"]] == sorted({100, 101} - set(told))


async def test_a_slow_guest_delays_the_others_message_only_briefly() -> None:
    cluster = Recovery()
    await cluster.sees(1, 0)
    cluster.now += notices.GATHER_S
    await cluster.sees(1, 0)
    await cluster.sees(1, 1)
    assert [text.splitlines()[0] for text in cluster.texts] == ["VM 100 runs again", "VM 101 runs again"]


async def test_a_guest_that_stays_off_is_not_reported_at_its_later_start() -> None:
    cluster = Recovery()
    await cluster.sees(0)
    await cluster.sees(0, state="stopped")
    await cluster.sees(1, source="")
    assert not cluster.texts


async def test_twenty_guests_that_start_or_fail_one_by_one_are_one_message_each_way() -> None:
    store, events, now = MemoryStore("n1"), list[Event](), 0.0

    async def notify(event: Event) -> None:
        events.append(event)

    conditions = Conditions(store, notify, clock=lambda: now)
    notices.register(conditions, store)
    guests = {f"vm:{100 + n}": {"state": "started", "node": "n1", "recovered_from": "n2"} for n in range(20)}
    for number, guest in enumerate(guests.values()):
        guest |= {"state": "error"} if number % 2 else {"running": "1"}
        now += notices.GATHER_S / 3
        await store.write("ha/manager_status", json.dumps({"service_status": guests}))
        for name in ("ha-recovered", "ha-error"):
            await conditions.check(name)
    assert [event.type for event in events] == ["ha-recovered", "ha-error"]
    assert events[0].data["count"] == 10 and str(events[1].data["guest"]).count("VM") == 10
