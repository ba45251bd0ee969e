"""Tests that an upgrade from the last release disturbs no guest and loses no data.

Three nodes run the released package. While guests run and files are written, one node after the other
installs the package built from this checkout, as docs/upgrade.md describes. The tests then check what was
recorded during the upgrade, and the final state.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import pytest
from lab_cluster import NODES, address, form
from lab_guest import qmp_status, wait_count
from lab_volumes import path_of
from upgrade_world import (
    CLONE,
    COMPARED,
    DISKS,
    INTERRUPTED,
    LAST_RELEASE,
    PASSWORD,
    STOPPED,
    TEMPLATE,
    USER,
    VOLUMES,
    TimedWrite,
    World,
    checkout,
    headers,
    install,
    make_counting_guest,
    populate,
    read_stored_data,
    released,
    released_roots,
    writing,
)

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import Demonstration, Watches
from kvorum.devtools.lab.demo_figures import Audit, audit, counts, longest_gap_s
from kvorum.devtools.lab.plan import Plan
from kvorum.store.cluster_log import MAX_LOG_ENTRIES

SILENCE_S = 5.0
"""The longest time that a guest may take to answer, with room for a busy machine.

It is also the time limit for a write to /etc/pve, unless the writer's node is being upgraded.
"""
pytestmark = pytest.mark.timeout(1800)


@dataclass
class UpgradeRecord:
    """The upgraded cluster, and the observations made during the upgrade."""

    world: World
    counter: Demonstration
    before: dict[str, dict[str, object]]
    after: dict[str, dict[str, object]] = field(default_factory=dict)
    processes: dict[str, tuple[int, int]] = field(default_factory=dict)
    """A guest's process id before and after the upgrade of its node."""
    upgrades: dict[str, list[tuple[float, float]]] = field(default_factory=lambda: {n: [] for n in NODES})
    """The start and end of each upgrade, by node, in monotonic seconds."""
    written: dict[str, list[TimedWrite]] = field(default_factory=dict)
    counted: Audit | None = None
    silence_s: float = 0.0
    interrupted_migration: tuple[bool, bool] = (False, False)


@pytest.fixture(scope="module")
def old(make_module_lab: Callable[..., Lab]) -> Iterator[World]:
    """A cluster of the released version, with typical user data."""
    lab = make_module_lab(Plan(4), roots=released_roots(LAST_RELEASE))
    try:
        yield populate(form(lab))
    finally:
        lab.down()


@pytest.fixture(scope="module")
def upgraded(old: World, tmp_path_factory: pytest.TempPathFactory) -> Iterator[UpgradeRecord]:
    """The cluster after the rolling upgrade."""
    cluster, counter = old.cluster, make_counting_guest(old.cluster)
    with counter.watched(echo_interval_s=0.2) as watches:
        counter.start(watches)
        start = time.monotonic()
        take_snapshots(old, counter.vmid, watches)
        record = UpgradeRecord(old, counter, read_stored_data(old))
        with writing(cluster, tmp_path_factory.mktemp("written")) as written:
            upgrade_all(record, watches)
        record.written, record.after = written, read_stored_data(old)
        record.silence_s = longest_gap_s(watches.echo.arrivals, start, time.monotonic() - 0.5)
        record.counted = audit(counts(watches.chunks()))
        assert watches.failures() == []
    yield record


def take_snapshots(world: World, vmid: int, watches: Watches) -> None:
    """Take a snapshot with the guest's memory and one without."""
    counted = watches.page.fetch()["count"]
    assert isinstance(counted, int)
    world.counted_at_snapshot = counted
    world.cluster.run_ok("n1", "qm", "snapshot", str(vmid), "whole", "--vmstate", "1")
    world.cluster.run_ok("n1", "qm", "snapshot", str(vmid), "disks")


def upgrade_all(record: UpgradeRecord, watches: Watches) -> None:
    """Upgrades one node after the other, and migrates guests in both directions."""
    counter = record.counter
    upgrade(record, "n1", counter.vmid)
    downgrade(record, "n1")
    upgrade(record, "n1", counter.vmid)
    move(record, "n1", "n2", watches)  # from new to old
    move_disks(record, "n2", "n1")  # from old to new
    upgrade(record, "n2", counter.vmid)
    move_disks(record, "n1", "n3")  # from new to old
    move(record, "n2", "n3", watches)
    move(record, "n3", "n1", watches)  # from old to new
    upgrade_during_migration(record, DISKS)


def upgrade(record: UpgradeRecord, node: str, vmid: int) -> None:
    """Upgrades a node while a guest runs on it, then checks that every node reaches all others."""
    cluster = record.world.cluster
    before = cluster.pid(node, vmid)
    record.upgrades[node].append(install(cluster, node, checkout()))
    cluster.settled()
    record.processes[f"{vmid} on {node}"] = before, cluster.pid(node, vmid)
    assert qmp_status(cluster, node, vmid) == "running"
    check_all_reachable(record.world)


def downgrade(record: UpgradeRecord, node: str) -> None:
    """Take a node back to the released version while the others have not been upgraded yet."""
    package = released(LAST_RELEASE)
    record.upgrades[node].append(install(record.world.cluster, node, package, "--allow-downgrades"))
    record.world.cluster.settled()
    check_all_reachable(record.world)


def check_all_reachable(world: World) -> None:
    """Checks that each node serves its page and the status of every node."""
    for node in NODES:
        assert world.send(node, "GET", "/")[0] == 200
        for other in NODES:
            status = world.get(node, f"/nodes/{other}/status")
            assert isinstance(status, dict) and status["uptime"] > 0


def move(record: UpgradeRecord, source: str, target: str, watches: Watches) -> None:
    """Migrates the counting guest, whose disk is on the shared storage."""
    leg = record.counter.migrate(source, target, watches)
    assert leg.succeeded, leg


def move_disks(record: UpgradeRecord, source: str, target: str) -> None:
    """Migrates the guest with local disks."""
    record.world.cluster.run_ok(
        source, "qm", "migrate", str(DISKS), target, "--online", "1", "--with-local-disks", "1"
    )
    assert qmp_status(record.world.cluster, target, DISKS) == "running"


def upgrade_during_migration(record: UpgradeRecord, vmid: int) -> None:
    """Upgrades n3, which runs ``vmid``, in the middle of a migration. Its new daemon has to clean up."""
    cluster = record.world.cluster
    pid = cluster.pid("n3", INTERRUPTED)
    command = ("qm", "migrate", str(INTERRUPTED), "n2", "--online", "1", "--with-local-disks", "1")
    with cluster.following("n3", *command, "--bwlimit", "256") as migration:
        migration.until("disks: transferred")
        upgrade(record, "n3", vmid)
        ended = migration.end() != 0
    cluster.until("n3", f"! grep -q lock /etc/pve/nodes/n3/qemu-server/{INTERRUPTED}.conf", 60)
    cluster.until_gone(
        "n2", f"/var/lib/vz/images/{INTERRUPTED}", f"/run/qemu-server/{INTERRUPTED}.pid", timeout_s=60
    )
    assert cluster.traces("n2", INTERRUPTED) == []
    record.interrupted_migration = (
        ended,
        cluster.is_alive("n3", pid) and qmp_status(cluster, "n3", INTERRUPTED) == "running",
    )


def test_guests_keep_their_processes_and_lose_no_count(upgraded: UpgradeRecord) -> None:
    assert len(upgraded.processes) == 3
    assert {name: before for name, (before, _) in upgraded.processes.items()} == {
        name: after for name, (_, after) in upgraded.processes.items()
    }
    assert upgraded.counted is not None and upgraded.counted.is_intact, upgraded.counted
    print(f"the longest silence of the guest's echoes: {upgraded.silence_s * 1000:.0f} ms")
    assert upgraded.silence_s < SILENCE_S


def test_the_cluster_takes_writes_all_the_time_and_keeps_them(upgraded: UpgradeRecord) -> None:
    stored = set(upgraded.world.cluster.run_ok("n2", "ls", "/etc/pve/written").split())
    for node, writes in upgraded.written.items():
        acknowledged = {f"{node}-{write.number}" for write in writes if not write.error}
        assert acknowledged and acknowledged <= stored
        elsewhere = [write for write in writes if not during(write, upgraded.upgrades[node])]
        assert [write for write in elsewhere if write.error] == []
        longest = max(write.ended_at - write.started_at for write in elsewhere)
        print(f"{node}: {len(acknowledged)} writes acknowledged, the longest took {longest:.2f} s")
        assert longest < SILENCE_S


def during(write: TimedWrite, upgrades: list[tuple[float, float]]) -> bool:
    """Returns whether the write overlapped an upgrade of the writer's node."""
    return any(write.started_at < end and write.ended_at > begin for begin, end in upgrades)


@pytest.mark.parametrize("category", COMPARED)
def test_stored_data_is_unchanged(upgraded: UpgradeRecord, category: str) -> None:
    before, after = upgraded.before[category], upgraded.after[category]
    assert before
    assert {key: after.get(key) for key in before} == before


def test_the_newest_entries_of_the_clusters_log_are_kept(upgraded: UpgradeRecord) -> None:
    """Check that the cluster log still has its entries from before the upgrade.

    Each node keeps only its newest ``MAX_LOG_ENTRIES`` entries, so the upgrade may have pushed older ones
    out.
    """
    for node in NODES:
        before, after = (
            {key: int(key.split()[1]) for key in log if key.startswith(f"{node} ")}
            for log in (upgraded.before["log"], upgraded.after["log"])
        )
        oldest = min(after.values()) if len(after) >= MAX_LOG_ENTRIES else 0
        assert before and [key for key, when in before.items() if when > oldest and key not in after] == []


def test_the_new_daemon_cleans_up_an_operation_interrupted_by_the_upgrade(upgraded: UpgradeRecord) -> None:
    migration_failed, still_runs = upgraded.interrupted_migration
    assert migration_failed and still_runs
    cluster = upgraded.world.cluster
    cluster.run_ok("n3", "qm", "migrate", str(INTERRUPTED), "n2", "--online", "1", "--with-local-disks", "1")
    assert qmp_status(cluster, "n2", INTERRUPTED) == "running"


def test_old_snapshots_are_rolled_back_with_and_without_memory(upgraded: UpgradeRecord) -> None:
    cluster, vmid = upgraded.world.cluster, upgraded.counter.vmid
    latest = wait_count(cluster, "n1", vmid)
    cluster.run_ok("n1", "qm", "rollback", str(vmid), "disks", "--start", "1")
    assert qmp_status(cluster, "n1", vmid) == "running"
    cluster.run_ok("n1", "qm", "rollback", str(vmid), "whole")
    assert upgraded.world.counted_at_snapshot < wait_count(cluster, "n1", vmid) < latest


def test_a_hibernated_linked_clone_resumes_where_it_was(upgraded: UpgradeRecord) -> None:
    cluster = upgraded.world.cluster
    assert cluster.status("n3", CLONE) == "stopped"
    cluster.run_ok("n3", "qm", "resume", str(CLONE))
    counted = wait_count(cluster, "n3", CLONE)
    assert upgraded.world.counted_at_sleep < counted < upgraded.world.counted_at_sleep + 60
    assert "its disk" in cluster.fails("n3", "qm", "destroy", str(TEMPLATE))


def test_a_pending_change_and_the_disks_of_each_kind_are_preserved(upgraded: UpgradeRecord) -> None:
    cluster = upgraded.world.cluster
    assert "new memory: 96" in cluster.run_ok("n3", "qm", "pending", str(DISKS))
    cluster.run_ok("n3", "qm", "stop", str(DISKS))
    for volume in VOLUMES.values():
        assert cluster.run_ok("n3", "head", "-c", "10", path_of(volume)) == f"before {DISKS}"
    cluster.run_ok("n3", "qm", "start", str(DISKS))
    assert "cur memory: 96" in cluster.run_ok("n3", "qm", "pending", str(DISKS))


def test_old_tickets_tokens_and_second_factors_stay_valid(upgraded: UpgradeRecord) -> None:
    world = upgraded.world
    for node in NODES:
        assert world.get(node, "/version")
        status, rows = world.send(
            node, "GET", "/api2/json/cluster/resources?type=vm", Authorization=world.token
        )
        assert status == 200 and isinstance(rows, list) and [row["vmid"] for row in rows] == [STOPPED]
    challenge = world.log_in("n2", USER, PASSWORD)
    assert challenge.get("NeedTFA") == 1
    answer = {"tfa-challenge": challenge["ticket"]}
    login = world.log_in("n3", USER, f"totp:{world.totp.now()}", **answer)
    assert world.send("n1", "GET", "/api2/json/version", **headers(login))[0] == 200


def test_a_node_joins_by_an_old_token_and_an_older_release_needs_its_upgrade_first(
    upgraded: UpgradeRecord,
) -> None:
    cluster = upgraded.world.cluster
    cluster.until("n2", "! pvecm status | grep 'different versions'")
    link = ("--link0", address(cluster.lab, "n4", 0), "--link1", address(cluster.lab, "n4", 1))
    peer = address(cluster.lab, "n1", 0)
    join = ("pvecm", "add", peer, "--token", upgraded.world.join_token, *link)
    assert "of the join protocol, this node uses version 2; upgrade the older" in cluster.fails("n4", *join)
    install(cluster, "n4", checkout())
    cluster.run_ok("n4", *join)
    cluster.settled((*NODES, "n4"))
