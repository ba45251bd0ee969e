"""Tests an upgrade from 0.2.0 with HA and replication. Both wait until the last node is upgraded."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest
from lab_cluster import SHARED
from lab_power import DAEMONS
from upgrade_guests import (
    AFTER_FAILOVER,
    FIRST,
    LAST_STATE,
    LOST,
    REPLICATED,
    WAIT_S,
    assert_copy,
    assert_mark,
    config,
    copies,
    create,
    migrate,
    power_on,
    processes,
    protect,
    replicate,
    run_steps,
    upgrade,
    volumes,
    wait_for_state,
    wait_until_protected,
    write,
)
from upgrade_world import World, checkout, install_command, released_roots

from kvorum.lab import Lab
from kvorum.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)
RELEASE = "kvorum_0.2.0_amd64.deb"
NEW, OLD = 801, 802
"""Guests without HA on the node that is upgraded first, and on one that is upgraded later."""
FAILED, STALE = 811, 812
"""The guests that fail over from n3 to n2 under 0.2.0. The only replica of ``STALE`` is from before that."""
VETERAN = 813
"""A guest whose replicas 0.2.0 makes, and which first fails over after the upgrade."""
KEPT, RESTORED = 821, 822
"""A guest with a backup and a replica without a job, and the guest that is restored from this backup."""


def use_the_released_version(world: World) -> None:
    cluster = world.cluster
    cluster.run_ok("n1", "pvesm", "set", SHARED, "--content", "images,backup")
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
    create(world, "n3", NEW, "n1")
    create(world, "n1", OLD, "n3")


def refuse_the_installation_while_ha_is_armed(world: World) -> None:
    cluster = world.cluster
    daemons = ("systemctl", "show", "-P", "MainPID", "pve-cluster", "pvedaemon", *DAEMONS)
    before = processes(world), cluster.run_ok("n3", *daemons)
    output = cluster.fails("n3", *install_command(cluster, checkout()), timeout_s=300)
    assert "Too old: n1 (0.2.0), n2 (0.2.0)." in output, output
    assert (
        cluster.run_ok("n3", "dpkg-query", "-Wf", "${Version} ${db:Status-Abbrev}", "kvorum") == "0.2.0 ii "
    )
    assert (processes(world), cluster.run_ok("n3", *daemons)) == before
    (remedy,) = re.findall(r"Run '([^']+)', wait", output)
    cluster.run_ok("n3", *remedy.split())
    cluster.until("n3", "ha-manager status | grep -q 'disarmed'", WAIT_S)


def let_ha_migration_and_replication_wait(world: World) -> None:
    cluster, live = world.cluster, ("--online", "1", "--with-local-disks", "1")
    upgrade(world, "n3")
    for node, *argv in (
        ("n3", "ha-manager", "crm-command", "arm-ha"),
        ("n3", "qm", "migrate", str(NEW), "n1", *live),
        ("n3", "pvesr", "run", f"{NEW}-0"),
        ("n1", "qm", "migrate", str(OLD), "n3", *live),
        ("n1", "pvesr", "run", f"{OLD}-0"),
    ):
        assert "n1 and n2 have 0.2.0. Upgrade n1 and n2." in cluster.fails(node, *argv), argv
    cluster.run_ok("n3", "pvesr", "disable", f"{NEW}-0")
    cluster.run_ok("n1", "pvesr", "disable", f"{OLD}-0")


def upgrade_the_other_nodes_and_arm_ha(world: World) -> None:
    cluster = world.cluster
    for job in (f"{FAILED}-0", f"{VETERAN}-0", f"{VETERAN}-1"):  # a restarted pvedaemon would run them
        cluster.run_ok("n2", "pvesr", "disable", job)
    before = processes(world)
    for node in ("n1", "n2"):
        upgrade(world, node)
    cluster.until("n1", "ha-manager crm-command arm-ha")
    wait_until_protected(world, "n2", FAILED, STALE, VETERAN)
    assert processes(world) == before
    for vmid, source, target in ((NEW, "n3", "n1"), (OLD, "n1", "n3")):
        cluster.run_ok(source, "pvesr", "enable", f"{vmid}-0")
        replicate(world, source, target, vmid)
        cluster.run_ok(source, "qm", "stop", str(vmid))


def use_the_old_copies_and_the_backup(world: World) -> None:
    cluster = world.cluster
    (kept,) = (row for row in copies(world, KEPT) if row["kind"] == "replica")
    assert_copy(world, KEPT, kept, FIRST)
    (state,) = (row for row in copies(world, FAILED) if row["kind"] == "last-state")
    assert_copy(world, FAILED, state, LAST_STATE)
    (backup,) = re.findall(r"^\S+:backup/\S+", cluster.run_ok("n1", "pvesm", "list", SHARED), re.MULTILINE)
    cluster.run_ok("n1", "qmrestore", backup, str(RESTORED), "--storage", "local")
    assert_mark(world, "n1", RESTORED, FIRST)


def fail_over_to_the_replicas_of_the_released_version(world: World) -> None:
    cluster, marks = world.cluster, {FAILED: AFTER_FAILOVER, VETERAN: REPLICATED}
    names = {vmid: volumes(world, "n2", vmid) for vmid in marks}
    for vmid in marks:
        write(world, "n2", vmid, LOST)
    cluster.lab.cut("n2")
    wait_until_protected(world, "n3", *names)
    for vmid, mark in marks.items():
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
    refuse_the_installation_while_ha_is_armed,
    let_ha_migration_and_replication_wait,
    upgrade_the_other_nodes_and_arm_ha,
    use_the_old_copies_and_the_backup,
    fail_over_to_the_replicas_of_the_released_version,
    migrate_with_the_same_names,
    ignore_an_old_replica_although_its_names_match,
)


def test_ha_waits_during_the_upgrade_and_then_uses_the_old_copies(make_lab: Callable[..., Lab]) -> None:
    run_steps(make_lab(Plan(3), roots=released_roots(RELEASE)), STEPS)
