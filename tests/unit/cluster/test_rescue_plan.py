"""Tests the plan of ``pvecm adopt`` for each shape of cluster."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest
from memory_store import MemoryStore

from kvorum.cluster import borrowed_votes
from kvorum.cluster.borrowed_votes import Action, decide, lacking, stranded
from kvorum.cluster.qdevice import status
from kvorum.cluster.quorum import Device, Rules, Shape, Voter
from kvorum.cluster.votes.rescue_plan import plan_rescue
from kvorum.core.errors import Conflict
from kvorum.store import Member, Membership


def last_node(*votes: int, device: Device | None = None, two_node: bool = False) -> tuple[Membership, Shape]:
    """Returns a cluster in which only the last node is online."""
    members = tuple(Member(f"n{n}", n, "", n == len(votes), count) for n, count in enumerate(votes, 1))
    voters = tuple(Voter(member.name, member.votes, member.online) for member in members)
    return Membership("home", members, False, 1, current_at=1000.0), Shape(voters, device, Rules(two_node))


@pytest.mark.parametrize(
    ("cluster", "borrowed", "others_have_quorum", "ha_works"),
    [
        (last_node(2, 1), 1, True, False),
        (last_node(1, 1), 1, False, False),
        (last_node(1, 1, two_node=True), 1, False, False),
        (last_node(1, 0), 1, True, False),
        (last_node(1, 1, 1), 1, True, False),
        (last_node(1, 1, device=Device(1, False)), 1, True, True),
        (last_node(1, 1, 1, 1, device=Device(1, False)), 2, True, False),
    ],
    ids=["2+1", "1+1", "two_node", "1+0", "three", "QDevice", "four with a QDevice"],
)
async def test_the_last_node_can_go_on_in_every_shape(
    cluster: tuple[Membership, Shape],
    borrowed: int,
    others_have_quorum: bool,
    ha_works: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    membership, shape = cluster
    (node,) = membership.online
    monkeypatch.setattr(
        borrowed_votes, "present_shape", AsyncMock(return_value=(shape, shape.rules.two_node))
    )
    monkeypatch.setattr(status, "is_connected", AsyncMock(return_value=False))
    assert await stranded(MemoryStore(node, membership)) == shape
    assert lacking(shape) == borrowed and decide(shape, {node}) is Action.BORROW
    plan = plan_rescue(membership, shape, is_stranded=True)
    assert (plan.borrows, plan.others_have_quorum, plan.ha_works) == (True, others_have_quorum, ha_works)
    assert any("without a network" in caution for caution in plan.cautions()) is others_have_quorum
    assert plan.age(1000.0 + 14 * 3600).startswith("Its settings are up to 14 h old, from 19")


def test_a_node_whose_store_alone_is_silent_counts_as_running() -> None:
    membership, shape = last_node(1, 1, 1, 1, 1)
    shape = shape._replace(nodes=(Voter("n1", 1, True), *shape.nodes[1:]))
    with pytest.raises(Conflict, match="Corosync reaches n1"):
        plan_rescue(membership, shape, is_stranded=True)
