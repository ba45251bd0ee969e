"""Tests on which offline nodes a guest may still be running."""

from __future__ import annotations

import pytest
from memory_store import MemoryStore

from kvorum.replication.copies import off_nodes
from kvorum.store import Member, Membership


def members(*names: str, offline: str = "") -> Membership:
    nodes = tuple(Member(name, number, "", name != offline) for number, name in enumerate(names, 1))
    return Membership("lab", nodes, True, 1)


@pytest.fixture
async def store() -> MemoryStore:
    """A cluster whose node n3 is offline."""
    return MemoryStore("n1", members("n1", "n2", "n3", offline="n3"))


async def test_a_confirmation_ends_when_the_node_is_back(store: MemoryStore) -> None:
    await store.transact(off_nodes.writes(store, "n3", whole=True, guests=()))
    assert off_nodes.may_run(store, 100) == []
    store.set_membership(members("n1", "n2", "n3"))
    await off_nodes.forget(store, store.membership.online)
    assert off_nodes.writes(store, "n3", whole=True, guests=()) == []
    store.set_membership(members("n1", "n2", "n3", offline="n3"))
    assert off_nodes.may_run(store, 100) == ["n3"]


async def test_a_removed_node_counts_as_off(store: MemoryStore) -> None:
    assert off_nodes.may_run(store, 100) == ["n3"]
    store.set_membership(members("n1", "n2"))
    assert off_nodes.may_run(store, 100) == []


@pytest.mark.parametrize(
    "data", [b"", b"{", b"[]", b"{}", b'{"whole":"yes"}', b'{"\xff":1}', b'{"guests":[101]}']
)
async def test_a_damaged_or_unrelated_record_proves_nothing(store: MemoryStore, data: bytes) -> None:
    await store.write(off_nodes.path("n3"), data)
    assert off_nodes.may_run(store, 100) == ["n3"]
