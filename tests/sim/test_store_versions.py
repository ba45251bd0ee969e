"""Tests that all nodes keep writing during a rolling upgrade and downgrade of the store.

The tests invent the next wire version, which is incompatible with version 3 in both directions. A package is
identified by the wire versions that it supports.
"""

from __future__ import annotations

import itertools

import pytest
from store_nodes import Node
from store_world import World

from kvorum.store.protocol import messages
from kvorum.store.protocol.events import Outcome
from kvorum.store.protocol.wire import FORMATS, Format, Wire

OLD, NEW, NEWER, NEWEST = (3, 3), (3, 4), (4, 5), (5, 6)
Package = tuple[int, int]


def invented_format(version: int) -> Format:
    """Returns an invented version of the wire format."""
    head = b"version %d" % version

    def decode(data: bytes) -> messages.Message:
        assert data.startswith(head), "a message was decoded with the wrong version"
        return messages.decode(data.removeprefix(head)[::-1])

    return Format(lambda message: head + messages.encode(message)[::-1], decode)


ALL_FORMATS = {3: FORMATS[3], 4: invented_format(4), 5: invented_format(5), 6: invented_format(6)}


class Upgrades(World):
    """A world whose nodes run different packages."""

    def __init__(self, seed: int, package: Package = OLD, **shape: object) -> None:
        super().__init__(seed, **shape)
        self.packages = dict.fromkeys(self.nodes, package)

    def wire_of(self, node: Node) -> Wire:
        oldest, newest = self.packages[node.id]
        name = f"{newest}.0"
        return Wire(name, {version: ALL_FORMATS[version] for version in range(oldest, newest + 1)})

    def install(self, node: Node, package: Package) -> None:
        """Restarts the node's store with another package."""
        if node.replica is not None:
            self.faults.crash(node, power=False)
        self.packages[node.id] = package
        self.drivers.start(node)

    @property
    def versions_in_use(self) -> set[int]:
        """Returns the wire versions that the members use now."""
        return {node.replica._state.wire.version for node in self.alive()}

    def check_all_write(self) -> None:
        self.run_without_faults(2)
        self.checks.check_writes_succeed(list(self.nodes.values()))
        self.run_without_faults(1)
        assert len({node.replica.root for node in self.nodes.values()}) == 1


def three_nodes(seed: int, package: Package = OLD) -> Upgrades:
    world = Upgrades(seed, package, size=3, qdevice=False)
    world.begin()
    return world


@pytest.mark.parametrize("order", list(itertools.permutations((1, 2, 3))))
def test_all_nodes_write_after_each_step_of_an_upgrade_and_of_its_way_back(order: tuple[int, ...]) -> None:
    world = three_nodes(sum(order))
    for package, meanwhile, at_end in ((NEW, 3, 4), (NEWER, 4, 5), (NEW, 4, 4), (OLD, 3, 3)):
        for number in order:
            world.install(world.nodes[number], package)
            world.check_all_write()
            assert world.versions_in_use == {at_end if number == order[-1] else meanwhile}
    world.checks.check_history(world.nodes[1].replica.tree)


def test_the_others_keep_writing_while_a_node_is_upgraded() -> None:
    world = three_nodes(1)
    for number in world.nodes:
        world.faults.crash(world.nodes[number], power=True)
        world.run_without_faults(2)
        world.checks.check_writes_succeed([node for node in world.nodes.values() if node.id != number])
        world.install(world.nodes[number], NEW)
        world.corosync.set_sides([frozenset(world.nodes)])
        world.check_all_write()
    assert world.versions_in_use == {4}


@pytest.mark.parametrize("seed", range(40))
def test_nothing_is_lost_while_packages_change_at_any_moment(seed: int) -> None:
    """Upgrade or downgrade a random node every 40 steps of a walk with faults.

    Each walk uses two consecutive packages, which have a wire version in common.
    """
    world = Upgrades(seed, NEW)
    for node in world.nodes.values():
        world.drivers.start(node)
    steps = world.random.choice(((OLD, NEW), (NEW, NEWER)))
    for _ in range(12):
        for _ in range(40):
            world.step()
        world.install(world.random.choice(list(world.nodes.values())), world.random.choice(steps))
    if world.random.random() < 0.5:
        world.checks.check_stable_partition()
    world.checks.heal_and_check()
    assert world.versions_in_use == {min(newest for _, newest in world.packages.values())}


@pytest.mark.parametrize("behind", [(1,), (3,), (1, 2)])
def test_packages_without_a_common_version_say_which_node_needs_which(behind: tuple[int, ...]) -> None:
    world = three_nodes(1)
    for number in set(world.nodes) - set(behind):
        world.install(world.nodes[number], NEWEST)
    world.run_without_faults(5)
    ahead = [world.nodes[number].replica for number in sorted(set(world.nodes) - set(behind))]
    names = ", ".join(f"n{number} (now 3.0)" for number in behind)
    for replica in ahead:
        assert not replica.status.writable
        assert f"upgrade the package 'kvorum' on {names} to the version of n" in replica.status.reason
        assert replica.status.reason.endswith(", 6.0")
    refused = [world.clients.request(node, "own") for node in world.nodes.values()]
    world.run_without_faults(12)
    assert {world.clients.requests[number].outcome for number in refused} == {Outcome.NO_QUORUM}
    for number in behind:
        world.install(world.nodes[number], NEWER)
    world.check_all_write()
    assert world.versions_in_use == {5}, "the others need no restart"
    world.checks.check_history(world.nodes[1].replica.tree)
