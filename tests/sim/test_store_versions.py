"""Tests that all nodes keep writing during a rolling upgrade and downgrade of the store.

The tests invent the next wire version, which is incompatible with version 3 in both directions. A package is
identified by the wire versions that it supports.
"""

from __future__ import annotations

import itertools

import pytest
from store_nodes import Node
from store_world import World

from kvorum.store.protocol import Outcome, Wire, messages
from kvorum.store.protocol.wire import FORMATS, Format

OLD, NEW, NEWER, NEWEST = (3, 3), (3, 4), (4, 5), (5, 6)
Package = tuple[int, int]


def turned(version: int) -> Format:
    """Returns an invented version of the wire format."""
    head = b"version %d" % version

    def decode(data: bytes) -> messages.Message:
        assert data.startswith(head), "a message of another version was read as one of this"
        return messages.decode(data.removeprefix(head)[::-1])

    return Format(lambda message: head + messages.encode(message)[::-1], decode)


ALL = {3: FORMATS[3], 4: turned(4), 5: turned(5), 6: turned(6)}


class Upgrades(World):
    """A world whose nodes run different packages."""

    def __init__(self, seed: int, package: Package = OLD, **shape: object) -> None:
        super().__init__(seed, **shape)
        self.packages = dict.fromkeys(self.nodes, package)

    def wire_of(self, node: Node) -> Wire:
        oldest, newest = package = self.packages[node.id]
        name = "" if package == OLD else f"0.{newest}.0"  # the first package does not report its version
        return Wire(name, {version: ALL[version] for version in range(oldest, newest + 1)})

    def install(self, node: Node, package: Package) -> None:
        """Restarts the node's store with another package."""
        if node.replica is not None:
            self.faults.crash(node, power=False)
        self.packages[node.id] = package
        self.drivers.start(node)

    @property
    def spoken(self) -> set[int]:
        """Returns the wire versions that the members use now."""
        return {node.replica._state.wire.version for node in self.alive()}

    def check_all_write(self) -> None:
        self.calm(2)
        self.checks.check_writes_succeed(list(self.nodes.values()))
        self.calm(1)
        assert len({node.replica.root for node in self.nodes.values()}) == 1


def three(seed: int, package: Package = OLD) -> Upgrades:
    it = Upgrades(seed, package, size=3, qdevice=False)
    it.begin()
    return it


@pytest.mark.parametrize("order", list(itertools.permutations((1, 2, 3))))
def test_all_nodes_write_after_each_step_of_an_upgrade_and_of_its_way_back(order: tuple[int, ...]) -> None:
    it = three(sum(order))
    for package, along, at_end in ((NEW, 3, 4), (NEWER, 4, 5), (NEW, 4, 4), (OLD, 3, 3)):
        for number in order:
            it.install(it.nodes[number], package)
            it.check_all_write()
            assert it.spoken == {at_end if number == order[-1] else along}
    it.checks.check_history(it.nodes[1].replica.tree)


def test_the_others_keep_writing_while_a_node_is_upgraded() -> None:
    it = three(1)
    for number in it.nodes:
        it.faults.crash(it.nodes[number], power=True)
        it.calm(2)
        it.checks.check_writes_succeed([node for node in it.nodes.values() if node.id != number])
        it.install(it.nodes[number], NEW)
        it.corosync.reform([frozenset(it.nodes)])
        it.check_all_write()
    assert it.spoken == {4}


@pytest.mark.parametrize("seed", range(40))
def test_nothing_is_lost_while_packages_change_at_any_moment(seed: int) -> None:
    """Upgrade or downgrade a random node every 40 steps of a walk with faults.

    Each walk uses two consecutive packages, which have a wire version in common.
    """
    it = Upgrades(seed, NEW)
    for node in it.nodes.values():
        it.drivers.start(node)
    steps = it.random.choice(((OLD, NEW), (NEW, NEWER)))
    for _ in range(12):
        for _ in range(40):
            it.step()
        it.install(it.random.choice(list(it.nodes.values())), it.random.choice(steps))
    if it.random.random() < 0.5:
        it.checks.check_stable_partition()
    it.checks.heal_and_check()
    assert it.spoken == {min(newest for _, newest in it.packages.values())}


@pytest.mark.parametrize("behind", [(1,), (3,), (1, 2)])
def test_packages_without_a_common_version_say_which_node_needs_which(behind: tuple[int, ...]) -> None:
    it = three(1)
    for number in set(it.nodes) - set(behind):
        it.install(it.nodes[number], NEWEST)
    it.calm(5)
    ahead = [it.nodes[number].replica for number in sorted(set(it.nodes) - set(behind))]
    named = ", ".join(f"n{number} (now 0.1.0)" for number in behind)
    for replica in ahead:
        assert not replica.status.writable
        assert f"upgrade the package 'kvorum' on {named} to the version of n" in replica.status.reason
        assert replica.status.reason.endswith(", 0.6.0")
    refused = [it.clients.request(node, "own") for node in it.nodes.values()]
    it.calm(12)
    assert {it.clients.asked[number].outcome for number in refused} == {Outcome.NO_QUORUM}
    for number in behind:
        it.install(it.nodes[number], NEWER)
    it.check_all_write()
    assert it.spoken == {5}, "the others need no restart"
    it.checks.check_history(it.nodes[1].replica.tree)
