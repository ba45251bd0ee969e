"""Tests the plan of "Protect"."""

from __future__ import annotations

import time
from dataclasses import replace
from typing import Any

import pytest

from kvorum.core.findings import Finding
from kvorum.core.guest_types import GuestType
from kvorum.core.sections import Section, parse
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Code, Verdict, local_disks
from kvorum.guests.placement.affinity import NodeAffinity, ResourceAffinity, Rule, compile_rules
from kvorum.guests.placement.model import Usage
from kvorum.ha.manager.round import Facts
from kvorum.ha.model import Node, Resource
from kvorum.monitoring.verdict import verdict
from kvorum.replication.records.config import Job
from kvorum.storage.model import StorageStatus
from kvorum.workflows.protect.budget import Room
from kvorum.workflows.protect.facts import ClusterFacts, GuestFacts, Storage, Surveyed
from kvorum.workflows.protect.model import Backup, Choices, GuestPlan
from kvorum.workflows.protect.plan import plan
from kvorum.workflows.protect.storages import backup_storage

GIB, NOW = 1 << 30, time.mktime((2026, 3, 13, 12, 0, 0, 0, 0, -1))
CLUSTER = ClusterFacts({"n1": 64, "n2": 64, "n3": 128}, {}, (), (), lambda path, privilege: True, NOW)
LOCAL, NAS = Storage("local", is_shared=False), Storage("nas", is_shared=True)
DISK = "scsi0: local:100/vm-100-disk-0.qcow2,size=8G"


def guest(text: str = DISK, found: dict[str, Finding] | None = None, **facts: Any) -> GuestFacts:
    type = GuestType.CONTAINER if "rootfs" in text else GuestType.VM
    config = parse_config(100, f"{text}\n", type.config_path("n1", 100))
    findings = {node: (finding,) for node, finding in (found or {}).items()}
    failovers = {node: Verdict(config, findings.get(node, ())) for node in ("n2", "n3")}
    usual = GuestFacts(config, "n1", local_disks(config, {"nas"}), failovers=failovers, storages=[LOCAL, NAS])
    return replace(usual, **facts)


def planned(facts: GuestFacts, cluster: ClusterFacts = CLUSTER, **choices: Any) -> GuestPlan:
    return plan([facts], cluster, Choices(**choices)).guests[0]


def job(options: str) -> Section:
    return parse("vzdump: nightly\n" + "".join(f"\t{line}\n" for line in options.split(";")))[0]


def test_the_defaults_choose_the_largest_node_and_a_storage_away_from_the_disks() -> None:
    result = planned(guest())
    assert [step.kind for step in result.steps()] == ["add-job", "replicate", "manage", "schedule", "back-up"]
    assert (result.targets, result.storages, result.backup.warnings) == (["n3", "n2"], ["nas", "local"], [])
    assert result.steps()[-1].settings["remove"] == "0"


def test_replicas_are_spread_by_the_nodes_memory_and_avoid_a_node_that_could_not_start_the_guest() -> None:
    plans = plan([guest()] * 6, CLUSTER, Choices()).guests
    assert sorted(each.replica.steps[0].settings["target"] for each in plans) == ["n2"] * 2 + ["n3"] * 4
    assert planned(guest(found={"n3": Finding(Code.BRIDGE, "no vmbr1", "add it")})).targets == ["n2", "n3"]


def with_rule(rule: Rule) -> ClusterFacts:
    resources = {"vm:101": Resource("vm:101", node="n3")}
    return replace(CLUSTER, ha=Facts({}, resources, compile_rules([rule], CLUSTER.memory)))


def test_no_replica_is_planned_on_a_node_that_a_strict_rule_forbids() -> None:
    cluster = with_rule(NodeAffinity("rack", frozenset({"vm:100"}), {"n1": 0, "n2": 0}, strict=True))
    managed = guest(ha_state="started")
    result = planned(managed, cluster)
    assert (result.targets, result.replica.steps[0].settings["target"]) == (["n2"], "n2")
    without_n2 = replace(cluster, memory={"n1": 64, "n3": 64})
    for refused in (planned(managed, cluster, target="n3"), planned(managed, without_n2)):
        obstacle = refused.replica.obstacle
        assert obstacle is not None and (obstacle.code, obstacle.value) == ("ruled-out", "n3")


@pytest.mark.parametrize(
    "cluster",
    [
        with_rule(NodeAffinity("near", frozenset({"vm:100"}), {"n2": 1})),
        with_rule(ResourceAffinity("apart", frozenset({"vm:100", "vm:101"}), together=False)),
        replace(CLUSTER, ha=Facts({"n3": Node("n3", has_watchdog=False)}, {})),
        replace(CLUSTER, ha=Facts({"n3": Node("n3", capacity=Usage(8, GIB))}, {})),
    ],
)
def test_the_replica_goes_to_the_node_that_ha_would_choose(cluster: ClusterFacts) -> None:
    assert planned(guest(f"{DISK}\nmemory: 2048"), cluster).targets == ["n2", "n3"]


def room(free_gib: int) -> Room:
    return Room(StorageStatus(total=1024 * GIB, used=(1024 - free_gib) * GIB, avail=free_gib * GIB))


def test_backups_beside_the_disks_and_too_little_space_for_the_callers_retention_are_named() -> None:
    one = guest(storages=[LOCAL], surveyed=Surveyed(data_bytes=10 * GIB))
    assert [each.code for each in planned(one).backup.warnings] == ["same-storage"]
    cluster, choices = (
        replace(CLUSTER, rooms={("n1", "local"): room(200)}),
        Choices(retention="keep-daily=11"),
    )
    plans = [plan([one] * count, cluster, choices) for count in (1, 2)]
    assert [(each.space[0].need // GIB, each.space[0].fits) for each in plans] == [(120, True), (240, False)]
    assert {each.backup.steps[0].settings["prune-backups"] for each in plans[1].guests} == {"keep-daily=11"}
    (space,) = plan(
        [replace(one, storages=[Storage("pbs", True, deduplicates=True)])], CLUSTER, Choices()
    ).space
    assert (space.need, space.node) == (15 * GIB, None)


LACKS_LOCAL = Finding(Code.STORAGE, "no storage", "add it", value="local")
BIND = Finding(Code.PATH, "bound", "share it", "mp0", "/srv")
NO_BRIDGE = Finding(Code.BRIDGE, "no vmbr1", "add it")


@pytest.mark.parametrize(
    ("facts", "replica", "ha"),
    [
        (guest(failovers={}), "alone", "alone"),
        (guest(f"{DISK}\ntemplate: 1"), "template", "template"),
        (guest(f"{DISK},replicate=0"), "excluded", "excluded"),
        (guest(f"{DISK}\nscsi1: local:100/vm-100-disk-1.raw,replicate=0"), "chosen", "excluded"),
        (guest(without_snapshots=frozenset({"local"})), "no-snapshots", "needs-replica"),
        (guest(found={"n2": LACKS_LOCAL, "n3": LACKS_LOCAL}), "no-target", "needs-replica"),
        (guest(found={"n2": NO_BRIDGE, "n3": NO_BRIDGE}), "chosen", "unfit"),
        (guest("rootfs: nas:100/vm-100-disk-0.raw", {"n2": BIND, "n3": BIND}), "needless", "bound"),
        (guest(jobs=[Job("100-0", 100, "n2", "n1", None, disabled=True)]), "offered", "needs-replica"),
        (guest(leaves_majority=False), "chosen", "offered"),
        (guest(has_replica=True, ha_state="started"), "done", "done"),
    ],
)
def test_what_would_fail_or_do_harm_is_not_chosen(facts: GuestFacts, replica: str, ha: str) -> None:
    result = planned(facts)
    parts = (result.replica, result.ha)
    assert [part.obstacle.code if part.obstacle else part.state for part in parts] == [replica, ha]


TO_N2 = Job("100-0", 100, "n2", "n1", None)
WITHOUT_N2 = replace(CLUSTER, memory={"n1": 64, "n3": 64})


def test_a_guest_whose_target_is_offline_gets_a_replica_on_another_node() -> None:
    replica = planned(guest(jobs=[TO_N2]), WITHOUT_N2).replica
    steps = [(step.kind, step.job, step.settings["target"]) for step in replica.steps]
    assert (replica.state, steps) == ("chosen", [("add-job", "100-1", "n3"), ("replicate", "100-1", "n3")])
    assert [(each.code, each.value) for each in replica.warnings] == [("target-offline", "n2")]


def test_an_offline_target_neither_enables_a_disabled_job_nor_serves_ha() -> None:
    disabled = Job("100-1", 100, "n3", "n1", None, disabled=True)
    result = planned(guest(jobs=[TO_N2, disabled]), WITHOUT_N2)
    assert (result.replica.state, result.replica.steps[0].kind) == ("offered", "enable-job")
    assert result.ha.obstacle is not None and result.ha.obstacle.code == "needs-replica"
    obstacle = planned(guest(jobs=[TO_N2]), replace(CLUSTER, memory={"n1": 64})).replica.obstacle
    assert obstacle is not None and (obstacle.code, obstacle.value) == ("offline", "n2")


@pytest.mark.parametrize(
    ("level", "state", "count"), [("broken", "broken", 1), ("gap", "done", 1), ("fine", "done", 0)]
)
def test_a_part_without_steps_repeats_what_the_verdict_objects_to(level: str, state: str, count: int) -> None:
    findings = {"ha": [verdict.Statement(verdict.Code.HA_STAYS_OFF, verdict.Level(level))]}
    ha = planned(guest(has_replica=True, ha_state="started", findings=findings)).ha
    assert (ha.state, len(ha.findings)) == (state, count)


def test_a_guest_joins_only_a_job_that_does_exactly_the_same() -> None:
    settings = planned(guest()).backup.steps[0].settings
    same = ";".join(f"{key} {value}" for key, value in settings.items())
    jobs = {f"{same};vmid 7": "nightly", f"{same};vmid 7;node n1": None, f"{same};pool a": None}
    jobs["vmid 7;storage nas;schedule 02:00"] = None
    for options, joined in jobs.items():
        assert planned(guest(), replace(CLUSTER, backup_jobs=[job(options)])).backup.steps[0].job == joined


AWAY = Storage("away", is_shared=True, deduplicates=True, is_offsite=True)


def with_offsite(options: str) -> ClusterFacts:
    return replace(CLUSTER, backup_jobs=[job(f"{options};vmid 7;offsite-storage away")])


@pytest.mark.parametrize("joins", [True, False])
def test_a_guest_gets_the_place_off_site_of_the_other_guests_whether_it_joins_their_job_or_not(
    joins: bool,
) -> None:
    settings = planned(guest()).backup.steps[0].settings | ({} if joins else {"schedule": "sat 03:00"})
    cluster = with_offsite(";".join(f"{key} {value}" for key, value in settings.items()))
    one = guest(storages=[LOCAL, NAS, AWAY])
    backup = planned(one, cluster).backup
    assert [step.settings["offsite-storage"] for step in backup.steps] == ["away", "away"]
    assert (backup.steps[0].job, backup.warnings) == ("nightly" if joins else None, [])
    for choices in ({"has_offsite": False}, {"storage": "away"}):
        backup = planned(one, cluster, **choices).backup
        assert "offsite-storage" not in backup.steps[0].settings and not backup.warnings


def test_a_container_avoids_a_file_server_from_which_its_backups_cannot_get_off_site() -> None:
    cluster = with_offsite("storage nas;schedule 02:00")
    storages = [replace(LOCAL, repository="/var/lib/vz/dump/restic"), NAS, AWAY]
    container = guest("rootfs: local:100/vm-100-disk-0.raw,size=8G", storages=storages)

    def places(one: GuestFacts, facts: ClusterFacts = cluster, **choices: Any) -> tuple[str, str | None]:
        steps = planned(one, facts, **{"is_incremental": True, **choices}).backup.steps
        settings = next(step.settings for step in steps if step.kind == "schedule")
        return settings["storage"], settings.get("offsite-storage")

    assert places(container) == ("local-restic", "away")
    assert places(guest(storages=storages)) == ("nas", "away")
    # The file server stays first where leaving it would gain nothing.
    assert places(container, CLUSTER) == ("nas", None)
    assert places(container, replace(cluster, without_restic=frozenset({"n1"}))) == ("nas", None)
    for choices in ({"has_offsite": False}, {"is_incremental": False}, {"storage": "nas"}):
        assert places(container, **choices) == ("nas", None)


def test_a_guest_that_cannot_get_the_place_off_site_is_told_so() -> None:
    cluster, storages = with_offsite("storage nas;schedule 02:00"), [NAS, AWAY]
    barred = replace(cluster, may=lambda path, privilege: path != "/storage/away")
    for one, facts, code in (
        (guest(storages=[NAS]), cluster, "offsite-barred"),
        (guest(storages=storages), barred, "offsite-barred"),
        (guest("rootfs: local:100/vm-100-disk-0.raw,size=8G", storages=storages), cluster, "offsite-tar"),
    ):
        backup = planned(one, facts).backup
        assert [each.code for each in backup.warnings] == [code]
        assert not any("offsite-storage" in step.settings for step in backup.steps)


@pytest.mark.parametrize(
    ("hours", "failed", "state"), [(9, False, "done"), (9, True, "chosen"), (11, False, "chosen")]
)
def test_a_guest_with_a_job_is_backed_up_unless_the_last_run_has_left_a_backup(
    hours: int, failed: bool, state: str
) -> None:
    backup = Backup(node="n1", volid="nas:backup/a", vmid=100, ctime=int(NOW) - hours * 3600, protected=False)
    nightly = job("vmid 100;storage nas;schedule 02:00")
    result = planned(guest(backup_job=nightly, backup_failed=failed, surveyed=Surveyed(backups=[backup])))
    assert result.backup.state == state
    assert "schedule" not in [step.kind for step in result.steps()]


@pytest.mark.parametrize("has_older_nodes", [False, True])
def test_existing_backups_are_pinned_only_while_an_older_node_could_prune_them(has_older_nodes: bool) -> None:
    backup = Backup(node="n1", volid="nas:backup/a", vmid=100, ctime=1, protected=False)
    cluster = replace(CLUSTER, has_older_nodes=has_older_nodes)
    steps = planned(guest(surveyed=Surveyed(backups=[backup])), cluster).steps()
    assert [step.volumes for step in steps if step.kind == "keep"] == [["nas:backup/a"]] * has_older_nodes


@pytest.mark.parametrize(("failed", "state"), [(False, "done"), (True, "blocked")])
def test_a_job_that_writes_to_a_folder_is_not_done_if_it_has_failed(failed: bool, state: str) -> None:
    nightly = job("vmid 100;dumpdir /srv/dump;schedule 02:00")
    assert planned(guest(backup_job=nightly, backup_failed=failed)).backup.state == state


@pytest.mark.parametrize("has_replica", [True, False])
def test_a_job_to_a_node_that_a_strict_rule_forbids_does_not_count(has_replica: bool) -> None:
    cluster = with_rule(NodeAffinity("rack", frozenset({"vm:100"}), {"n1": 0, "n3": 0}, strict=True))
    steps = planned(guest(ha_state="started", jobs=[TO_N2], has_replica=has_replica), cluster).replica.steps
    assert [(step.kind, step.settings["target"]) for step in steps] == [
        ("add-job", "n3"),
        ("replicate", "n3"),
    ]


def test_without_a_shared_storage_two_nodes_keep_the_tested_backups_and_both_count_the_space() -> None:
    rooms = {("n1", "local"): room(200), ("n2", "local"): room(50), ("n3", "local"): room(50)}
    one = guest(storages=[replace(LOCAL, nodes=("n1", "n2", "n3"))], surveyed=Surveyed(data_bytes=10 * GIB))
    whole = plan([one], replace(CLUSTER, rooms=rooms), Choices(retention="keep-daily=11"))
    schedule, first, test = whole.guests[0].backup.steps
    assert schedule.settings["second-node"] == first.settings["second-node"] == "auto"
    assert (first.text, test.kind, whole.guests[0].backup.warnings) == ("back up on n1 and n2", "test", [])
    assert [(each.node, each.need // GIB, each.fits) for each in whole.space] == [
        ("n1", 120, True),
        ("n2", 120, False),
    ]
    plain = planned(one, has_twins=False, tests=False)
    assert ["second-node" in step.settings for step in plain.backup.steps] == [False, False]


def test_what_a_guest_does_not_need_is_set_up_only_on_request() -> None:
    result = planned(guest(waived=("ha", "backup")), wanted={"backup": True})
    assert (result.ha.state, result.backup.state) == ("needless", "chosen")


def histories(
    guests: list[GuestFacts], free_gib: int = 900, choices: Choices | None = None, **facts: Any
) -> list[tuple[str, list[str]]]:
    """Returns the rules and the warnings of each guest's new job. Its target n2 has a storage of 1 TiB."""
    cluster = replace(CLUSTER, rooms={("n2", "local"): room(free_gib)}, **facts)
    plans = plan(guests, cluster, replace(choices or Choices(), target="n2")).guests
    return [
        (each.replica.steps[0].settings.get("prune-points", ""), [w.code for w in each.replica.warnings])
        for each in plans
    ]


A_DAY, NO_ROOM = ("keep-hourly=24", list[str]()), ("", ["no-room-for-history"])


def test_a_day_of_history_gets_only_the_space_that_all_replicas_and_backups_leave() -> None:
    assert histories([guest()], 24) == [A_DAY]  # 8 GiB twice, and twice the reserve
    assert histories([guest()], 23) == [NO_ROOM]
    assert histories([guest()] * 3, 40) == [A_DAY, NO_ROOM, NO_ROOM]
    sparse = Surveyed(data_bytes=GIB, disk_bytes={"local:100/vm-100-disk-0.qcow2": GIB})
    assert histories([guest(surveyed=sparse)], 10) == [A_DAY]
    twins = guest(surveyed=sparse, storages=[replace(LOCAL, nodes=("n1", "n2"))])
    assert histories([twins], 28) + histories([twins], 29) == [NO_ROOM, A_DAY]


def test_only_a_large_disk_whose_replica_is_qcow2_keeps_fewer() -> None:
    guests = [guest(), guest(f"{DISK}\nscsi1: local:100/vm-100-disk-1.raw,size=200G")]
    assert histories(guests) == [A_DAY, A_DAY]
    fewer = ("keep-hourly=3", ["large-qcow2"])
    assert histories(guests, qcow2_storages=frozenset({"local"})) == [A_DAY, fewer]


def test_the_callers_rules_win() -> None:
    assert histories([guest()], 12, Choices(prune_points="keep-daily=7")) == [("keep-daily=7", [])]
    assert histories([guest()], choices=Choices(prune_points="keep-last=1")) == [("", [])]
    (step,) = planned(guest(jobs=[TO_N2]), prune_points="keep-daily=7").replica.steps
    assert (step.kind, step.settings) == ("replicate", {"target": "n2"})


def test_a_new_job_does_not_write_to_the_place_off_site() -> None:
    away = Storage("away", True, deduplicates=True, is_offsite=True)
    assert backup_storage(replace(guest(), storages=[away, LOCAL]), CLUSTER, Choices()) is LOCAL


def test_a_running_guest_starts_with_its_node_unless_the_user_has_chosen() -> None:
    def gets_onboot(text: str = DISK, cluster: ClusterFacts = CLUSTER, **choices: Any) -> bool:
        return planned(guest(text, surveyed=Surveyed(is_running=True)), cluster, **choices).onboot is not None

    assert gets_onboot() and planned(guest()).onboot is None
    assert not gets_onboot(f"{DISK}\nonboot: 0") and not gets_onboot(f"{DISK}\nonboot: 1")
    assert not gets_onboot(wanted={"replica": False, "ha": False, "backup": False})
    assert not gets_onboot(cluster=replace(CLUSTER, may=lambda path, right: right != "VM.Config.Options"))
