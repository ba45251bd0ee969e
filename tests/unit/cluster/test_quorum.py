"""Tests the explanation of a cluster's quorum.

It consists of texts, and of the smallest sets of nodes whose failure loses quorum or whose return restores
it.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.cluster.quorum import Device, Explanation, Rules, Shape, StoreAccess, Voter, explain
from kvorum.cluster.quorum.losses import Sets
from kvorum.cluster.quorum.shape import DEVICE, has_quorum


def nodes(*votes: int, absent: tuple[int, ...] = ()) -> tuple[Voter, ...]:
    return tuple(Voter(f"n{i}", v, i not in absent) for i, v in enumerate(votes, 1))


@st.composite
def shapes(draw: st.DrawFn) -> Shape:
    votes = draw(st.lists(st.integers(0, 3), min_size=1, max_size=6))
    device = draw(
        st.none() | st.builds(Device, st.integers(1, 5), st.booleans(), st.sampled_from(["ffsplit", "lms"]))
    )
    no_device = device is None  # votequorum refuses its options beside a QDevice
    rules = Rules(
        two_node=no_device and len(votes) == 2 and draw(st.booleans()),
        auto_tie_breaker=no_device and draw(st.booleans()),
    )
    is_online = draw(st.lists(st.booleans(), min_size=len(votes), max_size=len(votes)))
    voters = tuple(Voter(f"n{i}", v, p) for i, (v, p) in enumerate(zip(votes, is_online, strict=True), 1))
    return Shape(voters, device, rules)


def majority(shape: Shape, voters: frozenset[str]) -> bool:
    """Returns whether these voters have quorum.

    This is the tests' oracle: a naive second implementation of votequorum(5) and corosync-qdevice(8).
    """
    voting_nodes = [node for node in shape.nodes if node.name in voters]
    if not voting_nodes:
        return False
    votes = sum(node.votes for node in voting_nodes)
    total = sum(node.votes for node in shape.nodes)
    if shape.device is not None:
        total += shape.device.votes
        half = len(voting_nodes) * 2 >= len(shape.nodes)
        if DEVICE in voters and (shape.device.algorithm == "lms" or half):
            votes += shape.device.votes
    if shape.rules.two_node:
        return votes >= 1
    if shape.rules.auto_tie_breaker and total and votes * 2 == total and shape.nodes[0] in voting_nodes:
        return True
    return votes * 2 > total


def subsets(voters: frozenset[str]) -> Iterator[frozenset[str]]:
    for size in range(1, len(voters) + 1):
        yield from map(frozenset, combinations(sorted(voters), size))


def minimal(candidates: Iterator[frozenset[str]]) -> set[frozenset[str]]:
    all_sets = set(candidates)
    return {voters for voters in all_sets if not any(other < voters for other in all_sets)}


def spelled(sets: Sets) -> set[frozenset[str]]:
    """Returns every set of voters that the choices describe. "Any 1 of n1, n2" gives {n1} and {n2}."""
    expanded: set[frozenset[str]] = set()
    for choices in sets:
        ways: list[frozenset[str]] = [frozenset()]
        for choice in choices:
            picked = list(combinations(choice.names, choice.count))
            ways = [combination | frozenset(names) for combination in ways for names in picked]
        assert not expanded & set(ways), "each is named once"
        expanded |= set(ways)
    return expanded


def sides(shape: Shape) -> tuple[frozenset[str], frozenset[str]]:
    """Returns the online voters and the offline voters. The QDevice counts as a voter."""
    online = set(shape.present_nodes) | ({DEVICE} if shape.device_present else set())
    all_voters = {node.name for node in shape.nodes} | ({DEVICE} if shape.device else set())
    return frozenset(online), frozenset(all_voters - online)


@given(shapes())
def test_the_losses_are_all_smallest_sets_that_cost_quorum(shape: Shape) -> None:
    explanation = explain(shape)
    online, _ = sides(shape)
    assert explanation.quorate is majority(shape, online)
    if not explanation.quorate:
        assert explanation.losses == () and explanation.may_fail == 0 and explanation.fatal == ()
        return
    expected = minimal(gone for gone in subsets(online) if not majority(shape, online - gone))
    assert spelled(explanation.losses) == expected
    assert explanation.may_fail == min(len(voters) for voters in expected) - 1
    assert set(explanation.fatal) == {name for voters in expected if len(voters) == 1 for name in voters}


@given(shapes())
def test_the_returns_are_all_smallest_sets_that_bring_quorum_back(shape: Shape) -> None:
    explanation = explain(shape)
    online, missing = sides(shape)
    if explanation.quorate:
        assert explanation.returns == ()
        return
    expected = minimal(returning for returning in subsets(missing) if majority(shape, online | returning))
    assert spelled(explanation.returns) == expected


@given(shapes(), st.booleans(), st.booleans())
def test_every_shape_is_explained_in_whole_sentences(shape: Shape, quorate: bool, writable: bool) -> None:
    explanation = explain(
        shape, quorate=quorate, store=StoreAccess(writable, "" if writable else "n2 knows more")
    )
    assert explanation.summary == explanation.sentences[0]
    assert all(text and text == text.strip() and "  " not in text for text in explanation.sentences)
    assert explanation.writable is writable and explanation.quorate is quorate


def test_a_large_cluster_is_explained_without_counting_to_millions() -> None:
    explanation = explain(nodes(*[1] * 32))
    assert explanation.may_fail == 15
    (((choice,),)) = (explanation.losses[0],)
    assert choice.count == 16 and len(choice.names) == 32
    odd = explain(nodes(*range(1, 33)))
    assert odd.losses, "the search also ends if all votes differ"


@pytest.mark.parametrize(
    ("shape", "expected"),
    [
        (
            nodes(1),
            "Quorate: 1 vote is here, 1 is needed. This is the only node; with three nodes one may fail.",
        ),
        (nodes(1, 1), "Nothing more may fail: without n1 or n2 quorum is lost."),
        (nodes(1, 1, 1), "Quorate: 3 votes are here, 2 are needed. Any 1 more node or device may fail."),
        (nodes(1, 1, 1, 1, 1), "Any 2 more nodes or devices may fail."),
        (nodes(2, 1), "Without n1 quorum is lost; n2 may fail."),
        (nodes(1, 1, absent=(2,)), "No quorum: 1 of the 2 votes needed are here"),
        (nodes(1, 1, absent=(2,)), "Start n2 to restore quorum."),
        (nodes(1, 1, 1, absent=(2, 3)), "Start n2 or n3 to restore quorum."),
        (nodes(1, 1, 1, 1, 1, absent=(2, 3, 4, 5)), "Start any 2 of n2, n3, n4, n5 to restore quorum."),
        (nodes(2, 1, absent=(1,)), "Start n1 to restore quorum."),
        (Shape(nodes(1, 1, absent=(2,)), Device(1, False, host="10.0.0.9")),
         "Start n2, or reach the QDevice (10.0.0.9) again to restore quorum."),
        (Shape(nodes(1, 1), Device(1, True)), "Any 1 more node or device may fail."),
    ],
)  # fmt: skip
def test_the_summary_describes_the_clusters_state(shape: Shape, expected: str) -> None:
    assert expected in explain(shape).summary


def test_losses_at_once_are_named() -> None:
    explanation = explain(nodes(2, 1, 1, 1))
    assert (
        "Quorum is lost if these fail together: n1 and any 1 of n2, n3, n4, or n2, n3 and n4."
    ) in explanation.sentences


def test_two_nodes_and_a_qdevice_lose_quorum_with_any_two() -> None:
    sentences = explain(Shape(nodes(1, 1), Device(1, True))).sentences
    assert "Quorum is lost if these fail together: any 2 of n1, n2, Qdevice." in sentences


def test_no_name_follows_a_list_of_choices() -> None:
    assert "n4 and any 1 of n1, n2, n3" in " ".join(explain(nodes(1, 1, 1, 2)).sentences)


def test_corosyncs_verdict_overrides_the_computed_sum() -> None:
    explanation = explain(nodes(1, 1, 1), quorate=False)
    assert not explanation.quorate
    assert (
        "nodes are joining or leaving at this moment, or Corosync waits for all nodes" in explanation.summary
    )
    waiting = Shape(nodes(1, 1, 1, absent=(3,)), rules=Rules(wait_for_all=True))
    assert "Start n3, or continue without them: pvecm expected 2" in explain(waiting, quorate=False).summary


def test_a_disagreement_between_corosync_and_the_store_reports_both() -> None:
    waits = "waiting for n1, last seen together at 2026-11-28 10:00:00 UTC"
    explanation = explain(Shape(nodes(1, 1, absent=(1,)), Device(1, True)), store=StoreAccess(False, waits))
    assert explanation.quorate and not explanation.writable
    assert explanation.sentences[1] == f"Corosync has quorum, but nothing can be changed here: {waits}."
    agreed = explain(nodes(1, 1, 1), store=StoreAccess(True))
    assert agreed.writable and not any("Corosync has quorum, but" in text for text in agreed.sentences)


def kinds(explanation: Explanation) -> list[str]:
    return [caution.kind for caution in explanation.cautions]


@pytest.mark.parametrize(
    ("shape", "expected"),
    [
        (Shape(nodes(1)), []),
        (Shape(nodes(1, 1, 1), links=2), []),
        (Shape(nodes(1, 1)), ["two-nodes"]),
        (Shape(nodes(1, 1), ha=True), ["two-nodes", "ha-two-nodes"]),
        (Shape(nodes(2, 2)), ["same-votes"]),
        (Shape(nodes(2, 1)), ["heavy-node"]),
        (Shape(nodes(2, 1), ha=True), ["heavy-node", "ha-heavy-node"]),
        (Shape(nodes(1, 1, 1, 1)), ["even-split"]),
        (Shape(nodes(2, 1, 1)), ["heavy-node", "even-split"]),
        (Shape(nodes(1, 1, 1, 1), rules=Rules(auto_tie_breaker=True)), []),
        (Shape(nodes(1, 1), Device(1, True)), []),
        (Shape(nodes(1, 1), Device(1, True, guest_node="n1")), ["device-is-guest"]),
        (Shape(nodes(1, 1), Device(1, False)), ["device-away"]),
        (Shape(nodes(1, 1, 1), Device(1, True)), ["device-odd-nodes"]),
        (Shape(nodes(1, 1, 1), Device(2, True, "lms")), []),
        (Shape(nodes(1, 1), Device(2, True, "lms")), ["device-heavy"]),
        (Shape(nodes(1, 1, 1, 1, 1), Device(2, True, "lms")), ["device-misfit"]),
        (Shape(nodes(1, 1, 1), links=1), ["one-link"]),
        (Shape(nodes(1, 1), rules=Rules(True, True)), ["two-node-option", "wait-for-all"]),
        (Shape(nodes(1, 1, 1), rules=Rules(last_man_standing=True)), ["last-man-standing"]),
    ],
)  # fmt: skip
def test_misleading_layouts_get_a_warning(shape: Shape, expected: list[str]) -> None:
    explanation = explain(shape)
    assert kinds(explanation) == expected
    assert [caution.message for caution in explanation.cautions] == list(
        explanation.sentences[-len(expected) :] if expected else []
    )


@pytest.mark.parametrize("count", [2, 3, 4, 5])
@pytest.mark.parametrize("device_votes", [2, 3, 4, 5])
@pytest.mark.parametrize("lowered", [False, True])
def test_a_qdevice_is_called_heavy_if_all_nodes_together_have_no_quorum(
    count: int, device_votes: int, lowered: bool
) -> None:
    shape = Shape(nodes(*[1] * count), Device(device_votes, True, "lms"), expected=count if lowered else None)
    by_kind = {caution.kind: caution.message for caution in explain(shape).cautions}
    heavy = not has_quorum(shape, shape.present_nodes, device=False)
    assert ("device-heavy" in by_kind) is heavy
    if heavy:
        assert "no quorum, even if all of them are online" in by_kind["device-heavy"]
    else:
        assert ("device-misfit" in by_kind) is (device_votes != count - 1)
