"""Tests the firewall on lab nodes: a join, a boot, a stop without quorum, and a guest's start."""

from __future__ import annotations

import pytest
from lab_cluster import Cluster, address
from lab_firewall import dropping_everything, page_answers, until_status

from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(600)


def links(cluster: Cluster, node: str) -> list[str]:
    return [word for n in (0, 1) for word in (f"--link{n}", address(cluster.lab, node, n))]


def refuses_or_filters_a_guest(cluster: Cluster) -> None:
    cluster.run_ok("n1", "qm", "create", "100", "--memory", "32", "--net0", "virtio,bridge=vmbr0,firewall=1")
    cluster.run_ok("n1", "pvesh", "set", "/nodes/n1/qemu/100/firewall/options", "--enable", "1")
    start = cluster.run("n1", "qm", "start", "100")
    if start.returncode:
        assert "can't track connections on a bridge" in start.stdout + start.stderr
    else:
        assert "tap100i0" in cluster.run_ok("n1", "nft", "list", "table", "bridge", "kvorum")
    answer = cluster.run_ok("n2", "pve-firewall", "simulate", "--to", "vm100", "--dport", "22")
    assert answer.endswith("ACTION: DROP\n") and ("not in force" in answer) == bool(start.returncode)


def test_a_node_joins_boots_and_is_opened_without_quorum_while_everything_is_dropped(make_lab) -> None:
    lab = make_lab(Plan(2))
    cluster = Cluster(lab)
    assert cluster.run_ok("n1", "nft", "list", "tables") == ""
    cluster.run_ok("n1", "pvecm", "create", "walk", *links(cluster, "n1"))
    with dropping_everything(cluster, ["n1"]):
        token = next(
            w for w in cluster.run_ok("n1", "pvecm", "token").split() if w.startswith("kvorum-join-")
        )
        cluster.run_ok("n2", "pvecm", "add", address(lab, "n1", 0), "--token", token, *links(cluster, "n2"))
        cluster.settled(["n1", "n2"])
        cluster.until("n2", "test -e /var/lib/kvorum/firewall/node.nft")
        assert not page_answers(cluster, "n1") and not page_answers(cluster, "n2")
        assert address(lab, "n2", 1) in cluster.run_ok("n1", "pve-firewall", "localnet")
        assert "add chain inet kvorum host-IN" in cluster.run_ok("n1", "pve-firewall", "compile")
        refuses_or_filters_a_guest(cluster)

        cluster.run_ok("n2", "systemctl", "mask", "pvedaemon")
        lab.cut("n2")
        cluster.wait_for_no_quorum("n1")
        cluster.run_ok("n1", "pve-firewall", "stop")
        until_status(cluster, "n1", "enabled/stopped")
        assert page_answers(cluster, "n1")
        cluster.run_ok("n1", "pve-firewall", "start")
        assert not page_answers(cluster, "n1")
        cluster.run_ok("n1", "systemctl", "stop", "pve-firewall")
        assert page_answers(cluster, "n1")
        cluster.run_ok("n1", "systemctl", "start", "pve-firewall")
        assert not page_answers(cluster, "n1")

        lab.power("n2")
        cluster.until(
            "n2", "systemctl is-active pve-firewall pveproxy && pvecm status | grep -q 'Quorate: *Yes'"
        )
        assert "host-IN" in cluster.run_ok("n2", "nft", "list", "table", "inet", "kvorum")
        assert not page_answers(cluster, "n2")
        cluster.run_ok("n2", "sh", "-c", "systemctl unmask pvedaemon && systemctl start pvedaemon")
        cluster.settled(["n1", "n2"])


def test_the_switch_for_one_guest_leaves_its_node_open(make_lab) -> None:
    cluster = Cluster(make_lab(Plan(1)))
    cluster.run_ok("n1", "qm", "create", "100", "--net0", "virtio,bridge=vmbr0")
    cluster.run_ok("n1", "pvesh", "set", "/nodes/n1/qemu/100/firewall/options", "--enable", "1")
    cluster.until("n1", "pve-firewall simulate --to vm100 --dport 22 | grep -q 'ACTION: DROP'")
    assert "host-IN" not in cluster.run_ok("n1", "nft", "list", "ruleset")
