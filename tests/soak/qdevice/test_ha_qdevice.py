"""Tests HA with two nodes and a QDevice: the survivor starts the dead node's guest and is not reset."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest
from lab_cluster import SHARED, Cluster
from lab_tools.quorum_device import add_quorum_device

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan
from kvorum.ha.fencing.timing import Timing

pytestmark = pytest.mark.timeout(600)
VMID, OTHER = 881, 882
MARK = "/run/not-reset"


@pytest.fixture(scope="module")
def pair(make_module_lab: Callable[[Plan], Lab]) -> Cluster:
    lab = make_module_lab(Plan(2, plain=1))
    stage = DemoCluster(lab)
    stage.form_cluster()
    stage.add_shared_storage()
    add_quorum_device(lab, stage.nodes)
    cluster = Cluster(lab)
    for node in stage.nodes:
        cluster.run_ok(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    return cluster


def test_the_guest_of_a_dead_node_starts_on_the_other(pair: Cluster) -> None:
    disk = ("--virtio0", f"{SHARED}:0.0157,format=raw")
    pair.run_ok("n1", "qm", "create", str(VMID), "--memory", "32", *disk)
    pair.run_ok("n1", "ha-manager", "add", str(VMID))
    pair.until("n1", f"ha-manager status | grep -q 'vm:{VMID} (n1, started)'")
    assert f"{VMID} starts on n2" in pair.run_ok("n2", "ha-manager", "outlook")
    pair.run_ok("n2", "qm", "create", str(OTHER), "--memory", "32")
    pair.run_ok("n2", "ha-manager", "add", str(OTHER))
    pair.until("n2", f"ha-manager status | grep -q 'vm:{OTHER} (n2, started)'")
    pair.run_ok("n2", "touch", MARK)
    # Make n1 rejoin the store long before its HA agent answers.
    pair.run_ok("n1", "sh", "-c", "systemctl disable -q pve-ha-lrm && sync")
    pair.lab.cut("n1")
    pair.until("n2", f"qm status {VMID} --node localhost | grep -q running", timeout_s=90)
    pair.run_ok("n2", "systemctl", "restart", "pve-cluster")  # as an upgrade does
    pair.run_ok("n2", "timeout", "30", "sh", "-c", "until touch /etc/pve/ha/.writable; do sleep 0.1; done")
    pair.run_ok("n2", "rm", "/etc/pve/ha/.writable")
    pair.lab.power("n1")
    pair.until("n1", "pvecm status | grep -q 'Total votes: *3'", timeout_s=90)
    time.sleep(Timing().fenced)
    pair.run_ok("n1", "systemctl", "enable", "-q", "--now", "pve-ha-lrm")
    pair.settled(("n1", "n2"), timeout_s=90)
    assert pair.run_ok("n2", "ls", MARK), "the watchdog reset the node that was never away"
    pair.until_gone("n2", "/etc/pve/ha/fence/*", timeout_s=60)
    assert not pair.traces("n1", VMID)
