"""Tests that the crossing walk's judge notices fabricated faults, and that its plans are repeatable."""

from __future__ import annotations

import itertools
import subprocess
from pathlib import Path

import pytest
from counting_container import damage_of, read_ring
from counting_guest import SLOTS, Report, Sighting
from crossing_judge import (
    ANYWHERE,
    Judge,
    Outcome,
    Promise,
    broken_promises,
    judge_backup,
    lost_copies,
    promise_of_crash,
    renamed_disks,
)
from crossing_plan import FAULTS, GUESTS, INCIDENTS, OPERATIONS, incidents, rounds
from crossing_remedies import commands_in, request_of


def seen(
    at: float, node: str, flushed: int, boot: int = 1, found: tuple[int, ...] = (0,), **more: int
) -> Sighting:
    """Returns a sighting of VM 100. Each node has one QEMU for each boot."""
    return Sighting(100, node, hash((node, boot)), at, at + 0.1, Report(boot, found, flushed, **more))


def findings(*sightings: Sighting, at_risk_since: float | None = None) -> str:
    judge = Judge()
    if at_risk_since is not None:
        judge.put_at_risk(100, at_risk_since)
    for sighting in sightings:
        judge.see(sighting)
    return "\n".join(judge.findings)


COUNTING = (seen(10, "n1", 50), seen(20, "n1", 100), seen(30, "n1", 150))


def test_migrations_and_restarts_that_lose_nothing_are_fine() -> None:
    assert not findings(*COUNTING, seen(31, "n2", 155), seen(40, "n3", 160, boot=2, found=(157, 156)))


def test_a_late_answer_of_a_migration_s_source_is_no_second_guest() -> None:
    late = Sighting(100, "n1", COUNTING[0].process, 30.5, 33, Report(1, (0,), 152))
    assert not findings(*COUNTING, seen(31, "n2", 155), late, seen(34, "n2", 170))


@pytest.mark.parametrize("boot", [1, 2])
def test_a_guest_that_still_runs_after_its_start_elsewhere_runs_twice(boot: int) -> None:
    history = (*COUNTING, seen(31, "n2", 150, boot, (150,)), seen(32, "n1", 160))
    assert findings(*history) == "VM 100 runs twice: on n1 and n2"


def test_one_lost_write_is_found_if_none_was_at_risk() -> None:
    assert "no write was at risk" in findings(*COUNTING, seen(50, "n2", 149, boot=2, found=(149,)))


def test_a_loss_may_reach_back_as_far_as_was_stated() -> None:
    history = (*COUNTING, seen(50, "n2", 99, boot=2, found=(99,)))
    assert not findings(*history, at_risk_since=20)
    assert "4.9 s further back" in findings(*history, at_risk_since=25)


def test_a_risk_ends_with_the_recovery() -> None:
    judge = Judge()
    judge.put_at_risk(100, 0)
    for sighting in (*COUNTING, seen(50, "n2", 70, boot=2, found=(60,))):
        judge.see(sighting)
    judge.end_risks()
    judge.see(seen(60, "n2", 70, boot=3, found=(70,)))
    assert not judge.findings
    judge.see(seen(70, "n2", 69, boot=4, found=(69,)))
    assert len(judge.findings) == 1


def test_damaged_disks_are_found() -> None:
    assert "different instants" in findings(seen(1, "n1", 7, found=(9, 7)))
    assert "different instants" in findings(seen(1, "n1", 7, found=(7, 8)))
    assert "a write is lost" in findings(seen(1, "n1", 200, damaged=170))
    assert "error from a disk" in findings(seen(1, "n1", 200, errors=1))


def test_a_container_may_get_errors_only_until_its_storage_has_room_again() -> None:
    judge = Judge()
    judge.may_get_errors.add(100)
    judge.see(seen(1, "n1", 200, errors=1))
    assert not judge.findings
    judge.end_risks()
    judge.see(seen(2, "n1", 200, errors=1))
    assert judge.findings


def test_a_volume_may_move_between_two_looks_but_not_stay_on_two_nodes() -> None:
    judge = Judge()
    for node, is_mounted in (("n1", True), ("n2", True), ("n1", False), ("n2", True), ("n1", True)):
        judge.see_mount(777, node, is_mounted)
    assert not judge.findings
    judge.see_mount(777, "n2", True)
    assert judge.findings == ["the volume of CT 777 is mounted on n1 and n2"]


def test_a_container_s_ring_is_read_and_its_damaged_file_system_is_found(tmp_path: Path) -> None:
    (files := tmp_path / "files").mkdir()
    (files / "ring").write_bytes(b"".join(number.to_bytes(4096, "little") for number in range(6)))
    subprocess.run(["/sbin/mkfs.ext4", "-qd", files, image := tmp_path / "raw", "4M"], check=True)
    assert read_ring(image) == ring(5) and not damage_of(image)
    subprocess.run(["/sbin/debugfs", "-wR", "clri ring", image], check=True)
    assert "ring" in damage_of(image)


def ring(last: int) -> list[int]:
    return [max(0, last - (last - slot) % SLOTS) for slot in range(SLOTS)]


def test_a_backup_must_be_complete_and_of_one_instant() -> None:
    assert not judge_backup("b", [ring(301), ring(300)], 300) and not judge_backup("b", [ring(5)], 0)
    stale = ring(300)
    stale[290 % SLOTS] -= SLOTS
    assert judge_backup("b", [stale], 0) == ["disk 0 of b lacks the numbers [290]"]
    assert "different instants" in judge_backup("b", [ring(300), ring(290)], 0)[0]
    assert judge_backup("b", [ring(300)], 301) == ["b ends with 300, but the guest had flushed 301"]


@pytest.mark.parametrize(
    ("outcome", "finding"),
    [
        (Outcome({1: "n2", 2: "n3"}, [1, 2], ["n3"]), ""),
        (Outcome({1: "n3", 2: "n3"}, [], ["n3"]), "VM 1 starts on n2, not n3"),
        (Outcome({1: "n2"}, [], ["n3"]), "VM 2 starts on another node, but it stayed off"),
        (Outcome({1: "n2", 2: "n2", 3: "n2"}, [], ["n3"]), "VM 3 waits for its node, but it started on n2"),
        (Outcome({1: "n2", 2: "n2"}, [4], ["n3"]), "VM 4 was restarted"),
        (Outcome({1: "n2", 2: "n2"}, [], []), "named the resets ['n3'], not []"),
        (Outcome({1: "n2", 2: "n2"}, [], ["n2", "n3"]), "named the resets ['n3'], not ['n2', 'n3']"),
    ],
)
def test_each_part_of_the_outlook_must_come_true(outcome: Outcome, finding: str) -> None:
    broken = broken_promises(Promise({1: "n2", 2: ANYWHERE}, [3], [4], ["n3"]), outcome)
    assert [finding in text for text in broken] == [True] * bool(finding)


def test_a_disk_may_change_its_format_but_not_its_name() -> None:
    before = {"scsi0": "local:100/vm-100-disk-0.raw"}
    assert not renamed_disks(100, before, {"scsi0": "local:100/vm-100-disk-0.qcow2"})
    assert renamed_disks(100, before, {"scsi0": "local:100/vm-100-disk-1.raw"})
    assert renamed_disks(100, before, {})


def test_a_seed_repeats_its_plan_and_a_long_plan_has_every_step() -> None:
    plan = list(itertools.islice(rounds(7, FAULTS), 300))
    assert plan == list(itertools.islice(rounds(7, FAULTS), 300))
    assert {step.name for round in plan for step in round.operations} == set(OPERATIONS)
    faults = {(round.fault.name, round.interrupt is None) for round in plan if round.fault}
    assert faults == set(itertools.product(FAULTS, (True, False))) - {("two-cuts", False), ("full", True)}


def test_a_stopped_guest_that_may_get_a_better_replica_may_change_where_the_others_start() -> None:
    outlook = {
        "guests": [{"vmid": 773, "target": "n2"}],
        "stopped": [{"vmid": 771, "target": "n3"}],
        "resets": [],
    }
    assert promise_of_crash(outlook, (), ()).starts == {773: "n2"}
    assert promise_of_crash(outlook, (), {771}).starts == {773: ANYWHERE}


def test_every_incident_comes_before_one_is_repeated() -> None:
    assert {step.name for step in itertools.islice(incidents(7, INCIDENTS), len(INCIDENTS))} == {*INCIDENTS}
    assert not list(incidents(7, ()))


def copy(time: int, origin: str = "job", node: str = "n2") -> dict[str, object]:
    return {"copy": f"c{time}", "kind": "copy", "node": node, "time": time, "origin": origin, "job": "772-0"}


def test_a_restore_point_may_go_only_for_newer_ones_or_with_its_job_or_as_the_primary() -> None:
    guest, before = GUESTS[1], [copy(2), copy(1)]
    assert guest.points == 2 and not lost_copies(guest, before, [copy(3), copy(2)])
    assert len(lost_copies(guest, before, [copy(3)])) == 2
    assert not lost_copies(guest, before, [copy(4)], in_disks=[copy(3)["time"]])
    assert len(lost_copies(guest, before, [], in_disks=[copy(3)["time"], copy(4)["time"]])) == 2
    assert len(lost_copies(guest, before, [copy(4, node="n3"), copy(3, node="n3")], hosts=["n3"])) == 2
    assert not lost_copies(guest, before, [], hosts=["n2"])
    assert lost_copies(guest, [copy(1, "former-job")], [], hosts=["n2"])
    assert not lost_copies(guest, before, [], released=["772-0"])


@pytest.mark.parametrize("origin", ["failover", "set-aside", "left"])
def test_any_other_copy_stays_until_the_guest_is_started_from_it(origin: str) -> None:
    guest, before = GUESTS[1], [copy(1, origin)]
    assert lost_copies(guest, before, [copy(3), copy(2)], released=["772-0"], hosts=["n2"])
    assert not lost_copies(guest, before, before) and not lost_copies(guest, before, [], released=["c1"])


def test_a_restore_point_in_a_failed_nodes_disks_goes_only_for_newer_ones_of_its_job() -> None:
    guest, newer = GUESTS[1], [copy(3), copy(2)]
    point, last_state = (copy(1, "failover") | {"kind": kind} for kind in ("restore-point", "last-state"))
    assert not lost_copies(guest, [point], newer)
    assert lost_copies(guest, [last_state], newer)
    assert lost_copies(guest, [point], [copy(3)], released=["772-0"], hosts=["n2"])
    assert lost_copies(guest, [point], [copy(3, "former-job"), copy(2, "former-job")])
    assert lost_copies(guest, [point], [copy(3, node="n3"), copy(2, node="n3")])


def test_a_job_replaces_its_restore_points_only_until_it_is_deleted() -> None:
    kept = [copy(3, "former-job"), copy(2, "former-job")]
    assert not lost_copies(GUESTS[1], [copy(1)], kept)
    assert lost_copies(GUESTS[1], [copy(1, "former-job")], kept)


def test_an_extra_restore_point_goes_with_the_next_run() -> None:
    assert lost_copies(GUESTS[1], [copy(1)], [copy(2)])
    assert not lost_copies(GUESTS[1], [copy(1) | {"note": "kept until the next run"}], [copy(2)])


def test_the_commands_in_a_message_become_requests() -> None:
    message = "stop it (qm stop 7). To use them, run: pvesr recover 7 disks --node n1\nSee 'pvesr copies 7'."
    assert [request_of(command, "n2") for command in commands_in(message)] == [
        ("POST", "/nodes/n2/qemu/7/status/stop", {}),
        ("POST", "/kvorum/copies/7/recover", {"copy": "disks", "node": "n1"}),
        ("GET", "/kvorum/copies/7", {"primary": "1"}),
    ]
