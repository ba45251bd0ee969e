"""Tests ``pvecm adopt`` with two nodes and a QDevice: the adoption holds when the missing node returns."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from lab_cluster import Cluster
from lab_tools.quorum_device import add_quorum_device

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(600)
WRITABLE = "touch /etc/pve/probe"
START_COROSYNC = ("systemctl", "start", "corosync", "corosync-qdevice")
STOP_COROSYNC = ("systemctl", "stop", "corosync-qdevice", "corosync")


@pytest.fixture
def pair(make_lab: Callable[[Plan], Lab]) -> Cluster:
    lab = make_lab(Plan(2, plain=1))
    stage = DemoCluster(lab)
    stage.form_cluster()
    add_quorum_device(lab, stage.nodes)
    pair = Cluster(lab)
    for (
        node
    ) in stage.nodes:  # while its new corosync.conf is on trial, a node starts a stopped Corosync again
        pair.until(node, "! test -e /var/lib/kvorum/corosync-trial.json")
    return pair


def test_the_returning_node_takes_the_adopted_configuration_and_keeps_its_own(pair: Cluster) -> None:
    pair.run_ok("n1", *STOP_COROSYNC)
    pair.until("n2", WRITABLE, 60)
    pair.run_ok("n2", "systemctl", "restart", "pve-cluster")  # n2 is now two views ahead of n1
    pair.until("n2", WRITABLE, 60)
    pair.run_ok("n2", "qm", "create", "300", "--memory", "32", "--scsi0", "local:0.01")
    pair.run_ok("n2", "qm", "start", "300")
    pair.run_ok("n2", "sh", "-c", "echo only-on-n2 > /etc/pve/priv/secret")
    config, pid = pair.run_ok("n2", "cat", "/etc/pve/qemu-server/300.conf"), pair.pid("n2", 300)
    pair.run_ok("n2", *STOP_COROSYNC)

    pair.run_ok("n1", *START_COROSYNC)
    pair.until("n1", "pvecm status | grep -q 'waiting for n2'", 60)
    output = pair.run_ok("n1", "pvecm", "adopt", "--yes")
    assert "the cluster continues with the configuration of n1" in output and "note:" not in output
    pair.run_ok("n1", "qm", "create", "200", "--memory", "32")
    pair.run_ok("n1", "pveum", "user", "add", "joe@pve")

    pair.run_ok("n2", *START_COROSYNC)
    pair.settled(("n1", "n2"))
    for node in ("n1", "n2"):
        assert pair.run_ok(node, "sh", "-c", "ls /etc/pve/nodes/*/qemu-server/*").split() == [
            "/etc/pve/nodes/n1/qemu-server/200.conf"
        ]
        assert "joe@pve" in pair.run_ok(node, "pveum", "user", "list")
    pair.until("n1", "pvenode problems | grep -q files-set-aside", 60)
    (problem,) = (row for row in pair.get("n1", "/cluster/problems") if row["code"] == "files-set-aside")
    assert "removed: nodes/n2/qemu-server/300.conf" in problem["message"]
    folder = problem["values"]["folder"]
    assert pair.run_ok("n2", "cat", f"{folder}/files/priv/secret") == "only-on-n2\n"
    assert "denied" in pair.fails("n2", "runuser", "-u", "www-data", "--", "ls", folder)

    # The entry's remedy brings the VM back, which has been running all the time.
    path = "nodes/n2/qemu-server/300.conf"
    pair.run_ok("n2", "sh", "-c", problem["values"]["command"])
    assert pair.run_ok("n1", "cat", f"/etc/pve/{path}") == config
    assert pair.pid("n2", 300) == pid and pair.is_alive("n2", pid)
    pair.run_ok("n2", "qm", "stop", "300")
    pair.run_ok("n2", "rm", "-r", folder)
    assert "files-set-aside" not in pair.run_ok("n2", "pvenode", "problems")
