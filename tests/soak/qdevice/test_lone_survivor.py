"""Tests ``pvecm adopt`` on a node that has lost both the other node and the QDevice."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from lab_cluster import Cluster
from lab_tools.quorum_device import add_quorum_device

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1200)
WRITABLE = "touch /etc/pve/probe"
DEVICE = "p1"


def until_votes(pair: Cluster, node: str, present: int, expected: int) -> None:
    counts = f"Expected votes: {expected} Highest expected: {expected} Total votes: {present} "
    pair.until(node, f"corosync-quorumtool -s | xargs | grep -q '{counts}'", 120)
    pair.until(node, f"! test -e /run/kvorum/borrowed-votes && {WRITABLE}", 120)


def adopt(pair: Cluster) -> None:
    pair.until("n1", "pvesh get /kvorum/cluster/adopt | grep -q 'n2 and the QDevice'", 90)
    assert "changes are possible again" in pair.run_ok("n1", "pvecm", "adopt", "--yes")
    assert "borrowed" in pair.run_ok("n1", "pvecm", "status")


def test_a_lone_survivor_goes_on_and_the_cluster_is_whole_afterwards(make_lab: Callable[[Plan], Lab]) -> None:
    lab = make_lab(Plan(2, plain=1))
    stage, pair = DemoCluster(lab), Cluster(lab)
    stage.form_cluster()
    add_quorum_device(lab, stage.nodes)

    # The QDevice fails first, and returns last.
    lab.cut(DEVICE)
    pair.until("n1", "sleep 5; pvenode problems | grep -q qdevice-lost", 120)
    lab.cut("n2")
    pair.wait_for_no_quorum("n1")
    assert "pvecm adopt" in pair.fails("n1", "pvecm", "expected", "1")
    assert "pvecm adopt" in pair.run("n1", "pvecm", "status").stdout
    adopt(pair)
    pair.create("n1", 100)
    pair.run_ok("n1", "systemctl", "restart", "pvedaemon")
    lab.power("n2")
    for node in ("n1", "n2"):
        until_votes(pair, node, 2, 3)
    lab.power(DEVICE)
    for node in ("n1", "n2"):
        until_votes(pair, node, 3, 3)
    pair.until("n1", "sleep 2; ! pvenode problems | grep -q qdevice-lost", 60)

    for node in ("n1", "n2"):
        pair.run_ok(node, "systemctl", "enable", "--now", "pve-ha-lrm", "pve-ha-crm")

    # n2 goes on without n1, and fails too. n1 boots alone, and the QDevice returns first.
    lab.cut("n1")
    pair.settled(["n2"])
    pair.until("n2", "echo 1 > /etc/pve/only-n2", 60)
    lab.cut("n2")
    lab.cut(DEVICE)
    lab.power("n1")
    adopt(pair)
    pair.run_ok("n1", "ha-manager", "add", "100")
    pair.until("n1", "test -e /run/qemu-server/100.pid", 180)
    pid = pair.pid("n1", 100)
    lab.power(DEVICE)
    assert "qdevice-unused" in pair.run("n1", "pvenode", "problems").stdout
    lab.power("n2")
    for node in ("n1", "n2"):
        until_votes(pair, node, 3, 3)
    pair.until("n2", "! test -e /etc/pve/only-n2 && ls /var/lib/pve-cluster/before-adoption-*/files/only-n2")
    assert pair.is_alive("n1", pid)

    # Both are lost for good.
    for machine in ("n1", "n2", DEVICE):
        lab.cut(machine)
    lab.power("n1")
    adopt(pair)
    pair.run_ok("n1", "pvecm", "delnode", "n2")
    pair.until("n1", WRITABLE)
    pair.run_ok("n1", "pvecm", "qdevice", "remove")
    until_votes(pair, "n1", 1, 1)
