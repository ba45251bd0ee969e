"""Tests the plan of the cluster's update."""

from __future__ import annotations

from dataclasses import replace

import pytest
from msgspec import structs
from rolling_world import GIB, Vm, World

from kvorum.cluster.quorum import Device, Rules
from kvorum.cluster.quorum.shape import holds_without
from kvorum.core.errors import KvorumError
from kvorum.workflows.rolling_update.facts import Ha, state_of_lists
from kvorum.workflows.rolling_update.methods.update import _node_row
from kvorum.workflows.rolling_update.plan import Plan, make_plan, named_vms
from kvorum.workflows.rolling_update.record import Immovable, Options, Reboot


def order(plan: Plan) -> list[str]:
    return [node.node for node in plan.nodes if not node.skipped]


def targets(plan: Plan) -> dict[int, str]:
    return {guest.vmid: guest.target for node in plan.nodes for guest in node.guests}


def codes(plan: Plan) -> list[str]:
    return [remark.code for remark in plan.obstacles]


def test_the_starting_node_comes_last_and_guests_prefer_updated_nodes() -> None:
    world = World.of(3, {1: Vm("n3"), 2: Vm("n2", memory=8 * GIB), 3: Vm("n3", running=False)})
    plan = world.plan()
    assert order(plan) == ["n2", "n3", "n1"] and not plan.obstacles
    assert targets(plan) == {2: "n1", 1: "n2"}


def test_an_update_does_not_skip_a_sleeping_node() -> None:
    cluster = replace(World.of(5).cluster(), asleep=("n5",))
    assert codes(make_plan(cluster, Options(), last="n1")) == ["asleep"]


def test_a_node_without_work_is_skipped_and_one_that_only_needs_its_reboot_comes_last() -> None:
    world = World.of(3)
    world.hosts["n2"].updates = world.hosts["n3"].updates = 0
    world.hosts["n2"].reboot_needed = True
    assert order(world.plan()) == ["n1", "n2"]
    assert order(world.plan(Options(Reboot.NEVER))) == ["n1"]
    assert order(world.plan(Options(Reboot.ALWAYS))) == ["n1", "n2", "n3"]


def test_nodes_with_an_older_kvorum_come_first() -> None:
    cluster = replace(World.of(3).cluster(), versions={"n1": "0.7.9", "n2": "0.7.10", "n3": "0.7.9"})
    plan = make_plan(cluster, Options(), last="n1")
    assert order(plan) == ["n3", "n1", "n2"] and [one.code for one in plan.warnings] == ["versions"]


def test_a_replica_decides_the_target_and_other_local_disks_need_space() -> None:
    world = World.of(3, {1: Vm("n1", local=500 * GIB, replicas=frozenset({"n3"}))})
    world.vms |= {vmid: Vm("n1", local=60 * GIB) for vmid in (2, 3, 4)}
    first, second, third, fourth = world.plan().nodes[-1].guests
    assert (first.target, first.copied, second.copied) == ("n3", 0, 60 * GIB)
    assert {second.target, third.target} == {"n2", "n3"}
    assert not fourth.target and "has 40 GiB left for its 60 GiB" in fourth.reason


def test_memory_counts_the_guests_of_ha_first() -> None:
    world = World.of(2, {1: Vm("n1", memory=31 * GIB), 2: Vm("n1", memory=30 * GIB, ha=True)})
    world.device = Device(1, True)
    assert [one.message for one in world.plan().obstacles] == [
        "VM 1 can't leave n1: n2 has 30.8 GiB of memory left for its 31 GiB."
    ]
    world.hosts["n2"].memory = 8 * GIB
    assert codes(world.plan(Options(immovable=Immovable.SHUTDOWN))) == ["overload"]


def test_a_guest_that_cannot_move_blocks_unless_its_fate_is_chosen() -> None:
    world = World.of(3, {1: Vm("n2", pinned="usb0 is a device")})
    with pytest.raises(KvorumError, match=r"VM 1 can't leave n2: usb0 is a device\. Choose what happens"):
        world.start()
    stopping, skipping = (world.plan(Options(immovable=one)) for one in (Immovable.SHUTDOWN, Immovable.SKIP))
    assert not stopping.obstacles and stopping.may_stop(stopping.nodes[0]) == (1,)
    assert not skipping.obstacles and order(skipping) == ["n3", "n1"]
    assert not world.plan(Options(Reboot.NEVER)).obstacles
    assert len({plan.digest for plan in (world.plan(), stopping, skipping)}) == 3


@pytest.mark.parametrize(
    ("nodes", "off", "device", "expected"),
    [
        (1, 0, None, ["single-node"]),
        (2, 0, None, ["no-quorum"]),
        (2, 0, Device(1, True), []),
        (2, 0, Device(1, False), ["voters-missing"]),
        (3, 1, None, ["voters-missing"]),
        (5, 1, None, []),
    ],
)
def test_quorum_must_hold_without_each_node(
    nodes: int, off: int, device: Device | None, expected: list[str]
) -> None:
    world = World.of(nodes)
    world.device, world.hosts[f"n{nodes}"].off = device, -off
    assert codes(world.plan()) == expected


def test_two_node_in_corosync_is_no_majority_for_the_store() -> None:
    assert not holds_without(World.of(2).shape()._replace(rules=Rules(two_node=True)), "n1")


def test_expected_votes_count_only_if_they_make_quorum_harder() -> None:
    assert not holds_without(World.of(3).shape()._replace(expected=4), "n1")
    assert not holds_without(World.of(2).shape()._replace(expected=1), "n1")


def test_the_guest_with_the_deciding_qdevice_is_never_shut_down() -> None:
    world = World.of(2, {1: Vm("n2", pinned="usb0 is a device")})
    world.device = Device(1, True)
    cluster = replace(world.cluster(), device_guest=1)
    plan = make_plan(cluster, Options(immovable=Immovable.SHUTDOWN), last="n1")
    assert [one.message for one in plan.obstacles] == [
        "VM 1 can't leave n2: it runs the QDevice, so it must not be shut down; usb0 is a device."
    ]


def test_a_silent_node_and_a_disarmed_ha_are_obstacles() -> None:
    cluster = World.of(3).cluster()
    reports = {name: report for name, report in cluster.reports.items() if name != "n3"}
    cluster = replace(cluster, reports=reports, errors={"n3": "timeout"}, ha=Ha(trouble="HA is disarmed."))
    assert codes(make_plan(cluster, Options(), last="n1")) == ["no-report", "ha"]


def test_a_cluster_without_updates_starts_nothing() -> None:
    world = World.of(3)
    for host in world.hosts.values():
        host.updates = 0
    with pytest.raises(KvorumError, match="There is nothing to update"):
        world.start()


@pytest.mark.parametrize(
    ("age_h", "failed", "lists"),
    [
        (None, False, "never"),
        (None, True, "failed"),
        (1, True, "failed"),
        (47, False, ""),
        (49, False, "old"),
    ],
)
def test_lists_that_may_lack_updates_are_no_proof_of_none(
    age_h: int | None, failed: bool, lists: str
) -> None:
    assert state_of_lists(None if age_h is None else age_h * 3600, has_failed=failed) == lists
    world = World.of(3)
    world.hosts["n3"].updates, world.hosts["n3"].lists = 0, lists
    plan = world.plan()
    assert [one.code for one in plan.warnings] == [f"lists-{lists}"] * bool(lists)
    assert (skipped := plan.nodes[-1].skipped) and (skipped.code == "up-to-date") == (not lists)
    unknown = [_node_row(plan, node).get("updates_unknown", False) for node in plan.nodes]
    assert unknown == [False, False, bool(lists)]


def test_an_unfinished_installation_is_the_reason_for_a_turn_without_updates() -> None:
    world = World.of(3)
    world.hosts["n2"].updates, world.hosts["n2"].failed = 0, True
    assert [one.message for one in world.plan().warnings] == [
        "n2 has an unfinished installation, which the update tries to complete."
    ]


def test_the_plan_names_the_containers_that_it_restarts() -> None:
    cluster = World.of(3, {1: Vm("n2"), 2: Vm("n2")}).cluster()
    before, (vm, other) = make_plan(cluster, Options(), last="n1"), cluster.reports["n2"].guests
    report = structs.replace(cluster.reports["n2"], guests=(vm, structs.replace(other, is_container=True)))
    cluster = replace(cluster, reports={**cluster.reports, "n2": report})
    plan = make_plan(cluster, Options(), last="n1")
    assert not plan.obstacles and targets(plan)[2] and plan.digest != before.digest
    assert [warning.message for warning in plan.warnings] == [
        "The update restarts CT 2 twice: to leave n2, and to return."
    ]
    assert named_vms([1, 2, 3], cluster.containers) == "VM 1, 3 and CT 2"


@pytest.mark.parametrize(("others", "target"), [(("n2",), "n3"), (("n3",), "n2"), (("n2", "n3"), "n2")])
def test_a_guest_keeps_its_processors_vendor_or_the_plan_warns(others: tuple[str, ...], target: str) -> None:
    cluster = World.of(3, {1: Vm("n1")}).cluster()
    report = cluster.reports["n1"]
    report = structs.replace(report, guests=(structs.replace(report.guests[0], other_vendor=others),))
    plan = make_plan(replace(cluster, reports={**cluster.reports, "n1": report}), Options(), last="n1")
    assert targets(plan) == {1: target}
    assert [one.code for one in plan.warnings] == ["other-vendor"] * (target in others)
