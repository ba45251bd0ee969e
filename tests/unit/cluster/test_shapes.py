"""Tests which nodes may write after each possible failure, in three layouts of a small cluster.

As on a real node, two rules decide each case. The first is votequorum's count of votes
(``quorum_per_partition``). The second is the store's own rule, which also considers the members of the
previous view. Both must give the result in ``ROWS``.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence, Set

import pytest

from kvorum.cluster.quorum import Device, Shape, Voter
from kvorum.cluster.quorum.shape import _device_would_vote, has_quorum
from kvorum.store.protocol.messages import Ballot, State
from kvorum.store.protocol.messages import View as StoreView
from kvorum.store.protocol.views import judge

THREE = Shape(tuple(Voter(f"n{i}", 1, True) for i in (1, 2, 3)))
TWO_AND_DEVICE = Shape(tuple(Voter(f"n{i}", 1, True) for i in (1, 2)), Device(1, True))
TWO_TO_ONE = Shape((Voter("n1", 2, True), Voter("n2", 1, True)))

ROWS = [
    # layout, remaining partitions, those that reach the QDevice, whether each may write
    ("3 nodes, none lost", THREE, ("n1 n2 n3",), (), (True,)),
    ("3 nodes, n1 lost", THREE, ("n2 n3",), (), (True,)),
    ("3 nodes, n2 lost", THREE, ("n1 n3",), (), (True,)),
    ("3 nodes, n3 lost", THREE, ("n1 n2",), (), (True,)),
    ("3 nodes, two lost", THREE, ("n1",), (), (False,)),
    ("3 nodes, the link to n1 cut", THREE, ("n1", "n2 n3"), (), (False, True)),
    ("3 nodes, all links cut", THREE, ("n1", "n2", "n3"), (), (False, False, False)),
    ("2 with QDevice, none lost", TWO_AND_DEVICE, ("n1 n2",), (0,), (True,)),
    ("2 with QDevice, n1 lost", TWO_AND_DEVICE, ("n2",), (0,), (True,)),
    ("2 with QDevice, n2 lost", TWO_AND_DEVICE, ("n1",), (0,), (True,)),
    ("2 with QDevice, the QDevice lost", TWO_AND_DEVICE, ("n1 n2",), (), (True,)),
    ("2 with QDevice, it and n1 lost", TWO_AND_DEVICE, ("n2",), (), (False,)),
    ("2 with QDevice, the link between cut", TWO_AND_DEVICE, ("n1", "n2"), (0, 1), (True, False)),
    ("2 with QDevice, cut, n2 reaches it", TWO_AND_DEVICE, ("n1", "n2"), (1,), (False, True)),
    ("2 with QDevice, cut, none reaches it", TWO_AND_DEVICE, ("n1", "n2"), (), (False, False)),
    ("2 with votes 2 and 1, none lost", TWO_TO_ONE, ("n1 n2",), (), (True,)),
    ("2 with votes 2 and 1, n1 lost", TWO_TO_ONE, ("n2",), (), (False,)),
    ("2 with votes 2 and 1, n2 lost", TWO_TO_ONE, ("n1",), (), (True,)),
    ("2 with votes 2 and 1, the link cut", TWO_TO_ONE, ("n1", "n2"), (), (True, False)),
]


def quorum_per_partition(
    shape: Shape, partitions: Sequence[Set[str]], reach_device: Collection[int]
) -> tuple[bool, ...]:
    """Returns, for each partition in ``partitions``, whether it has quorum.

    ``reach_device`` contains the indexes of the partitions that reach the QDevice. The QDevice gives its vote
    to the largest of these partitions. In a tie, the partition with the lowest node id wins.
    """
    order = {node.name: number for number, node in enumerate(shape.nodes)}
    candidates = [
        index for index in reach_device if partitions[index] and _device_would_vote(shape, partitions[index])
    ]
    winner = min(
        candidates, key=lambda i: (-len(partitions[i]), min(order[n] for n in partitions[i])), default=None
    )
    return tuple(
        has_quorum(shape, partition, device=index == winner) for index, partition in enumerate(partitions)
    )


@pytest.mark.parametrize(("name", "shape", "sides", "reach", "writers"), ROWS, ids=[row[0] for row in ROWS])
def test_only_the_expected_partitions_may_write(
    name: str, shape: Shape, sides: tuple[str, ...], reach: tuple[int, ...], writers: tuple[bool, ...]
) -> None:
    partitions = [frozenset(side.split()) for side in sides]
    quorate = quorum_per_partition(shape, partitions, reach)
    assert quorate == writers
    for nodes, is_quorate, writes in zip(partitions, quorate, writers, strict=True):
        assert (
            _store_may_write(shape, nodes, device=is_quorate and not _has_own_majority(shape, nodes))
            is writes
        ), nodes


def test_a_node_that_comes_up_alone_has_quorum_by_the_device_and_may_still_not_write() -> None:
    """n1 kept writing while n2 was off, and then died.

    n2 starts and gets the QDevice's vote. It must not write, because it lacks n1's changes.
    """
    (quorate,) = quorum_per_partition(TWO_AND_DEVICE, [{"n2"}], [0])
    assert quorate and not _store_may_write(TWO_AND_DEVICE, frozenset({"n2"}), device=True, direct=False)


def _has_own_majority(shape: Shape, nodes: frozenset[str]) -> bool:
    """Returns whether these nodes have a majority without the QDevice."""
    return 2 * sum(node.votes for node in shape.nodes if node.name in nodes) > shape.total


def _store_may_write(shape: Shape, nodes: frozenset[str], *, device: bool, direct: bool = True) -> bool:
    """Returns whether the store's rule lets these nodes write. All of them were in the newest view."""
    ids = {node.name: number for number, node in enumerate(shape.nodes, 1)}
    newest = StoreView(7, {number: name for name, number in ids.items()}, 0.0, "h")
    qdevice = shape.device.votes if shape.device and device else 0
    ballots = {
        ids[v.name]: Ballot(v.votes, shape.total, qdevice, True) for v in shape.nodes if v.name in nodes
    }
    states = {
        ids[name]: State((), name, newest, 7, 10, b"", direct, ballots[ids[name]], {}, 0.0) for name in nodes
    }
    return judge(states, ballots).writable
