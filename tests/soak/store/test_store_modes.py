"""Tests that a running guest is unaffected when the store switches from local mode to a cluster and back."""

from __future__ import annotations

import json

from lab_cluster import Cluster

from kvorum.devtools.lab.plan import Plan

WITHDRAW = """
set -e
systemctl stop pve-cluster corosync
rm /etc/corosync/corosync.conf /etc/corosync/authkey
systemctl start pve-cluster
rm /etc/pve/corosync.conf
"""


def test_a_guest_keeps_running_while_its_node_enters_and_leaves_cluster_mode(make_lab) -> None:
    cluster = Cluster(make_lab(Plan(1)))
    cluster.create("n1", 100, "--scsi0", "local:0.01,format=qcow2")
    cluster.run_ok("n1", "qm", "start", "100")
    pid = cluster.pid("n1", 100)
    before = cluster.run_ok("n1", "cat", "/etc/pve/qemu-server/100.conf")

    cluster.run_ok("n1", "pvecm", "create", "walk")
    cluster.settled(["n1"])
    assert cluster.run_ok("n1", "cat", "/etc/pve/qemu-server/100.conf") == before
    assert cluster.is_alive("n1", pid) and cluster.status("n1", 100) == "running"

    cluster.run_ok("n1", "sh", "-c", WITHDRAW)
    assert "cluster" not in json.loads(cluster.run_ok("n1", "cat", "/etc/pve/.members"))
    cluster.until("n1", "qm status 100")
    assert cluster.run_ok("n1", "cat", "/etc/pve/qemu-server/100.conf") == before
    assert cluster.is_alive("n1", pid) and cluster.status("n1", 100) == "running"
    cluster.run_ok("n1", "qm", "set", "100", "--name", "alone-again")
    cluster.run_ok("n1", "qm", "stop", "100")
    assert not cluster.is_alive("n1", pid)
