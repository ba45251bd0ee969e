"""Tests a rolling upgrade from the released version 0.2.0, with HA and replication on.

The nodes are upgraded in the order n3, n1, n2. The online node with the lowest number is HA's manager, so
managers of both versions get to decide a failover. n2 stays up until the last node is upgraded, and so keeps
the guests whose replicas only 0.2.0 has written.

The guests are paused. A *mark* is one byte value that the test writes to each disk of a guest through QEMU.
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Callable
from typing import Any

import pytest
from lab_cluster import NODES, SHARED, form
from test_ha import has_rebooted
from test_move_disk import path_of
from test_replication import sent_mib
from test_shutdowns import DAEMONS, resets, run_until_off
from upgrade_world import World, checkout, install, logged_in, released_roots

from kvorum.lab import Lab
from kvorum.lab.plan import Plan

pytestmark = [
    pytest.mark.skipif(not os.environ.get("KVORUM_SOAK"), reason="six failovers: with KVORUM_SOAK=1"),
    pytest.mark.timeout(2400),
]
RELEASE = "kvorum_0.2.0_amd64.deb"
TO_OLD, TO_NEW, STAYS = TRAVELLERS = 801, 802, 803
"""The guests that fail over in the mixed cluster. Two of them migrate first."""
FAILED, STALE = 811, 812
"""The guests that fail over from n3 to n2 under 0.2.0. The only replica of ``STALE`` is from before that."""
VETERAN = 813
"""A guest whose replicas 0.2.0 makes, and which first fails over after the upgrade."""
KEPT, RESTORED = 821, 822
"""A guest with a backup and a replica without a job, and the guest that is restored from this backup."""
FIRST, REPLICATED, LAST_STATE, AFTER_FAILOVER, LOST = 1, 2, 3, 4, 255
"""Marks. ``LAST_STATE`` and ``LOST`` are never replicated."""
WAIT_S = 180.0


# Guests and their marks


def create(world: World, node: str, vmid: int, *targets: str, raw: bool = True) -> None:
    """Starts a guest with 4 MiB of data on each disk. Its jobs run only on request."""
    cluster, formats = world.cluster, ("qcow2", "raw") if raw else ("qcow2",)
    drives = [word for n, each in enumerate(formats) for word in (f"--scsi{n}", f"local:0.01,format={each}")]
    cluster.create(node, vmid, "--freeze", "1", "--startup", "down=1", "--start", "1", *drives)
    write(world, node, vmid, 7, "1M 4M")
    write(world, node, vmid, FIRST)
    for number, target in enumerate(targets):
        job = {"id": f"{vmid}-{number}", "type": "local", "target": target}
        post(world, node, "/cluster/replication", **job, schedule="2099-1-1", points="3")
        cluster.run_ok(node, "pvesr", "run", job["id"])


def post(world: World, node: str, path: str, **fields: str) -> None:
    status, data = world.send(node, "POST", f"/api2/json{path}", fields)
    assert status == 200, (path, status, data)


def config(world: World, node: str, vmid: int) -> dict[str, Any]:
    settings = world.get(node, f"/nodes/{node}/qemu/{vmid}/config")
    assert isinstance(settings, dict)
    return settings


def volumes(world: World, node: str, vmid: int) -> dict[str, str]:
    settings = config(world, node, vmid)
    return {key: settings[key].split(",")[0] for key in ("scsi0", "scsi1") if key in settings}


def write(world: World, node: str, vmid: int, byte: int, where: str = "64k 64k") -> None:
    for key in volumes(world, node, vmid):
        for command in (f"write -P {byte} {where}", "flush"):
            post(world, node, f"/nodes/{node}/qemu/{vmid}/monitor", command=f'qemu-io -d {key} "{command}"')


def assert_mark(world: World, node: str, vmid: int, mark: int) -> None:
    for volume in volumes(world, node, vmid).values():
        read = ("-f", volume.rpartition(".")[2], "-c", "read -v 64k 1", "-c", "read -P 7 1M 4M")
        output = world.cluster.run_ok(node, "qemu-io", "-r", "-U", *read, path_of(volume))
        assert int(output.split()[1], 16) == mark and "failed" not in output, (volume, output)


def processes(world: World) -> dict[str, str]:
    """Returns the process ids of each node's guests."""
    script = "grep -s . /run/qemu-server/*.pid; true"
    return {node: world.cluster.run_ok(node, "sh", "-c", script) for node in NODES}


# Replication and HA


def replicate(world: World, source: str, target: str, vmid: int) -> None:
    """Runs a guest's job to ``target``, which must not copy a whole disk."""
    rows = world.get(source, "/cluster/replication")
    assert isinstance(rows, list)
    (job,) = (row["id"] for row in rows if row["id"].startswith(f"{vmid}-") and row["target"] == target)
    log = world.cluster.run_ok(source, "pvesr", "run", job)
    assert "sending" in log and "(whole)" not in log and sent_mib(log) < 1, log


def migrate(world: World, source: str, target: str, vmid: int) -> str:
    """Migrates a guest, and returns the log once its jobs have followed it."""
    options = ("--online", "1", "--with-local-disks", "1")
    log = world.cluster.run_ok(source, "qm", "migrate", str(vmid), target, *options)
    world.cluster.until(
        target, f"grep -A2 '^local: {vmid}-' /etc/pve/replication.cfg | grep -q 'target {source}'"
    )
    return log


def copies(world: World, vmid: int) -> list[dict[str, Any]]:
    output = world.cluster.run_ok("n1", "pvesr", "copies", str(vmid), "--output-format", "json")
    rows: list[dict[str, Any]] = json.loads(output)
    return rows


def wait_for_state(world: World, node: str, vmid: int, state: str) -> None:
    """Waits until ``ha-manager status`` on ``node`` shows a state such as ``n2, started``."""
    world.cluster.until(node, f"ha-manager status | grep -q 'vm:{vmid} ({state}'", WAIT_S)


def wait_until_protected(world: World, node: str, *vmids: int) -> None:
    for vmid in vmids:
        world.cluster.until(node, f"test -e /run/qemu-server/{vmid}.pid", WAIT_S)
    for vmid in vmids:
        wait_for_state(world, node, vmid, f"{node}, started)")
    world.cluster.until(node, f"ha-manager status | grep -q 'lrm {node} (active, watchdog active'", WAIT_S)


def protect(world: World, node: str, *vmids: int) -> None:
    for vmid in vmids:
        world.cluster.until(node, f"ha-manager add {vmid}")  # refused until the replica is announced
    wait_until_protected(world, node, *vmids)


def assert_manager(world: World, node: str) -> None:
    assert f"master {node} (" in world.cluster.run_ok(node, "ha-manager", "status")


def power_on(world: World, node: str) -> None:
    world.cluster.lab.power(node)
    world.cluster.settled(timeout_s=WAIT_S)
    world.cluster.until_gone(node, "/etc/pve/ha/fence/*", timeout_s=WAIT_S)


def upgrade(world: World, node: str, *vmids: int) -> None:
    """Upgrades the node on which ``vmids`` run. No guest of any node may restart."""
    before = processes(world)
    install(world.cluster, node, checkout())
    world.cluster.settled(timeout_s=WAIT_S)
    wait_until_protected(world, node, *vmids)
    assert processes(world) == before


def fail_over(world: World, lost: str, target: str, mark: int, *, manager: str) -> None:
    """Cuts the power of the travellers' node in the mixed cluster, and replicates back to that node."""
    before = {vmid: volumes(world, lost, vmid) for vmid in TRAVELLERS}
    (third,) = set(NODES) - {lost, target}
    for vmid in TRAVELLERS:
        replicate(world, lost, third, vmid)
        write(world, lost, vmid, mark)
        replicate(world, lost, target, vmid)
        write(world, lost, vmid, LOST)
    world.cluster.lab.cut(lost)
    wait_until_protected(world, target, *TRAVELLERS)
    assert_manager(world, manager)
    for vmid in TRAVELLERS:
        assert_mark(world, target, vmid, mark)
        # Version 0.2.0 would take the third node's replica for a current one if the names had stayed.
        assert not {*volumes(world, target, vmid).values()} & {*before[vmid].values()}
    power_on(world, lost)
    for vmid in TRAVELLERS:
        replicate(world, target, lost, vmid)
    world.cluster.until_gone(target, *(f"/etc/pve/ha/failover/{vmid}" for vmid in TRAVELLERS), timeout_s=60)
    leftovers = world.cluster.run_ok(lost, "qm", "disk", "leftovers")
    assert all(f"last state of scsi1 of VM {vmid}" in leftovers for vmid in TRAVELLERS), leftovers


# The steps


def use_the_released_version(world: World) -> None:
    cluster = world.cluster
    cluster.run_ok("n1", "pvesm", "set", SHARED, "--content", "images,backup")
    for node in NODES:
        cluster.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    for vmid in (FAILED, STALE):
        create(world, "n3", vmid, "n2", "n1")
        write(world, "n3", vmid, REPLICATED)
        replicate(world, "n3", "n2", vmid)
        write(world, "n3", vmid, LAST_STATE)
    protect(world, "n3", FAILED, STALE)
    for job in (f"{FAILED}-1", f"{STALE}-0", f"{STALE}-1"):
        cluster.run_ok("n3", "pvesr", "disable", job)
    cluster.lab.cut("n3")
    wait_until_protected(world, "n2", FAILED, STALE)
    power_on(world, "n3")
    for vmid in (FAILED, STALE):
        assert_mark(world, "n2", vmid, REPLICATED)
        assert "-replica-" in volumes(world, "n2", vmid)["scsi0"]
        assert config(world, "n2", vmid)["parent"].startswith("replica-")
        write(world, "n2", vmid, AFTER_FAILOVER)
    replicate(world, "n2", "n3", FAILED)


def add_guests_and_a_backup(world: World) -> None:
    cluster = world.cluster
    create(world, "n2", VETERAN, "n1", "n3", raw=False)
    write(world, "n2", VETERAN, REPLICATED)
    replicate(world, "n2", "n3", VETERAN)
    protect(world, "n2", VETERAN)
    create(world, "n2", KEPT, "n1")
    cluster.run_ok("n2", "pvesr", "delete", f"{KEPT}-0", "--keep", "1")
    cluster.run_ok("n2", "vzdump", str(KEPT), "--storage", SHARED)
    cluster.run_ok("n2", "qm", "stop", str(KEPT))
    for node, vmid in (("n3", TO_OLD), ("n1", TO_NEW), ("n3", STAYS)):
        create(world, node, vmid, *(other for other in NODES if other != node))
    protect(world, "n3", TO_OLD, STAYS)  # TO_NEW waits, because a migration by 0.2.0's HA ignores the replica


def upgrade_the_first_node(world: World) -> None:
    upgrade(world, "n3", TO_OLD, STAYS)


def replicate_and_migrate_between_the_versions(world: World) -> None:
    cluster = world.cluster
    for vmid, source, target in ((TO_OLD, "n3", "n1"), (TO_NEW, "n1", "n3")):
        write(world, source, vmid, 10)
        replicate(world, source, target, vmid)
        write(world, source, vmid, 11)
        assert "only changes are sent" in migrate(world, source, target, vmid)
        assert_mark(world, target, vmid, 11)
        assert all(f"vm-{vmid}-replica-" in volume for volume in volumes(world, target, vmid).values())
    replicate(world, "n1", "n3", TO_OLD)
    cluster.run_ok("n3", "pvesr", "run", f"{TO_NEW}-1")  # 0.2.0 can't reuse its raw disk as a replica
    protect(world, "n3", TO_NEW)
    migrate(world, "n1", "n3", TO_OLD)
    wait_until_protected(world, "n3", TO_OLD)
    assert_mark(world, "n3", TO_OLD, 11)


def reboot_the_new_node(world: World) -> None:
    cluster = world.cluster
    for vmid in TRAVELLERS:
        write(world, "n3", vmid, 12)
    cluster.run_ok("n3", "touch", "/run/before-the-reboot")
    run_until_off(cluster, ["n3"], "systemctl", "reboot")
    deadline = time.monotonic() + WAIT_S
    while not has_rebooted(cluster, "n3"):  # the lab has no event for it
        assert time.monotonic() < deadline
        time.sleep(0.5)
    cluster.settled(timeout_s=WAIT_S)
    wait_until_protected(world, "n3", *TRAVELLERS)
    for vmid in TRAVELLERS:
        assert_mark(world, "n3", vmid, 12)


def fail_over_to_an_old_node(world: World) -> None:
    fail_over(world, "n3", "n1", 20, manager="n1")


def upgrade_the_manager(world: World) -> None:
    upgrade(world, "n1", *TRAVELLERS)


def fail_over_to_a_new_node(world: World) -> None:
    fail_over(world, "n1", "n3", 21, manager="n2")


def let_a_new_manager_fail_over_to_an_old_node(world: World) -> None:
    fail_over(world, "n3", "n2", 22, manager="n1")


def find_no_file_that_would_mislead_an_old_node(world: World) -> None:
    def was_written(path: str) -> bool:
        arguments = ("pvecm", "config", "history", path, "--output-format", "json")
        return bool(json.loads(world.cluster.run_ok("n2", *arguments)))

    assert was_written(f"ha/failover/{STAYS}"), "the history also has deleted files"
    paths = [f"disk-ids/{vmid}" for vmid in TRAVELLERS]
    for node in ("n1", "n3"):
        paths += [f"ha/off/{node}", f"nodes/{node}/ha-waiver.json", f"nodes/{node}/shutdown.json"]
    assert [path for path in paths if was_written(path)] == []


def upgrade_the_last_node(world: World) -> None:
    for job in (f"{FAILED}-0", f"{VETERAN}-0", f"{VETERAN}-1"):  # a restarted pvedaemon would run them
        world.cluster.run_ok("n2", "pvesr", "disable", job)
    upgrade(world, "n2", FAILED, STALE, VETERAN, *TRAVELLERS)
    world.cluster.until("n1", "! pvecm status | grep 'different versions'")


def use_the_old_copies_and_the_backup(world: World) -> None:
    cluster = world.cluster
    (kept,) = (row for row in copies(world, KEPT) if row["kind"] == "replica")
    assert (kept["node"], kept["note"]) == ("n1", "no job updates it")
    for vmid, count, mark in ((FAILED, 1, LAST_STATE), (STAYS, 2, LOST)):
        states = [row for row in copies(world, vmid) if (row["kind"], row["node"]) == ("last-state", "n3")]
        assert [sorted(row["disks"].split()) for row in states] == [["scsi0", "scsi1"]] * count
        oldest, clone = states[-1], vmid + 100
        cluster.run_ok("n3", "pvesr", "clone", oldest["job"], str(clone), "--point", oldest["copy"])
        assert_mark(world, "n3", clone, mark)
    (backup,) = re.findall(r"^\S+:backup/\S+", cluster.run_ok("n1", "pvesm", "list", SHARED), re.MULTILINE)
    cluster.run_ok("n1", "qmrestore", backup, str(RESTORED), "--storage", "local")
    assert_mark(world, "n1", RESTORED, FIRST)


def fail_over_to_the_replicas_of_the_released_version(world: World) -> None:
    cluster, marks = world.cluster, {FAILED: AFTER_FAILOVER, VETERAN: REPLICATED}
    names = {vmid: volumes(world, "n2", vmid) for vmid in (*marks, *TRAVELLERS)}
    for vmid in TRAVELLERS:
        for target in ("n1", "n3"):
            replicate(world, "n2", target, vmid)
    for vmid in marks:
        write(world, "n2", vmid, LOST)
    assert cluster.run("n2", "ls", *(f"/etc/pve/disk-ids/{vmid}" for vmid in marks)).stdout == "", "no run"
    cluster.lab.cut("n2")
    wait_until_protected(world, "n3", *names)
    for vmid, mark in (marks | dict.fromkeys(TRAVELLERS, 22)).items():
        assert_mark(world, "n3", vmid, mark)
        assert volumes(world, "n3", vmid) == names[vmid]
    wait_for_state(world, "n1", STALE, "n2, recovery")
    power_on(world, "n2")
    wait_until_protected(world, "n2", STALE)
    assert_mark(world, "n2", STALE, AFTER_FAILOVER)
    assert {row["node"] for row in copies(world, FAILED) if row["kind"] == "last-state"} == {"n2", "n3"}


def migrate_with_the_same_names(world: World) -> None:
    names = volumes(world, "n3", FAILED)
    world.cluster.run_ok("n3", "pvesr", "enable", f"{FAILED}-0")
    replicate(world, "n3", "n2", FAILED)
    write(world, "n3", FAILED, 30)
    assert "only changes are sent" in migrate(world, "n3", "n2", FAILED)
    assert_mark(world, "n2", FAILED, 30)
    assert volumes(world, "n2", FAILED) == names


def ignore_an_old_replica_although_its_names_match(world: World) -> None:
    write(world, "n3", VETERAN, 31)
    world.cluster.lab.cut("n3")
    wait_for_state(world, "n1", VETERAN, "n3, recovery")
    power_on(world, "n3")
    wait_until_protected(world, "n3", VETERAN)
    assert_mark(world, "n3", VETERAN, 31)


STEPS = (
    use_the_released_version,
    add_guests_and_a_backup,
    upgrade_the_first_node,
    replicate_and_migrate_between_the_versions,
    reboot_the_new_node,
    fail_over_to_an_old_node,
    upgrade_the_manager,
    fail_over_to_a_new_node,
    let_a_new_manager_fail_over_to_an_old_node,
    find_no_file_that_would_mislead_an_old_node,
    upgrade_the_last_node,
    use_the_old_copies_and_the_backup,
    fail_over_to_the_replicas_of_the_released_version,
    migrate_with_the_same_names,
    ignore_an_old_replica_although_its_names_match,
)


def test_ha_and_replication_work_before_during_and_after_the_upgrade(make_lab: Callable[..., Lab]) -> None:
    world = logged_in(form(make_lab(Plan(3), roots=released_roots(RELEASE))))
    for step in STEPS:
        print(step.__name__.replace("_", " "), flush=True)
        step(world)
        assert resets(world.cluster) == 0
