"""Adds further faults to the rolling upgrade of the system tests, and also begins with 0.3."""

from __future__ import annotations

import json
import time
from collections.abc import Callable

import pytest
from lab_power import has_rebooted, run_until_off
from system.lab.test_upgrade_ha import (
    FAILED,
    JOBLESS,
    PENDING,
    STEPS,
    TRAVELLER,
    fail_over,
    fail_over_to_an_old_node,
    failover_record,
    find_every_copy_and_send_only_changes,
    migrate_in_both_directions,
    move,
    upgrade_the_first_node,
)
from upgrade_guests import (
    WAIT_S,
    assert_mark,
    run_steps,
    wait_until_protected,
    write,
)
from upgrade_world import LAST_RELEASE, World, released_roots

from kvorum.lab import Lab
from kvorum.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)
MOVED_IN = 831
"""A guest with Proxmox VE's layout, which 0.3 does not know."""


def keep_a_moved_in_guest_off_an_old_node(world: World) -> None:
    cluster, vmid = world.cluster, str(MOVED_IN)
    cluster.create("n3", MOVED_IN, "--machine.layout", "pve")
    refused = cluster.run("n3", "qm", "migrate", vmid, "n2")
    assert refused.returncode and "needs Kvorum 0.4" in refused.stdout + refused.stderr, refused
    here, there = (f"/etc/pve/nodes/{node}/qemu-server/{vmid}.conf" for node in ("n3", "n2"))
    cluster.run_ok("n2", "mv", here, there)
    cluster.run_ok("n2", "qm", "set", vmid, "--machine", "q35")
    refused = cluster.run("n2", "qm", "start", vmid)
    assert refused.returncode and "machine.layout: pve" in refused.stdout + refused.stderr, refused
    cluster.run_ok("n2", "qm", "migrate", vmid, "n3")
    cluster.run_ok("n3", "qm", "start", vmid)
    assert "machine.layout: pve" in cluster.run_ok("n3", "qm", "config", vmid)
    cluster.remove(MOVED_IN)


def reboot_a_new_node(world: World) -> None:
    cluster = world.cluster
    write(world, "n3", TRAVELLER, 13)
    cluster.run_ok("n3", "touch", "/run/before-the-reboot")
    run_until_off(cluster, ["n3"], "systemctl", "reboot")
    deadline = time.monotonic() + WAIT_S
    while not has_rebooted(cluster, "n3"):  # the lab has no event for it
        assert time.monotonic() < deadline
        time.sleep(0.5)
    cluster.settled(timeout_s=WAIT_S)
    wait_until_protected(world, "n3", TRAVELLER)
    assert_mark(world, "n3", TRAVELLER, 13)


def let_a_new_manager_fail_over_from_an_old_node(world: World) -> None:
    fail_over(world, "n2", "n3", 15)
    move(world, "n3", "n2", 16)


def fail_over_and_migrate_after_the_upgrade(world: World) -> None:
    fail_over(world, "n2", "n3", 17)
    move(world, "n3", "n2", 18)


def write_no_record_of_copies_yet(world: World) -> None:
    cluster = world.cluster
    for vmid in (TRAVELLER, PENDING, FAILED, JOBLESS):
        history = ("pvecm", "config", "history", f"copies/{vmid}", "--output-format", "json")
        assert json.loads(cluster.run_ok("n1", *history)) == [], "the old node would not update the record"
    assert failover_record(world, PENDING)["settled"]


@pytest.mark.parametrize("release", [LAST_RELEASE, "kvorum_0.3.0_amd64.deb"])
def test_guests_survive_more_faults_during_an_upgrade(make_lab: Callable[..., Lab], release: str) -> None:
    after = {
        migrate_in_both_directions: [reboot_a_new_node],
        fail_over_to_an_old_node: [let_a_new_manager_fail_over_from_an_old_node],
        find_every_copy_and_send_only_changes: [fail_over_and_migrate_after_the_upgrade],
    }
    if release != LAST_RELEASE:
        after[upgrade_the_first_node] = [keep_a_moved_in_guest_off_an_old_node]
        after[fail_over_to_an_old_node].append(write_no_record_of_copies_yet)
    steps = [each for step in STEPS for each in (step, *after.get(step, ()))]
    run_steps(make_lab(Plan(3), roots=released_roots(release)), steps)
