"""Tests that nobody pauses, and no guest runs twice, while a cluster with the patient timing is upgraded."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest
from lab_cluster import NODES, form
from lab_power import DAEMONS, SLOW_S, has_rebooted, resets
from upgrade_guests import WAIT_S, create, protect, upgrade, wait_until_protected
from upgrade_world import LAST_RELEASE, logged_in, released_roots

from kvorum.devtools.lab import Lab, LabError
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)
VMID = 730
PATIENT_S = 340
"""How long a takeover waits for a patient node."""


def test_an_upgraded_node_outlasts_its_long_lease_and_pauses_once_all_are_upgraded(
    make_lab: Callable[..., Lab],
) -> None:
    world = logged_in(cluster := form(make_lab(Plan(3), roots=released_roots(LAST_RELEASE))))
    for node in NODES:
        cluster.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    cluster.run_ok("n1", "pvesh", "set", "/cluster/options", "--ha", "timing=patient")
    create(world, "n2", VMID, "n3")
    protect(world, "n2", VMID)
    cluster.until("n2", "grep -q patient /etc/pve/nodes/n2/ha-watchdog.json")
    upgrade(world, "n2", VMID)

    cluster.run_ok("n2", "touch", "/run/before-the-reboot")
    cluster.lab.partition("n2|n1,n3")
    deadline = time.monotonic() + PATIENT_S + WAIT_S
    while cluster.run("n3", "test", "-e", f"/run/qemu-server/{VMID}.pid").returncode:
        assert time.monotonic() < deadline
        try:
            assert cluster.run("n2", "test", "-e", "/run/kvorum/ha-paused/whole").returncode
        except LabError:
            assert resets(cluster) == 1
        time.sleep(1)
    assert resets(cluster) == 1 and has_rebooted(cluster, "n2")

    cluster.lab.heal()
    cluster.settled(timeout_s=WAIT_S)
    wait_until_protected(world, "n3", VMID)
    upgrade(world, "n1")
    upgrade(world, "n3", VMID)
    cluster.until("n1", "! grep -q patient /etc/pve/datacenter.cfg", WAIT_S)
    pid = cluster.pid("n3", VMID)
    for sides in ("n1|n2,n3", "n2|n3"):
        cluster.lab.partition(sides)
    cluster.until("n3", f"test -e /run/kvorum/ha-paused/{VMID}", PATIENT_S)
    time.sleep(SLOW_S)  # a reset would come by itself
    cluster.lab.heal()
    cluster.until_gone("n3", "/run/kvorum/ha-paused/*", timeout_s=WAIT_S)
    assert (resets(cluster), cluster.pid("n3", VMID)) == (1, pid)
