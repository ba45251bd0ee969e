"""Tests the rescue of the second of two nodes, when the first one has two votes and newer settings."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from lab_cluster import Cluster

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1800)
NODES = ("n1", "n2")
WRITABLE = "touch /etc/pve/probe"
RUNS = "qm status 100 --node localhost 2>&1 | grep -q running"
ASIDE = "/var/lib/pve-cluster/before-adoption-*"


def until_whole(pair: Cluster) -> None:
    """Waits until both nodes count the configured votes again."""
    counts = "Expected votes: 3 Highest expected: 3 Total votes: 3 "
    for node in NODES:
        pair.until(node, f"corosync-quorumtool -s | xargs | grep -q '{counts}'", 120)
        pair.until(node, f"! test -e /run/kvorum/borrowed-votes && {WRITABLE}", 120)


def n1_dies_with_newer_settings(pair: Cluster, vmid: int) -> None:
    """While n2 is off, n1 reboots twice and creates a VM. Then n1 dies, and n2 boots alone."""
    lab = pair.lab
    lab.cut("n2")
    for _ in range(2):
        lab.cut("n1")
        lab.power("n1")
        pair.until("n1", WRITABLE, 120)
    pair.until("n1", f"qm create {vmid} --memory 32 --scsi0 local:0.01", 60)
    lab.cut("n1")
    lab.power("n2")
    pair.wait_for_no_quorum("n2", 120)


def rescue(pair: Cluster, new_vmid: int) -> int:
    """Rescues VM 100 on n2, and creates another VM there. Returns the process id of VM 100."""
    pair.until("n2", "pvesh get /kvorum/cluster/adopt | grep -q 'settings are up to'", 90)
    assert "pvecm adopt" in pair.run("n2", "pvecm", "status").stdout
    output = pair.run_ok("n2", "pvecm", "adopt", "--yes", "--start-guests", "1")
    assert "Never start n1 without a network" in output and "VM 100: the newest known state" in output, output
    pair.create("n2", new_vmid)
    return pair.pid("n2", 100)


def check_rescue_holds(pair: Cluster, pid: int, *, new_vmid: int, lost_vmid: int) -> None:
    until_whole(pair)
    assert (pair.owner(100), pair.owner(new_vmid), pair.owner(lost_vmid)) == (["n2"], ["n2"], [])
    pair.until_gone("n1", "/run/qemu-server/100.pid", timeout_s=60)
    pair.until("n2", "pvenode problems | grep -q files-set-aside", 90)
    (problem,) = (row for row in pair.get("n2", "/cluster/problems") if row["code"] == "files-set-aside")
    assert problem["values"]["moved"] == "100" and f"vm-{lost_vmid}-disk-0" in problem["values"]["disks"]
    assert "set aside" in pair.fails("n1", "pvesm", "free", problem["values"]["disks"])
    pair.until("n2", "pvesr run 100-0", 120)
    assert "last-state" in pair.run_ok("n2", "pvesr", "copies", "100")
    assert pair.is_alive("n2", pid)
    pair.run_ok("n1", "sh", "-c", f"rm -r {ASIDE}")


def test_a_rescue_holds_when_the_node_with_two_votes_returns(make_lab: Callable[[Plan], Lab]) -> None:
    lab = make_lab(Plan(2))
    DemoCluster(lab).form_cluster()
    pair = Cluster(lab)
    pair.run_ok("n1", "pvecm", "votes", "n1", "2")
    pair.create("n1", 100, "--scsi0", "local:0.01,format=qcow2", "--onboot", "1")
    pair.run_ok("n1", "qm", "start", "100")
    pair.run_ok("n1", "pvesr", "create-local-job", "100-0", "n2", "--schedule", "2037-1-1")
    pair.run_ok("n1", "pvesr", "run", "100-0")

    # n1 returns with its network, and never starts the rescued VM.
    n1_dies_with_newer_settings(pair, 201)
    pid = rescue(pair, 301)
    lab.power("n1")
    check_rescue_holds(pair, pid, new_vmid=301, lost_vmid=201)
    assert "qmstop" not in pair.run_ok("n1", "pvenode", "task", "list")

    # n1 returns before its network does, and starts the VM from its old disks.
    pair.run_ok("n2", "qm", "migrate", "100", "n1", "--online", "1", "--with-local-disks", "1")
    pair.until("n1", "pvesr run 100-0", 120)
    n1_dies_with_newer_settings(pair, 202)
    pid = rescue(pair, 302)
    lab.partition("n1|n2")
    lab.power("n1")
    pair.until("n1", RUNS, 120)
    lab.heal()
    check_rescue_holds(pair, pid, new_vmid=302, lost_vmid=202)

    # Fewer expected votes don't outrank n1's work, and n2 keeps what it has written.
    n1_dies_with_newer_settings(pair, 203)
    forced = pair.run("n2", "pvecm", "expected", "1")
    assert forced.returncode == 0 and "pvecm adopt" in forced.stdout + forced.stderr, forced
    pair.create("n2", 303)
    lab.power("n1")
    until_whole(pair)
    assert (pair.owner(203), pair.owner(303)) == (["n1"], [])
    pair.until("n2", f"ls {ASIDE}/files/nodes/n2/qemu-server/303.conf")

    # n1 is lost for good.
    lab.cut("n1")
    pair.wait_for_no_quorum("n2", 120)
    pair.run_ok("n2", "pvecm", "adopt", "--yes")
    pair.run_ok("n2", "pvecm", "delnode", "n1", "--force", "1")
    pair.until("n2", f"! test -e /run/kvorum/borrowed-votes && {WRITABLE}", 120)
