"""Tests reading each node's version and features.

They come from the record that the node publishes. For an offline node, they come from a file in the store
(its note).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import msgspec
import pytest
from driven_clock import elapse
from memory_store import MemoryStore
from msgspec.structs import replace

import kvorum
from kvorum.core.features import (
    FEATURES,
    NODE_RECORD_KEY,
    Advertised,
    NodeVersion,
    NodeVersions,
    own_advertised,
    parse_version_file,
    render_version_file,
    version_file_path,
)
from kvorum.store import Member, Membership
from kvorum.store.node_versions import need_feature, node_versions, update_version_files

NAMES = ("n1", "n2", "n3")
MEMBERS = tuple(Member(name, number, f"10.0.0.{number}", True) for number, name in enumerate(NAMES, 1))
HERE = own_advertised(kvorum.__version__)
RELEASED = {"version": "0.6.0", "cpu": 0.5}
"""Part of the record that version 0.6.0 publishes. ``cpu`` stands for the fields that the reader ignores."""


class Cluster(MemoryStore):
    """One node's store, with the records that the other nodes publish."""

    def __init__(self, node: str = "n1") -> None:
        super().__init__(node, Membership("lab", MEMBERS, quorate=True, version=1))
        self.records: dict[str, bytes] = {}

    def published(self, key: str) -> Mapping[str, bytes]:
        return self.records if key == NODE_RECORD_KEY else super().published(key)

    def publish_as(self, node: str, **fields: object) -> None:
        """Publishes a record as another node."""
        self.records[node] = msgspec.msgpack.encode(fields)

    def switch_off(self, *nodes: str) -> None:
        members = tuple(replace(member, online=member.name not in nodes) for member in MEMBERS)
        self.set_membership(Membership("lab", members, quorate=True, version=self.membership.version + 1))
        for node in nodes:
            self.records.pop(node, None)

    def advertised_by_node(self) -> dict[str, Advertised]:
        return {version.node: version.advertised for version in node_versions(self).nodes}


@pytest.fixture
async def store() -> Cluster:
    cluster = Cluster()
    await cluster.write("corosync.conf", "")
    for node in NAMES:
        await cluster.write(f"nodes/{node}/pve-ssl.pem", "")
    return cluster


def texts(store: Cluster) -> dict[str, Advertised]:
    """Returns the stored notes, by node."""
    files = {node: store.read(version_file_path(node)) for node in NAMES}
    return {node: parse_version_file(file.text) for node, file in files.items() if file}


async def test_each_node_counts_with_its_published_record(store: Cluster) -> None:
    store.publish_as("n2", version="0.8.0", features=["x"], wait=0.1)
    store.publish_as("n3", **RELEASED)
    assert store.advertised_by_node() == {
        "n1": HERE,
        "n2": Advertised("0.8.0", ("x",)),
        "n3": Advertised("0.6.0"),
    }


async def test_a_node_that_is_off_is_remembered(store: Cluster) -> None:
    store.publish_as("n2", version="0.8.0", features=["x"])
    store.publish_as("n3", **RELEASED)
    await update_version_files(store)
    assert texts(store) == {"n1": HERE, "n2": Advertised("0.8.0", ("x",)), "n3": Advertised("0.6.0")}
    store.switch_off("n2", "n3")
    assert store.advertised_by_node() == {
        "n1": HERE,
        "n2": Advertised("0.8.0", ("x",)),
        "n3": Advertised("0.6.0"),
    }
    assert [version.online for version in node_versions(store).nodes] == [True, False, False]


async def test_an_online_nodes_record_overrides_its_note(store: Cluster) -> None:
    """A node that was downgraded no longer has the features that the store has noted for it."""
    await store.write(version_file_path("n2"), render_version_file(Advertised("0.7.0", ("x",))))
    store.publish_as("n2", **RELEASED)
    assert store.advertised_by_node()["n2"] == Advertised("0.6.0")
    await update_version_files(store)
    assert texts(store)["n2"] == Advertised("0.6.0")


async def test_an_unreadable_record_is_ignored(store: Cluster) -> None:
    store.records["n2"] = b"\xc1"
    assert store.advertised_by_node()["n2"] == Advertised()


async def test_nothing_is_written_where_nothing_is_new(store: Cluster) -> None:
    await update_version_files(store)
    before = store.version
    await update_version_files(store)
    assert store.version == before


async def test_one_node_writes_for_all() -> None:
    second = Cluster("n2")
    await second.write("corosync.conf", "")
    await second.write("nodes/n2/pve-ssl.pem", "")
    second.publish_as("n1", version="0.7.0", features=[])
    await update_version_files(second)
    assert texts(second) == {}
    second.switch_off("n1")
    await update_version_files(second)
    assert texts(second) == {"n2": HERE}


async def test_a_node_that_has_left_gets_no_folder_again(store: Cluster) -> None:
    """Node n3 is removed from the cluster just before its version would be written to its folder."""
    store.publish_as("n3", **RELEASED)
    transact = store.transact

    async def slower(*args: object, **more: object) -> int:
        store.transact = transact  # type: ignore[method-assign]
        await store.write("corosync.conf", "without n3")
        return await transact(*args, **more)  # type: ignore[arg-type]

    store.transact = slower  # type: ignore[assignment, method-assign]
    await update_version_files(store)
    assert texts(store) == {}


@pytest.mark.parametrize("quorate", [True, False])
async def test_a_node_without_cluster_or_quorum_writes_nothing(quorate: bool) -> None:
    standalone = MemoryStore("n1")
    if not quorate:
        standalone.set_membership(Membership("lab", MEMBERS, quorate=False, version=2))
    async with asyncio.timeout(5):
        await update_version_files(standalone)
    assert standalone.version == 0
    assert node_versions(standalone).nodes[0].advertised == HERE


async def test_a_feature_waits_for_the_version_of_a_node_that_has_just_joined(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    store, reports = MemoryStore("n1"), [Advertised()]
    monkeypatch.setattr(
        "kvorum.store.node_versions.node_versions",
        lambda store: NodeVersions([NodeVersion("n2", True, reports[-1])]),
    )
    waiting = asyncio.create_task(need_feature(store, FEATURES[-1]))
    await elapse(1)
    assert not waiting.done()
    reports.append(HERE)
    store.publish_for("n2", NODE_RECORD_KEY, b"")
    await elapse(0)
    waiting.result()
