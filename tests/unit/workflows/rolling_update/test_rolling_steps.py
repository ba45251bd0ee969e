"""Tests the steps of the cluster's update in a simulated cluster, which checks the invariants itself."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace

import pytest
from depth import SOAK
from rolling_world import Vm, World

from kvorum.cluster.quorum import Device
from kvorum.core.errors import Conflict
from kvorum.store.cluster_files import RemovedGuest
from kvorum.workflows.rolling_update import control, notices
from kvorum.workflows.rolling_update.cluster_files import FILES
from kvorum.workflows.rolling_update.facts import Ha
from kvorum.workflows.rolling_update.record import (
    Action,
    Immovable,
    Options,
    Phase,
    Reboot,
    Result,
    State,
    Unreadable,
    decode,
)
from kvorum.workflows.rolling_update.steps import Outcome, step

SEEDS = 500 if SOAK else 12


def started(options: Options | None = None, **more: Vm) -> World:
    """Returns a running update of n2, n3 and n1. n2 has the guest 1, and the guest 2 under HA."""
    world = World.of(3, {1: Vm("n2"), 2: Vm("n2", ha=True), **{int(k[2:]): vm for k, vm in more.items()}})
    world.start(options or Options(timeout=100))
    return world


def until(world: World, condition: Callable[[], object]) -> None:
    for _ in range(500):
        if condition():
            return
        world.tick()
    raise AssertionError(world.record.message)


def until_ordered(world: World, action: Action) -> None:
    until(world, lambda: (order := world.record.order) and order.action is action)


def until_phase(world: World, phase: Phase) -> None:
    until(world, lambda: (turn := world.record.turn) and turn.phase is phase)


def boots(world: World) -> list[int]:
    return [host.boots for host in world.hosts.values()]


def crowded(seed: int) -> World:
    rng = random.Random(seed)
    world = World.of(rng.choice((2, 3, 3, 5)))
    world.rng, world.device = rng, Device(1, True) if len(world.hosts) == 2 else None
    for vmid in range(100, 100 + rng.randint(20, 30)):
        vm = world.vms[vmid] = Vm(
            rng.choice([*world.hosts]), ha=rng.random() < 0.4, onboot=rng.random() < 0.5
        )
        vm.running, vm.pinned = vm.ha or rng.random() < 0.8, "usb0 is a device" * (rng.random() < 0.1)
    return world


@pytest.mark.parametrize("seed", range(SEEDS))
def test_an_update_with_dying_drivers_and_busy_users_ends_with_every_guest_at_home(seed: int) -> None:
    world = crowded(seed)
    rng, expected, late = world.rng, world.places(), list[tuple[bytes, Outcome]]()
    world.start(Options(immovable=Immovable.SHUTDOWN))
    for _ in range(5000):
        if world.record.state is State.DONE:
            break
        decision, luck = world.decide(), rng.random()
        if luck < 0.7:
            world.commit(*decision)
        else:  # the driver dies or freezes before its write, and the next one knows nothing
            late.append(decision)
            world.stalled_since = world.now
        if late and rng.random() < 0.2:
            world.commit(*late.pop(rng.randrange(len(late))))
        if rng.random() < 0.1:
            rng.choice([*world.hosts.values()]).working_on = 0  # its pvedaemon is killed
        if rng.random() < 0.15:
            meddle(world, expected)
        world.pass_time()
    assert world.record.state is State.DONE, world.record.message
    assert all((host.boots, host.installations) == (1, 1) for host in world.hosts.values())
    assert {vmid: place for vmid, place in world.places().items() if vmid in expected} == expected
    assert all(world.vms[vmid].pinned for vmid in world.shut_down & world.vms.keys())
    assert not world.maintenance


def meddle(world: World, expected: dict[int, tuple[str, bool]]) -> None:
    """Do one thing that a user or a backup job might do. Keeps ``expected`` true."""
    rng, record = world.rng, world.record
    vmid, vm = rng.choice([*world.vms.items()])
    action = rng.choice(("pause", "backup", "start", "stop", "move", "destroy"))
    if record.state in (State.PAUSED, State.STOPPED):
        assert record.state is State.PAUSED or "interrupted" in record.message, record.message
        world.write(control.resume(record, "anna", world.now))
    elif action == "pause" and record.state is State.RUNNING:
        world.write(control.pause(record, "anna", world.now))
    elif world.hosts[vm.node].off or vm.moving:
        return
    elif action == "backup":
        vm.backup = rng.randint(1, 10)
    elif vm.ha or vm.pinned or vmid not in expected:
        return
    elif action in ("start", "stop"):
        vm.running = action == "start"
        expected[vmid] = expected[vmid][0], vm.running
    elif action == "move":
        vm.node = rng.choice([name for name, host in world.hosts.items() if not host.off])
        del expected[vmid]
    elif action == "destroy":
        del world.vms[vmid], expected[vmid]
        world.write(control.without_guest(record, vmid))


@pytest.mark.parametrize("seed", range(2))
def test_a_driver_that_dies_before_every_write_changes_nothing(seed: int) -> None:
    calm, dying = crowded(seed), crowded(seed)
    for world in (calm, dying):
        world.start(Options(immovable=Immovable.SHUTDOWN))
    calm.run()
    while dying.record.state is State.RUNNING:
        dead = dying.decide()
        dying.stalled_since = dying.now
        dying.commit(*dying.decide())
        if dying.file != dead[0]:
            dying.commit(*dead)  # its write arrives after all
        dying.pass_time()
    assert (dying.record.orders, dying.places(), boots(dying)) == (
        calm.record.orders,
        calm.places(),
        boots(calm),
    )


def test_a_failed_installation_stops_the_update_and_is_tried_again() -> None:
    world = started()
    world.hosts["n2"].is_broken = True
    assert world.run().message == (
        "n2 could not install its updates: package 'tool' failed. n2 is still in maintenance, so HA uses it "
        "only as a last resort. To end the maintenance before you continue the update, run: "
        "ha-manager crm-command node-maintenance disable n2"
    )
    assert all(vm.running for vm in world.vms.values()) and boots(world) == [0, 0, 0]
    world.hosts["n2"].is_broken = False
    assert world.resume().message == "The update has ended on n2, n3, n1."


def test_a_node_that_stays_off_stops_the_update_and_is_not_rebooted_twice() -> None:
    world = started()
    world.hosts["n2"].hangs = True
    assert world.run().message.startswith(
        "After 100 s, n2 is not back from its reboot; look at its console, and continue the update."
    )
    world.hosts["n2"].off = 1
    assert world.resume().state is State.DONE and boots(world) == [1, 1, 1]


def test_a_node_that_was_removed_meanwhile_is_skipped() -> None:
    world = World.of(4, {1: Vm("n2")})
    world.hosts["n2"].hangs = True
    world.start(Options(timeout=100))
    world.run()
    del world.hosts["n2"]
    assert world.resume().message == "The update has ended on n3, n4, n1. n2 is no longer in the cluster."


@pytest.mark.parametrize("action", [Action.INSTALL, Action.REBOOT])
def test_a_node_refuses_its_order_if_another_node_has_failed_since(action: Action) -> None:
    world = started()
    until_ordered(world, action)
    world.hosts["n3"].off = -1
    assert world.run().message.startswith("After 100 s, n3 is offline") and boots(world) == [0, 0, 0]


def test_a_guest_that_starts_just_before_the_reboot_is_moved_first() -> None:
    world = started(vm3=Vm("n2", running=False))
    until_ordered(world, Action.REBOOT)
    world.vms[3].running = True
    assert world.run().state is State.DONE
    assert not world.shut_down and world.places()[3] == ("n2", True)


def test_only_guests_of_the_plan_are_shut_down() -> None:
    world = started(Options(immovable=Immovable.SHUTDOWN))
    world.vms[1].pinned = "ide2 is a local CD"
    assert world.run().message.startswith("After 90 s, VM 1 can't leave n2: ide2 is a local CD; mend that")
    assert not world.shut_down


def test_a_node_is_skipped_for_a_guest_that_became_immovable() -> None:
    world = started(Options(immovable=Immovable.SKIP))
    world.vms[1].pinned = "ide2 is a local CD"
    assert "on n3, n1. n2 was skipped. VM 1 can't leave n2" in world.run().message


def test_the_update_waits_for_ceph_and_for_a_long_backup() -> None:
    world = started()
    world.hosts["n3"].ceph, world.vms[1].backup = "Ceph reports PG_DEGRADED", 200
    assert world.run().message.startswith("After 100 s, Ceph reports PG_DEGRADED; let the storage recover")
    assert boots(world) == [0, 1, 0]


def test_guests_stay_away_from_a_node_whose_service_is_missing() -> None:
    world = started()
    until_ordered(world, Action.REBOOT)
    world.hosts["n2"].services = ("pvedaemon",)
    assert "pve-ha-lrm does not run on n2" in world.run().message and not world.running_on("n2")


def test_the_second_of_two_nodes_waits_until_the_first_has_the_vote_of_the_qdevice() -> None:
    world = World.of(2)
    world.device = Device(1, True)
    world.start(Options(timeout=100))
    until(world, lambda: world.hosts["n2"].boots)
    world.hosts["n2"].has_device_vote = False
    assert "the cluster has no quorum without n1" in world.run().message and boots(world) == [0, 1]


def test_a_stopped_guest_is_kept_off_for_as_long_as_the_boot_starts_guests() -> None:
    world = started(vm3=Vm("n2", running=False, onboot=True))
    until(world, lambda: world.hosts["n2"].boots)
    world.hosts["n2"].task = "startall"
    for _ in range(200):
        world.tick()
    assert [control.starts_at_boot(world.record, "n2", vmid) for vmid in (1, 3)] == [True, False]
    world.hosts["n2"].task = ""
    assert control.starts_at_boot(world.run(), "n2", 3)


def test_a_reboot_that_happens_in_spite_of_its_error_is_not_repeated() -> None:
    world = started(Options(Reboot.ALWAYS))
    until(world, lambda: world.hosts["n2"].boots)
    world.write(control.with_order(world.record, world.record, result=Result.FAILED, error="no answer"))
    world.hosts["n2"].off = 3
    assert world.run().message.startswith("n2 could not reboot: no answer.")
    assert world.resume().state is State.DONE and boots(world) == [1, 1, 1]


def test_a_maintenance_does_not_count_as_ended_while_ha_is_silent() -> None:
    world = started()
    until_phase(world, Phase.RETURN)
    for _ in range(20):  # as during the cluster's shutdown, and just after its start
        world.commit(world.file, step(world.record, replace(world.cluster(), ha=Ha()), world.now, 0))
        world.pass_time()
    assert world.run().state is State.DONE
    assert not world.maintenance and world.vms[2].node == "n2"


def test_no_guest_returns_to_a_node_that_is_shutting_down() -> None:
    world = started()
    until_phase(world, Phase.RETURN)
    world.hosts["n2"].installing = 1000  # the node reports both as ``changing``
    assert world.run().message.startswith("After 100 s, n2 is installing packages or shutting down")
    assert not world.running_on("n2")


@pytest.mark.parametrize(("phase", "rebooted"), [(Phase.EMPTY, [0, 0, 0]), (Phase.VERIFY, [0, 1, 0])])
def test_a_guest_that_ha_gives_up_stops_the_update(phase: Phase, rebooted: list[int]) -> None:
    world = started(Options(immovable=Immovable.SHUTDOWN), vm3=Vm("n2", ha=True, pinned="usb0 is a device"))
    until_phase(world, phase)
    world.vms[3].running, world.vms[3].failed = False, True
    assert world.run().message.startswith(
        "HA has given up on VM 3 (it did not start); see 'ha-manager status', and continue the update."
    )
    assert boots(world) == rebooted
    world.vms[3].failed = False
    assert world.resume().state is State.DONE and world.vms[3].running


def test_the_maintenance_ends_before_the_wait_for_a_guest_that_ha_must_recover() -> None:
    pinned = Vm("n2", ha=True, pinned="usb0 is a device", recovers=True)
    world = started(Options(immovable=Immovable.SHUTDOWN), vm3=pinned)
    assert world.run().state is State.DONE and world.places()[3] == ("n2", True)


def test_a_guest_that_switches_itself_off_is_started_only_once() -> None:
    world = started(Options(immovable=Immovable.SHUTDOWN), vm3=Vm("n2", pinned="usb0 is a device"))
    until_ordered(world, Action.START)
    for _ in range(200):
        world.vms[3].running = False
        world.tick()
    assert [line.text for line in world.record.log].count("Starting VM 3 on n2.") == 1
    assert world.record.state is State.DONE


def test_the_last_sentence_names_a_useless_reboot_and_the_guests_that_stay_away() -> None:
    world = started()
    until(world, lambda: world.hosts["n2"].boots)
    world.hosts["n2"].reboot_needed = True  # the boot loader has chosen the old kernel
    world.vms[2].home = ""
    assert world.run().message == (
        "The update has ended on n2, n3, n1. n2 still needs a reboot, although it has rebooted; see which "
        "kernel it boots. HA has not brought VM 2 back to n2."
    )


def test_the_log_names_only_the_first_of_many_guests() -> None:
    world = World.of(3, {vmid: Vm("n2", ha=True, memory=1) for vmid in range(100, 600)})
    world.start()
    until(world, lambda: "HA is migrating" in world.record.message)
    assert world.record.message.endswith("VM 100, 101, 102, 103, 104, 105, 106, 107, 108, 109 and 490 more.")


def test_the_maintenance_of_the_administrator_stays() -> None:
    world = World.of(3, {1: Vm("n3"), 2: Vm("n1")})
    world.maintenance.add("n3")
    world.start()
    until_phase(world, Phase.INSTALL)
    assert world.record.turns[0].node == "n3"
    assert world.run().state is State.DONE
    assert world.maintenance == {"n3"} and world.vms[1].node == "n3"


def test_without_reboots_immovable_guests_run_on() -> None:
    world = started(Options(Reboot.NEVER), vm3=Vm("n2", pinned="usb0 is a device"))
    assert "n2 still needs a reboot." in world.run().message
    assert boots(world) == [0, 0, 0] and world.vms[3].running


def test_a_paused_update_gives_no_order_but_notices_a_failure() -> None:
    world = started()
    world.hosts["n2"].is_broken = True
    until(world, lambda: world.hosts["n2"].installing)
    world.write(control.pause(world.record, "anna", world.now))
    orders = world.record.orders
    until(world, lambda: world.record.state is State.STOPPED)
    assert world.record.orders == orders


def test_a_pause_withdraws_a_reboot_that_has_not_begun() -> None:
    world = started()
    until_phase(world, Phase.REBOOT)
    world.commit(*world.decide())
    world.write(control.pause(world.record, "anna", world.now))
    for _ in range(10):
        world.tick()
    assert boots(world) == [0, 0, 0] and world.resume().state is State.DONE


def test_a_cancel_says_what_is_left_where() -> None:
    world = started()
    until(world, lambda: world.hosts["n2"].installing)
    with pytest.raises(Conflict, match="is running; let it finish"):
        world.start()
    record = control.cancel(world.record, {1: world.vms[1].node, 2: "n3"}, (), "anna", world.now)
    assert record.left == (
        "The installation on n2 may still be running.",
        "n2 stays in maintenance; 'ha-manager crm-command node-maintenance disable n2' brings its HA "
        "guests back.",
        f"VM 1 stays on {world.vms[1].node}; it came from n2.",
        "HA has moved VM 2 from n2 to n3.",
        "Not updated: n2, n3, n1.",
    )
    containers = control.cancel(world.record, {1: world.vms[1].node, 2: "n3"}, (1, 2), "anna", world.now)
    assert containers.left == tuple(sentence.replace("VM", "CT") for sentence in record.left)
    with pytest.raises(Conflict, match="nothing to continue"):
        control.resume(record, "anna", world.now)


def test_the_record_follows_a_renamed_node_and_forgets_a_destroyed_guest() -> None:
    world, (file,) = started(), FILES
    until_phase(world, Phase.INSTALL)
    assert file.rename_node is not None and file.remove_guest is not None
    renamed = file.rename_node(world.file.decode(), world.vms[1].node, "new")
    record = decode(renamed.encode())
    assert record.turns[0].moved[0].target == "new" and "new" in record.nodes
    assert not decode(file.remove_guest(renamed, RemovedGuest(1, purge=False)).encode()).turns[0].moved


def test_a_record_may_have_unknown_fields_but_no_later_format() -> None:
    file = started().file
    assert decode(file.replace(b'"format":1', b'"format":1,"new":2')) == decode(file)
    for damaged in (file.replace(b'"format":1', b'"format":2'), file[:40], b"", b'{"user":"\xff"}'):
        with pytest.raises(Unreadable):
            decode(damaged)


def test_the_last_sentence_names_a_guest_that_has_gone_off_while_it_was_away() -> None:
    world = started()
    until_phase(world, Phase.VERIFY)
    world.vms[1].running = False  # its temporary node has crashed, and is back
    assert world.run().message == "The update has ended on n2, n3, n1. VM 1 was off when it came back to n2."
    assert world.vms[1].node == "n2"


@pytest.mark.parametrize("action", [Action.INSTALL, Action.REBOOT])
def test_a_node_refuses_its_order_once_a_shutdown_has_begun(action: Action) -> None:
    world = started(Options(Reboot.ALWAYS))
    until_ordered(world, action)
    assert control.refusal(world.record, world.shape(), [], ()) == ""
    assert control.refusal(world.record, world.shape(), [], (), is_closing=True) == "a shutdown has begun"


def severities(world: World) -> list[str]:
    return [notices.event([key]).severity for key in notices.keys(world.record)]


def test_the_last_sentence_names_skipped_nodes_and_doubtful_lists() -> None:
    world = World.of(3)
    world.hosts["n3"].updates = 0
    world.hosts["n3"].lists, world.hosts["n2"].lists = "never", "failed"
    world.start()
    assert world.run().message == (
        "The update has ended on n2, n1. No updates were listed for n3. "
        "n2 could not refresh its package lists, so updates may be missing. "
        "n3 has never refreshed its package lists, so updates may be missing."
    )
    assert severities(world) == ["warning"]


def test_the_last_sentence_names_a_node_that_has_crashed_outside_its_turn() -> None:
    world = started()
    until_phase(world, Phase.INSTALL)
    world.hosts["n1"].boots, world.hosts["n1"].off = 1, 3
    assert world.run().message == (
        "The update has ended on n2, n3, n1. n1 had an unplanned reboot; check that its guests run."
    )
    assert severities(world) == ["warning"]


def test_the_last_sentence_names_a_node_that_is_lost_at_the_end() -> None:
    world = started()
    until(world, lambda: world.record.turn is None)
    world.hosts["n3"].off = -1
    assert world.run().message.endswith("n3 was lost during the update; check that its guests run.")


def test_the_end_of_an_update_is_still_announced_after_the_next_one_has_begun() -> None:
    world = started()
    (key,) = notices.keys(world.run())
    world.start(Options(Reboot.ALWAYS))
    assert notices.keys(world.record) == [key]
    world.run()
    assert severities(world) == ["info", "info"]
