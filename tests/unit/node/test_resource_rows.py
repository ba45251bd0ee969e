"""Tests that the cached rows of /cluster/resources are never older than their inputs."""

from __future__ import annotations

import json
import random

import msgspec
import pytest
from memory_store import MemoryStore
from msgspec.structs import replace

from kvorum.guests.model.status.statistics import KEY as GUESTS
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.ha.status.reports import CRM
from kvorum.node import record
from kvorum.node.record import NodeRecord
from kvorum.node.resource_rows import ResourceRows
from kvorum.storage.statistics import KEY as STORAGES
from kvorum.storage.statistics import StorageRecord
from kvorum.store import Delete, MakeDirectory, Member, Membership, Rename, Write

NODES = ("n1", "n2", "n3")
MEMBERS = tuple(Member(name, number, f"198.18.10.{number}", True) for number, name in enumerate(NODES, 1))
WEB = GuestRecord(vmid=100, name="web", status="running", cpus=2, cpu=0.5, tags="a;b")


@pytest.fixture
def store() -> MemoryStore:
    return MemoryStore("n1", Membership("lab", MEMBERS, quorate=True, version=1))


async def publish(store: MemoryStore, node: str, key: str, value: object) -> None:
    own_node, store._node = store._node, node
    await store.publish(key, msgspec.msgpack.encode(value), 600)
    store._node = own_node


def guest(rows: ResourceRows, vmid: int = 100) -> dict[str, object]:
    row: dict[str, object] = json.loads(rows.guests()[vmid])
    return row


async def test_a_guest_of_a_silent_node_stays_in_the_list(store: MemoryStore) -> None:
    await store.write("nodes/n2/qemu-server/100.conf", "")
    assert guest(ResourceRows(store)) == {
        "id": "qemu/100", "type": "qemu", "vmid": 100, "node": "n2", "status": "unknown"
    }  # fmt: skip


@pytest.mark.parametrize(
    ("text", "name"),
    [("cores: 1\nname: web\n\n[old]\nname: former\n", "web"), ("#name: a\n[old]\nname: former\n", None)],
)
async def test_a_guest_of_a_silent_node_keeps_its_name(store: MemoryStore, text: str, name: object) -> None:
    await store.write("nodes/n2/qemu-server/100.conf", text)
    assert guest(ResourceRows(store)).get("name") == name


@pytest.mark.parametrize(
    ("text", "tags"),
    [("tags: a;b\nname: web\n[old]\ntags: c\n", "a;b"), ("tags:\nname: web\n[old]\ntags: c\n", None)],
)
async def test_a_guest_of_a_silent_node_keeps_its_tags(store: MemoryStore, text: str, tags: object) -> None:
    await store.write("nodes/n2/qemu-server/100.conf", text)
    assert guest(ResourceRows(store)).get("tags") == tags


async def test_a_moved_guest_is_shown_on_the_node_of_its_file_and_keeps_its_name(store: MemoryStore) -> None:
    rows = ResourceRows(store)
    await store.write("nodes/n1/qemu-server/100.conf", "")
    await publish(store, "n1", GUESTS, [WEB])
    row = guest(rows)
    assert (row["node"], row["status"], row["maxcpu"], row["template"]) == ("n1", "running", 2, 0)
    assert row["tags"] == "a;b" and "lock" not in row and "pool" not in row
    await store.transact([MakeDirectory("nodes/n2/qemu-server")])
    await store.transact([Rename("nodes/n1/qemu-server/100.conf", "nodes/n2/qemu-server/100.conf")])
    row = guest(rows)
    assert (row["node"], row["status"], row["name"]) == ("n2", "unknown", "web")
    await publish(store, "n2", GUESTS, [replace(WEB, name="web2")])
    assert guest(rows)["name"] == "web2"
    await store.transact([Delete("nodes/n2/qemu-server/100.conf")])
    assert rows.guests() == {}


async def test_a_guests_ha_state_is_shown(store: MemoryStore) -> None:
    rows = ResourceRows(store)
    await store.write("nodes/n1/qemu-server/100.conf", "")
    assert "hastate" not in guest(rows)
    await store.write("ha/resources.cfg", "vm: 100\n")
    assert guest(rows)["hastate"] == "queued"
    record = {"service_status": {"vm:100": {"state": "started", "node": "n1", "running": 1}}}
    await store.write("ha/manager_status", json.dumps(record))
    assert guest(rows)["hastate"] == "started"


async def test_a_nodes_maintenance_is_shown_while_ha_runs(store: MemoryStore) -> None:
    rows = ResourceRows(store)

    def marked() -> list[str]:
        return [name for name, row in rows.nodes().items() if json.loads(row).get("kvorum-maintenance")]

    await store.write("ha/resources.cfg", "")
    await store.write("ha/manager_status", json.dumps({"node_request": {"n3": {"maintenance": 1}}}))
    assert marked() == [], "without HA's daemons, nobody could end it"
    await publish(store, "n1", CRM, {})
    assert marked() == ["n3"] and b"maintenance" not in rows.bare_nodes()["n3"]
    await store.write("ha/manager_status", "{}")
    assert marked() == []


async def test_a_changed_record_a_pool_and_garbage_show_at_the_next_read(store: MemoryStore) -> None:
    rows = ResourceRows(store)
    await store.write("nodes/n1/qemu-server/100.conf", "")
    await publish(store, "n1", GUESTS, [WEB])
    assert guest(rows)["cpu"] == 0.5
    await publish(store, "n1", GUESTS, [replace(WEB, cpu=0.25)])
    assert guest(rows)["cpu"] == 0.25
    await store.write("user.cfg", "pool:dev::100::\n")
    assert guest(rows)["pool"] == "dev"
    await store.write("user.cfg", "pool:dev::::\n")
    assert "pool" not in guest(rows)
    await publish(store, "n1", GUESTS, "nonsense")
    assert guest(rows)["status"] == "unknown"


async def test_a_nodes_published_record_expires(store: MemoryStore) -> None:
    rows = ResourceRows(store)
    await store.write("nodes/n1/qemu-server/100.conf", "")
    await store.publish(GUESTS, msgspec.msgpack.encode([WEB]), 600)
    assert guest(rows)["status"] == "running"
    await store.publish(GUESTS, msgspec.msgpack.encode([WEB]), -1)
    assert guest(rows)["status"] == "unknown"
    assert rows._guest_row_caches == {}, "and nothing is kept of it"


async def test_after_any_changes_the_cached_rows_equal_freshly_built_ones(store: MemoryStore) -> None:
    seed = random.randrange(1 << 30)
    print(f"seed {seed}")
    rng = random.Random(seed)
    cached = ResourceRows(store)

    def path(node: str, vmid: int) -> str:
        return f"nodes/{node}/qemu-server/{vmid}.conf"

    await store.transact([MakeDirectory(f"nodes/{node}/qemu-server") for node in NODES])
    for _ in range(400):
        node, vmid = rng.choice(NODES), rng.randrange(100, 112)
        location = store.guests().get(str(vmid))
        match rng.randrange(8):
            case 0:
                await store.transact([Delete(location) if location else Write(path(node, vmid), b"")])
            case 1 if location:
                await store.transact([Rename(location, path(node, vmid))])
            case 2 | 3:
                vmids = rng.sample(range(100, 112), 6)
                records = [replace(WEB, vmid=item, cpu=rng.random()) for item in vmids]
                await publish(store, node, GUESTS, records)
            case 4:
                await publish(store, node, record.KEY, NodeRecord(rng.random(), 1, 2, 3, 4, 5, 6, "1"))
            case 5:
                storage_record = StorageRecord(
                    storage="local", plugintype="dir", available=rng.random() < 0.5
                )
                await publish(store, node, STORAGES, [storage_record])
            case 6:
                await store.write("user.cfg", f"pool:p{rng.randrange(3)}::{vmid}::\n")
                await store.write("storage.cfg", f"dir: s{rng.randrange(3)}\n\tpath /srv\n")
            case _:
                members = tuple(replace(item, online=rng.random() < 0.8) for item in MEMBERS)
                store.set_membership(replace(store.membership, members=members))
        assert list(cached.all()) == list(ResourceRows(store).all())
        assert list(cached.guests()) == sorted(map(int, store.guests()))
