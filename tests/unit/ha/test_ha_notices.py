"""Tests that each HA event in the manager's record causes one notification."""

from __future__ import annotations

import json

from kvorum.ha import notices
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
from kvorum.store import MakeDirectory
from kvorum.store.memory import MemoryStore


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
    assert events[1].data == {"vmid": "100", "node": "n3"}
    await store.write("ha/manager_status", "{")
    await conditions.check("ha-error")
    await write_manager_record("unknown", "error")
    assert len(events) == 2, "a record that can't be read changes nothing"


async def test_each_node_gets_its_own_event() -> None:
    store, events = MemoryStore("n1"), list[Event]()

    async def notify(event: Event) -> None:
        events.append(event)

    conditions = Conditions(store, notify)
    notices.register(conditions, store)
    homes = {"vm:100": "n2", "vm:101": "n3", "vm:102": "n2"}
    status = {
        "node_status": {"n2": "fence", "n3": "fence"},
        "service_status": {sid: {"state": "error", "node": node} for sid, node in homes.items()},
    }
    await store.transact([MakeDirectory("ha")])
    await store.write("ha/manager_status", json.dumps(status))
    for name in ("fencing", "ha-error"):
        await conditions.check(name)
    assert [(event.fields["hostname"], event.data.get("vmid")) for event in events] == [
        ("n2", None),
        ("n3", None),
        ("n2", "100, 102"),
        ("n3", "101"),
    ]
