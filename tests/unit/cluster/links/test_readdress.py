"""Tests changing a node's address on link 0.

The node is removed from corosync.conf and added again with its new address. If it does not reconnect, the
change is undone.
"""

from __future__ import annotations

import asyncio
import itertools

import pytest
from relink_world import PowerCut, World, configuration

from kvorum.cluster.leave.removal import remove
from kvorum.cluster.links.pending_change import FILE, PendingLinkChange
from kvorum.cluster.links.readdress import Readdress, is_temporarily_removed, refusals
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.recovery import Recovery
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store.corosync import Configuration

OLD = configuration()
NEW_ADDRESS = "10.5.0.3"
THREE = frozenset({1, 2, 3})


def moving(now: Configuration = OLD, node: str = "n3", address: str = NEW_ADDRESS) -> Readdress:
    listed = now.node(node)
    assert listed is not None
    return Readdress.of(now, listed, address)


TWO = OLD.without_node("n2")


def holds(world: World, old: Configuration = OLD) -> None:
    """Checks that no version of corosync.conf changed a node's address or other settings in place.

    Also checks that the version numbers increase, and that only n3 was ever removed.
    """
    for before, after in itertools.pairwise([old, *world.store.versions]):
        if before.text == after.text:
            continue
        assert after.config_version > before.config_version
        for node in before.nodes:
            now = after.node(node.name)
            assert now is None or now == node
            assert now is not None or node.name == "n3"


def has_address(world: World, address: str, old: Configuration = OLD) -> bool:
    """Returns whether node n3 has this address and everything else is unchanged."""
    old_node, new_node = old.node("n3"), world.config.node("n3")
    assert old_node is not None
    rest = {name: world.config.node(name) for name in ("n1", "n2") if old.node(name)}
    assert rest == {name: old.node(name) for name in rest}
    return (
        new_node is not None
        and dict(new_node.addresses) == {**old_node.addresses, 0: address}
        and new_node.votes == old_node.votes
    )


async def settle(world: World) -> None:
    task = asyncio.create_task(Recovery(world.store, [world.relinker().finisher(world.log.append)]).run())
    async with asyncio.timeout(10):
        while world.store.read(FILE) is not None:
            world.form_memberships()
            await asyncio.sleep(0)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


@pytest.mark.parametrize("old", [OLD, TWO], ids=["three", "two"])
async def test_a_node_leaves_the_configuration_and_returns_with_its_new_address(old: Configuration) -> None:
    world = World()
    await world.set_up(text=old.text)
    await world.relinker().check(moving(old))
    await world.relinker().carry_out(moving(old), "root@pam", world.log.append)
    without, readded = world.store.versions[-2:]
    assert without.node("n3") is None and [n.name for n in without.nodes] == [
        n.name for n in old.nodes if n.name != "n3"
    ]
    assert has_address(world, NEW_ADDRESS, old) and readded.text == world.config.text
    assert world.store.read(FILE) is None
    holds(world, old)


@pytest.mark.parametrize("old", [OLD, TWO], ids=["three", "two"])
async def test_power_cut_at_any_moment_the_node_has_one_address_or_the_other(old: Configuration) -> None:
    cut = 0
    while True:
        world = World()
        await world.set_up(text=old.text)
        world.store.cut_points, world.store.cut_at = 0, cut
        try:
            await world.relinker().carry_out(moving(old), "root@pam", world.log.append)
            break  # every step has been cut once
        except PowerCut:
            world.store.cut_at = -1
        await settle(world)
        assert has_address(world, "10.0.0.3", old) or has_address(world, NEW_ADDRESS, old), (
            f"cut at moment {cut}"
        )
        holds(world, old)
        if not has_address(world, NEW_ADDRESS, old):
            world.form_memberships()
            await world.relinker().carry_out(moving(world.config), "root@pam", world.log.append)
        assert has_address(world, NEW_ADDRESS, old)
        cut += 1
    assert cut >= 5


@pytest.mark.parametrize("old", [OLD, TWO], ids=["three", "two"])
async def test_a_node_that_does_not_come_back_has_its_former_address_again(old: Configuration) -> None:
    """In a cluster of two, the remaining node loses quorum when the other node does not return.

    To undo the change, the remaining node lowers the expected votes to its own votes.
    """
    world = World()
    await world.set_up(text=old.text)
    world.unusable.add(NEW_ADDRESS)
    pattern = r"node 'n3' did not return to the cluster within .*UDP port 5405.*all changes were reverted"
    with pytest.raises(KvorumError, match=pattern):
        await world.relinker().carry_out(moving(old), "root@pam", world.log.append)
    assert has_address(world, "10.0.0.3", old) and world.store.read(FILE) is None
    assert world.expected == (1 if old is TWO else 99)


async def test_the_first_online_node_finishes_the_change_of_an_offline_node(world: World) -> None:
    heavy = OLD.with_votes("n1", 2)
    await world.store.write(FILE, PendingLinkChange(moving(heavy), "n2").text())
    await world.store.write("corosync.conf", heavy.without_node("n3").bumped().text)
    world.online = ("n1", "n3")
    await settle(world)
    assert has_address(world, "10.0.0.3", heavy)
    assert "reverting it" in world.log[0]


async def test_the_change_of_another_online_node_is_left_to_it(world: World) -> None:
    await world.store.write(FILE, PendingLinkChange(moving(), "n2").text())
    task = asyncio.create_task(Recovery(world.store, [world.relinker().finisher(world.log.append)]).run())
    for _ in range(20):
        world.form_memberships()
        await asyncio.sleep(0)
    assert world.store.read(FILE) is not None and not world.log
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def test_a_change_of_address_is_stored_as_text() -> None:
    under = PendingLinkChange(moving(), "n1")
    assert PendingLinkChange.read(under.text()) == under
    assert PendingLinkChange.read(under.text()).change.removed_node == "n3"


def test_only_the_affected_node_leaves_the_configuration() -> None:
    without = OLD.without_node("n3").bumped()
    assert is_temporarily_removed(moving(), "n3", without)
    assert not is_temporarily_removed(moving(), "n2", without) and not is_temporarily_removed(
        moving(), "n3", OLD
    )


HEAVY = OLD.with_votes("n3", 2).without_node("n2")
REFUSED = [
    (OLD, moving(), "n3", THREE, "run 'pvecm link set n3 --link0 10.5.0.3' on n1"),
    (OLD, moving(), "n1", THREE - {3}, "node 'n3' answers neither at"),
    (OLD, moving(), "n3", frozenset({3}), "node 'n3' is the only node online"),
    (OLD, moving(), "n1", THREE - {2}, "would have 1 of the 2 votes needed"),
    (HEAVY, moving(HEAVY), "n1", frozenset({1, 3}), "too large for one step"),
]


@pytest.mark.parametrize(
    ("config", "change", "local_node", "online", "message"), REFUSED, ids=[r[4] for r in REFUSED]
)
def test_a_node_that_cannot_leave_the_configuration_is_refused(
    config: Configuration, change: Readdress, local_node: str, online: frozenset[int], message: str
) -> None:
    assert message in "\n".join(refusals(config, change, local_node, online))


async def test_all_checks_run_before_anything_is_changed(world: World) -> None:
    world.problems = {"n2": ["n2 does not reach n3"]}
    with pytest.raises(Conflict, match="n2 does not reach n3"):
        await world.relinker().check(moving())
    with pytest.raises(Conflict, match=r"address '10.0.0.2' is set for both"):
        await world.relinker().check(moving(address="10.0.0.2"))


@pytest.mark.parametrize("node", ["n2", "n3"])
async def test_a_node_that_is_removed_is_not_listed_again(world: World, node: str) -> None:
    await world.store.write(FILE, PendingLinkChange(moving(), "n2").text())
    assert await remove(world.store, CLUSTER_FILES, node, "root@pam") is not None
    assert (world.store.read(FILE) is None) == (node == "n3")


@pytest.mark.parametrize("force", [False, True])
async def test_a_node_that_has_its_new_address_already_can_be_given_it(force: bool) -> None:
    """Node n3 already has its new address, and is offline because the other nodes use the old one.

    After the change, n3 fetches the new corosync.conf by itself.
    """
    world = World()
    await world.set_up(online=("n1", "n2"))
    listed = world.config.node("n3")
    assert listed is not None
    change = Readdress.of(world.config, listed, "10.0.0.33")
    with pytest.raises(Conflict, match=r"answers neither at 10\.0\.0\.3 nor at 10\.0\.0\.33"):
        await world.relinker().check(change, force=force)
    world.answering.add("10.0.0.33")
    await world.relinker().check(change, force=force)
    assert ("n1", "10.0.0.1", "n3=10.0.0.33") in world.checks
    world.online = ("n1", "n2", "n3")
    await world.relinker().carry_out(change, "root@pam", world.log.append)
    moved = world.config.node("n3")
    assert moved is not None and moved.addresses[0] == "10.0.0.33"
