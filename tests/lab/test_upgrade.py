"""Tests that a rolling upgrade from the released version disturbs no guest and loses no stored data.

Three nodes run the released package. While guests run and files are written, one node after the other
installs the package built from this checkout, as docs/upgrade.md describes. The tests then check what was
recorded during the upgrade, and the final state.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from lab_cluster import NODES, address, form
from test_migration import qmp_status, wait_count
from test_move_disk import path_of
from upgrade_world import (
    BROKEN,
    CLONE,
    COMPARED,
    DISKS,
    PASSWORD,
    STOPPED,
    TEMPLATE,
    USER,
    VOLUMES,
    World,
    Written,
    furnish,
    headers,
    install,
    look,
    make_walker,
    writing,
)

from kvorum.lab import Lab
from kvorum.lab.commands import find_deb
from kvorum.lab.demo import Demonstration, Watches
from kvorum.lab.demo_figures import Audit, audit, counts, longest_gap_s
from kvorum.lab.plan import OFFERED, PACKAGES, Plan
from kvorum.lab.rootfs import cached_root, dependencies
from kvorum.store.cluster_log import MAX_LOG_ENTRIES

RELEASE = "kvorum_0.1.0_amd64.deb"
SILENCE_S = 5.0
"""The longest time that a guest may take to answer, with room for a busy machine.

It is also the time limit for a write to /etc/pve, unless the writer's node is being upgraded.
"""
pytestmark = pytest.mark.timeout(900)


def released() -> Path | None:
    """Returns the released package from ``shared/released`` in a folder above the repository, or None."""
    places = (folder / "shared" / "released" / RELEASE for folder in Path(__file__).parents[2].parents)
    return next((place for place in places if place.is_file()), None)


@dataclass
class Seen:
    """The upgraded cluster, and the observations made during the upgrade."""

    world: World
    walker: Demonstration
    before: dict[str, dict[str, object]]
    after: dict[str, dict[str, object]] = field(default_factory=dict)
    processes: dict[str, tuple[int, int]] = field(default_factory=dict)
    """A guest's process id before and after the upgrade of its node."""
    upgrades: dict[str, list[tuple[float, float]]] = field(default_factory=lambda: {n: [] for n in NODES})
    """The start and end of each upgrade, by node, in monotonic seconds."""
    written: dict[str, list[Written]] = field(default_factory=dict)
    counted: Audit | None = None
    silence_s: float = 0.0
    broken_off: tuple[bool, bool] = (False, False)


@pytest.fixture(scope="module")
def old(make_module_lab: Callable[..., Lab]) -> World:
    """A cluster of the released version, with typical user data."""
    package = released()
    if package is None:
        pytest.skip(
            f"an upgrade from the released version is not tested: shared/released/{RELEASE} is missing"
        )
    new = checkout()
    # Install the new package's dependencies now, because the nodes can't download them later.
    packages = sorted({*PACKAGES, *dependencies(new)})
    root = cached_root("node", packages, package, offered=OFFERED)
    return furnish(form(make_module_lab(Plan(4), roots={"node": root})))


def checkout() -> Path:
    """Returns the package built from this checkout."""
    found = find_deb(os.environ.get("KVORUM_LAB_DEB", "auto"))
    assert found is not None, "no package in dist/: run `make deb`"
    return found


@pytest.fixture(scope="module")
def seen(old: World, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Seen]:
    """The cluster after the rolling upgrade."""
    cluster, walker = old.cluster, make_walker(old.cluster)
    with walker.watched(echo_interval_s=0.2) as watches:
        walker.start(watches)
        begun = time.monotonic()
        keep(old, walker.vmid, watches)
        it = Seen(old, walker, look(old))
        with writing(cluster, tmp_path_factory.mktemp("written")) as written:
            upgrade_all(it, watches)
        it.written, it.after = written, look(old)
        it.silence_s = longest_gap_s(watches.echo.arrivals, begun, time.monotonic() - 0.5)
        it.counted = audit(counts(watches.chunks()))
        assert watches.failures() == []
    yield it


def keep(world: World, vmid: int, watches: Watches) -> None:
    """Take a snapshot with the guest's memory and one without."""
    counted = watches.page.fetch()["count"]
    assert isinstance(counted, int)
    world.counted_at_snapshot = counted
    world.cluster.say("n1", "qm", "snapshot", str(vmid), "whole", "--vmstate", "1")
    world.cluster.say("n1", "qm", "snapshot", str(vmid), "disks")


def upgrade_all(it: Seen, watches: Watches) -> None:
    """Upgrades one node after the other, and migrates guests between old and new nodes in both directions."""
    walker = it.walker
    upgrade(it, "n1", walker.vmid)
    downgrade(it, "n1")
    upgrade(it, "n1", walker.vmid)
    move(it, "n1", "n2", watches)  # from new to old
    move_disks(it, "n2", "n1")  # from old to new
    upgrade(it, "n2", walker.vmid)
    move_disks(it, "n1", "n3")  # from new to old
    move(it, "n2", "n3", watches)
    move(it, "n3", "n1", watches)  # from old to new
    break_off(it)


def upgrade(it: Seen, node: str, vmid: int) -> None:
    """Upgrades a node while a guest runs on it, then checks that every node reaches all others."""
    cluster = it.world.cluster
    before = cluster.pid(node, vmid)
    it.upgrades[node].append(install(cluster, node, checkout()))
    cluster.settled()
    it.processes[f"{vmid} on {node}"] = before, cluster.pid(node, vmid)
    assert qmp_status(cluster, node, vmid) == "running"
    reach_all(it.world)


def downgrade(it: Seen, node: str) -> None:
    """Take a node back to the released version while the others have not been upgraded yet."""
    package = released()
    assert package is not None
    it.upgrades[node].append(install(it.world.cluster, node, package, "--allow-downgrades"))
    it.world.cluster.settled()
    reach_all(it.world)


def reach_all(world: World) -> None:
    """Checks that each node serves its page and the status of every node."""
    for node in NODES:
        assert world.ask(node, "GET", "/")[0] == 200
        for other in NODES:
            told = world.get(node, f"/nodes/{other}/status")
            assert isinstance(told, dict) and told["uptime"] > 0


def move(it: Seen, source: str, target: str, watches: Watches) -> None:
    """Migrates the counting guest, whose disk is on the shared storage."""
    leg = it.walker.migrate(source, target, watches)
    assert leg.good, leg


def move_disks(it: Seen, source: str, target: str) -> None:
    """Migrates the guest with local disks."""
    it.world.cluster.say(
        source, "qm", "migrate", str(DISKS), target, "--online", "1", "--with-local-disks", "1"
    )
    assert qmp_status(it.world.cluster, target, DISKS) == "running"


def break_off(it: Seen) -> None:
    """Upgrades n3 in the middle of a migration. Its new daemon has to clean up."""
    cluster = it.world.cluster
    pid = cluster.pid("n3", BROKEN)
    command = ("qm", "migrate", str(BROKEN), "n2", "--online", "1", "--with-local-disks", "1")
    with cluster.following("n3", *command, "--bwlimit", "256") as migration:
        migration.until("disks: transferred")
        upgrade(it, "n3", DISKS)
        ended = migration.end() != 0
    cluster.until("n3", f"! grep -q lock /etc/pve/nodes/n3/qemu-server/{BROKEN}.conf", 60)
    cluster.until_gone("n2", f"/var/lib/vz/images/{BROKEN}", f"/run/qemu-server/{BROKEN}.pid", timeout_s=60)
    assert cluster.traces("n2", BROKEN) == []
    it.broken_off = ended, cluster.lives("n3", pid) and qmp_status(cluster, "n3", BROKEN) == "running"


def test_guests_keep_their_processes_and_lose_no_count(seen: Seen) -> None:
    assert len(seen.processes) == 3
    assert {name: before for name, (before, _) in seen.processes.items()} == {
        name: after for name, (_, after) in seen.processes.items()
    }
    assert seen.counted is not None and seen.counted.is_intact, seen.counted
    print(f"the longest silence of the guest's echoes: {seen.silence_s * 1000:.0f} ms")
    assert seen.silence_s < SILENCE_S


def test_the_cluster_takes_writes_all_the_time_and_keeps_them(seen: Seen) -> None:
    kept = set(seen.world.cluster.say("n2", "ls", "/etc/pve/written").split())
    for node, writes in seen.written.items():
        acknowledged = {f"{node}-{one.number}" for one in writes if not one.why}
        assert acknowledged and acknowledged <= kept
        elsewhere = [one for one in writes if not during(one, seen.upgrades[node])]
        assert [one for one in elsewhere if one.why] == []
        longest = max(one.ended - one.begun for one in elsewhere)
        print(f"{node}: {len(acknowledged)} writes acknowledged, the longest took {longest:.2f} s")
        assert longest < SILENCE_S


def during(one: Written, upgrades: list[tuple[float, float]]) -> bool:
    """Returns whether the write overlapped an upgrade of the writer's node."""
    return any(one.begun < end and one.ended > begin for begin, end in upgrades)


@pytest.mark.parametrize("what", COMPARED)
def test_stored_data_is_unchanged(seen: Seen, what: str) -> None:
    before, after = seen.before[what], seen.after[what]
    assert before
    assert {key: after.get(key) for key in before} == before


def test_the_newest_entries_of_the_clusters_log_are_kept(seen: Seen) -> None:
    """Check that the cluster log still has its entries from before the upgrade.

    Each node keeps only its newest ``MAX_LOG_ENTRIES`` entries, so the upgrade may have pushed older ones
    out. n1 is not checked, because the test downgraded it, and the released version loses its entries at each
    restart.
    """
    for node in ("n2", "n3"):
        before, after = (
            {key: int(key.split()[1]) for key in log if key.startswith(f"{node} ")}
            for log in (seen.before["log"], seen.after["log"])
        )
        oldest = min(after.values()) if len(after) >= MAX_LOG_ENTRIES else 0
        assert before and [key for key, when in before.items() if when > oldest and key not in after] == []


def test_the_new_daemon_cleans_up_an_operation_interrupted_by_the_upgrade(seen: Seen) -> None:
    told_of_its_end, runs_on = seen.broken_off
    assert told_of_its_end and runs_on
    cluster = seen.world.cluster
    cluster.say("n3", "qm", "migrate", str(BROKEN), "n2", "--online", "1", "--with-local-disks", "1")
    assert qmp_status(cluster, "n2", BROKEN) == "running"


def test_old_snapshots_are_rolled_back_with_and_without_memory(seen: Seen) -> None:
    cluster, vmid = seen.world.cluster, seen.walker.vmid
    latest = wait_count(cluster, "n1", vmid)
    cluster.say("n1", "qm", "rollback", str(vmid), "disks", "--start", "1")
    assert qmp_status(cluster, "n1", vmid) == "running"
    cluster.say("n1", "qm", "rollback", str(vmid), "whole")
    assert seen.world.counted_at_snapshot < wait_count(cluster, "n1", vmid) < latest


def test_a_hibernated_linked_clone_resumes_where_it_was(seen: Seen) -> None:
    cluster = seen.world.cluster
    assert cluster.status("n3", CLONE) == "stopped"
    cluster.say("n3", "qm", "resume", str(CLONE))
    counted = wait_count(cluster, "n3", CLONE)
    assert seen.world.counted_at_sleep < counted < seen.world.counted_at_sleep + 60
    assert "its disk" in cluster.fails("n3", "qm", "destroy", str(TEMPLATE))


def test_a_pending_change_and_the_disks_of_each_kind_are_preserved(seen: Seen) -> None:
    cluster = seen.world.cluster
    assert "new memory: 96" in cluster.say("n3", "qm", "pending", str(DISKS))
    cluster.say("n3", "qm", "stop", str(DISKS))
    for volume in VOLUMES.values():
        assert cluster.say("n3", "head", "-c", "10", path_of(volume)) == f"before {DISKS}"
    cluster.say("n3", "qm", "start", str(DISKS))
    assert "cur memory: 96" in cluster.say("n3", "qm", "pending", str(DISKS))


def test_old_tickets_tokens_and_second_factors_stay_valid(seen: Seen) -> None:
    world = seen.world
    for node in NODES:
        assert world.get(node, "/version")
        status, rows = world.ask(
            node, "GET", "/api2/json/cluster/resources?type=vm", Authorization=world.token
        )
        assert status == 200 and isinstance(rows, list) and [row["vmid"] for row in rows] == [STOPPED]
    asked = world.log_in("n2", USER, PASSWORD)
    assert asked.get("NeedTFA") == 1
    answer = {"tfa-challenge": asked["ticket"]}
    done = world.log_in("n3", USER, f"totp:{world.totp.now()}", **answer)
    assert world.ask("n1", "GET", "/api2/json/version", **headers(done))[0] == 200


def test_a_node_of_the_released_version_joins_by_an_old_token_and_is_reported_as_outdated(seen: Seen) -> None:
    cluster = seen.world.cluster
    cluster.until("n2", "! pvecm status | grep 'different versions'")
    link = ("--link0", address(cluster.lab, "n4", 0), "--link1", address(cluster.lab, "n4", 1))
    peer = address(cluster.lab, "n1", 0)
    cluster.say("n4", "pvecm", "add", peer, "--token", seen.world.join_token, *link)
    cluster.settled((*NODES, "n4"))
    cluster.until("n2", "pvecm status | grep -q 'n4 has 0.1.0. Upgrade n4 to '")
    rows = cluster.get("n2", "/cluster/status")
    assert isinstance(rows, list)
    assert {row["name"]: row["pveversion"] for row in rows if row["type"] == "node"}["n4"] == "kvorum/0.1.0"
