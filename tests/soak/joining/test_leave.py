"""Tests leaving, removing and rejoining on real nodes, including a dead node that returns with old state."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest
from lab_cluster import FINGERPRINT, Cluster, address, form, join

from kvorum.devtools.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.devtools.lab import Lab

# Lists the traces of n3. Key files are excluded, because their random text may contain "n3".
_TRACES = (
    "grep -rIl --exclude-dir=n3 --exclude=removed-nodes.json --exclude='*.key' -w n3 "
    "/etc/pve/corosync.conf /etc/pve/*.cfg /etc/pve/priv /etc/corosync/corosync.conf; "
    "find /etc/pve/nodes/n3 /etc/pve/ha -name '*n3*' 2>/dev/null; grep -o n3 /etc/pve/.members; true"
)

_PAGE = (
    "import ssl, urllib.request as u; "
    "u.urlopen('https://127.0.0.1:8006/', context=ssl._create_unverified_context(), timeout=2)"
)


@pytest.fixture(scope="module")
def three(make_module_lab: Callable[[Plan], Lab]) -> Cluster:
    """A separate cluster for this module, because its tests remove nodes.

    Every test except the last one joins the removed nodes again.
    """
    return form(make_module_lab(Plan(3)))


def wait_until_n3_is_gone(cluster: Cluster, node: str) -> None:
    """Waits until a node's view of the cluster has no trace of n3."""
    loop = f'n=0; while left=$({_TRACES}); test -n "$left" && test $n -lt 200; do sleep 0.1; n=$((n+1)); done'
    assert cluster.run_ok(node, "sh", "-c", f'{loop}; echo "$left"').strip() == ""


def wait_until_standalone(cluster: Cluster, node: str) -> None:
    """Waits until a node is standalone: writable, serving its page, and in no cluster."""
    cluster.until(node, "touch /etc/pve/alone 2>/dev/null && ! test -e /etc/pve/corosync.conf", 40)
    cluster.until(node, f'python3 -c "{_PAGE}" 2>/dev/null', 20)
    assert cluster.run(node, "systemctl", "is-active", "corosync").stdout.strip() == "inactive"
    assert not cluster.run_ok(node, "ls", "/etc/corosync").count("authkey")
    rows = cluster.get(node, "/cluster/status")
    assert isinstance(rows, list) and [row["type"] for row in rows] == ["node"]


@pytest.mark.timeout(400)
def test_a_node_leaves_by_itself_and_joins_again(three: Cluster) -> None:
    three.create("n3", 300)
    assert "this node has guests: VM 300" in three.fails("n3", "pvecm", "leave")
    three.run_ok("n3", "qm", "destroy", "300")
    three.run_ok("n1", "pvesm", "add", "dir", "only3", "--path", "/mnt/only3", "--nodes", "n3")
    three.run_ok("n1", "pvesm", "add", "dir", "both", "--path", "/mnt/both", "--nodes", "n2,n3")

    assert "run 'pvecm leave' on it, or shut it down first" in three.fails("n1", "pvecm", "delnode", "n3")
    assert "Cannot delete myself from cluster!" in three.fails("n1", "pvecm", "delnode", "n1")
    assert "the cluster has no node 'n9'" in three.fails("n1", "pvecm", "delnode", "n9")

    output = three.run_ok("n3", "pvecm", "leave")
    assert "storage 'only3' existed only on node 'n3'" in output
    wait_until_standalone(three, "n3")
    three.settled(("n1", "n2"))
    for node in ("n1", "n2"):
        wait_until_n3_is_gone(three, node)
        assert "Total votes:      2" in three.run_ok(node, "pvecm", "status")
    assert three.run_ok("n1", "pvesm", "status").count("only3") == 0
    assert "nodes n2\n" in three.run_ok("n1", "cat", "/etc/pve/storage.cfg")

    join(three, "n3", address(three.lab, "n1", 0))
    three.settled()
    assert "Total votes:      3" in three.run_ok("n1", "pvecm", "status")


@pytest.mark.timeout(400)
def test_a_dead_node_is_removed_and_does_not_disturb_when_it_comes_back(three: Cluster) -> None:
    three.create("n3", 300)
    three.lab.cut("n3")
    three.settled(("n1", "n2"))
    assert "node 'n3' has guests: VM 300" in three.fails("n1", "pvecm", "delnode", "n3")
    three.run_ok("n1", "pvecm", "delnode", "n3", "--force", "1")
    three.settled(("n1", "n2"))
    for node in ("n1", "n2"):
        wait_until_n3_is_gone(three, node)

    three.lab.power("n3")
    three.until("n3", "test -s /var/lib/pve-cluster/removed-from-cluster", 90)
    three.until("n3", "! systemctl is-active -q corosync", 20)
    status = json.loads(three.run_ok("n3", "cat", "/etc/pve/.members"))
    assert status["cluster"]["quorate"] == 0
    assert "was removed from cluster 'walk' by root@pam" in three.fails("n3", "qm", "start", "300")
    three.settled(("n1", "n2"))

    three.run_ok("n3", "pvecm", "leave")
    wait_until_standalone(three, "n3")
    assert three.run_ok("n3", "qm", "list") == ""
    join(three, "n3", address(three.lab, "n2", 0))
    three.settled()


@pytest.mark.timeout(300)
def test_all_nodes_leave_and_the_last_one_keeps_its_files(three: Cluster) -> None:
    three.create("n1", 300)
    three.run_ok("n3", "pvecm", "leave")
    three.settled(("n1", "n2"))
    three.run_ok("n2", "pvecm", "leave")
    three.settled(("n1",))
    three.run_ok("n1", "pvecm", "leave")
    for node in ("n1", "n2", "n3"):
        wait_until_standalone(three, node)
    assert "300" in three.run_ok("n1", "qm", "list")
    three.run_ok("n2", "pvecm", "create", "other", "--link0", address(three.lab, "n2", 0))
    first_try = three.run("n3", "pvecm", "add", address(three.lab, "n2", 0), input=f"{three.lab.password}\n")
    fingerprint = FINGERPRINT.search(first_try.stdout + first_try.stderr)
    assert fingerprint, first_try
    peer, link = address(three.lab, "n2", 0), address(three.lab, "n3", 0)
    argv = ("pvecm", "add", peer, "--fingerprint", fingerprint[0], "--link0", link)
    three.run_ok("n3", *argv, input=f"{three.lab.password}\n")
    three.settled(("n2", "n3"))
