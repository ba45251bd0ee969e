"""Tests a join with renumbered guests, changes of links, and renaming a node while its guest runs.

This is one test on one lab, because each part needs the result of the previous one.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest
from lab_cluster import FINGERPRINT, Cluster, address, join

from kvorum.devtools.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.devtools.lab import Lab

DISK = ("--scsi0", "local:0.01,format=qcow2")
SNAPSHOT = "\\n[before]\\nmemory: 32\\nscsi0: local:100/vm-100-disk-0.qcow2,size=10M\\nsnaptime: 1\\n"
MOVED = "198.18.11.33"
MOVED_0 = "198.18.10.33"


def linked(cluster: Cluster, node: str, peer: str, link: int) -> str:
    """Returns a script that succeeds if the node's Corosync reports the link to ``peer`` as connected."""
    return f"corosync-cfgtool -n | grep -q 'LINK: {link} .*->{peer}) enabled connected'"


@pytest.mark.timeout(600)
def test_a_node_joins_with_renumbered_guests_changes_its_links_and_is_renamed(
    make_lab: Callable[[Plan], Lab],
) -> None:
    lab = make_lab(Plan(3))
    cluster = Cluster(lab)
    links = [word for n in (0, 1) for word in (f"--link{n}", address(lab, "n1", n))]
    cluster.run_ok("n1", "pvecm", "create", "walk", *links)
    join(cluster, "n2", address(lab, "n1", 0))
    cluster.create("n1", 100)
    join_with_guests(cluster)
    cluster.run_ok("n3", "qm", "start", "101")
    pid = cluster.pid("n3", 101)

    change_link_1(cluster)
    change_link_0(cluster)
    check_skew_and_loss_warnings(cluster)
    rename_node(cluster)
    assert cluster.is_alive("n3", pid), "the guest kept running"
    cluster.until("n3", "qm status 101 >/dev/null 2>&1", timeout_s=90)  # pvedaemon has restarted
    cluster.run_ok("n3", "qm", "stop", "101")
    rename_and_leave(cluster)


def join_with_guests(cluster: Cluster) -> None:
    """Join n3, which has a guest whose id is already in use in the cluster.

    ``--keep-guests`` must report the conflict. ``--renumber`` must change the id, also in the disk's name and
    in the snapshot.
    """
    lab, peer = cluster.lab, address(cluster.lab, "n1", 0)
    cluster.create("n3", 100, *DISK)
    cluster.create("n3", 200, *DISK)
    cluster.run_ok("n3", "sh", "-c", f"printf '{SNAPSHOT}' >> /etc/pve/qemu-server/100.conf")
    secret = f"{lab.password}\n"
    links = [word for n in (0, 1) for word in (f"--link{n}", address(lab, "n3", n))]
    first_try = cluster.run("n3", "pvecm", "add", peer, *links, "--keep-guests", "1", input=secret)
    fingerprint = FINGERPRINT.search(first_try.stdout + first_try.stderr)
    assert fingerprint is not None
    argv = ("pvecm", "add", peer, "--fingerprint", fingerprint[0], *links)
    refused = cluster.run("n3", *argv, "--keep-guests", "1", input=secret)
    assert refused.returncode != 0
    assert "VM 100 (exists on node n1)" in refused.stdout + refused.stderr, refused
    assert "VM 200" not in refused.stdout + refused.stderr
    result = cluster.run("n3", *argv, "--renumber", "1", input=secret, timeout_s=180)
    assert result.returncode == 0 and "VM 100 becomes VM 101" in result.stdout, result
    cluster.settled()
    assert cluster.owner(101) == ["n3"] and cluster.owner(200) == ["n3"] and cluster.owner(100) == ["n1"]
    text = cluster.run_ok("n3", "cat", "/etc/pve/qemu-server/101.conf")
    assert text.count("local:101/vm-101-disk-0.qcow2") == 2 and "vm-100" not in text
    cluster.run_ok(
        "n3", "sh", "-c", "cd /var/lib/vz/images && test -f 101/vm-101-disk-0.qcow2 && ! test -e 100"
    )


def change_link_1(cluster: Cluster) -> None:
    """Changes an address on link 1, then removes and adds the link. Invalid changes are refused."""
    lab = cluster.lab
    error = cluster.fails("n1", "pvecm", "link", "set", "n3", "--link1", MOVED)
    assert f"address '{MOVED}' is not configured on node 'n3'" in error
    cluster.run_ok("n3", "ip", "addr", "add", f"{MOVED}/25", "dev", "eth1")
    cluster.run_ok("n1", "pvecm", "link", "set", "n3", "--link1", MOVED)
    for node in ("n1", "n2"):
        cluster.until(node, linked(cluster, node, MOVED, 1))
    cluster.run_ok("n3", "ip", "addr", "del", f"{address(lab, 'n3', 1)}/24", "dev", "eth1")

    cluster.run_ok("n2", "touch", "/etc/pve/after-the-move")

    assert "link 0 can't be removed" in cluster.fails("n2", "pvecm", "link", "remove", "0")
    drop_link_0 = (
        "sed 's/ring0_addr/ring7_addr/; s/config_version: ./config_version: 99/' /etc/pve/corosync.conf"
    )
    assert "Invalid argument" in cluster.fails(
        "n2", "sh", "-c", f"{drop_link_0} > /tmp/c; cp /tmp/c /etc/pve/corosync.conf"
    )
    cluster.run_ok("n2", "pvecm", "link", "remove", "1")
    cluster.run_ok("n1", "pvecm", "link", "add", "1", "198.18.11.0/24", "--priority", "3")
    for node, peer in (("n1", MOVED), ("n3", address(lab, "n1", 1)), ("n2", MOVED)):
        cluster.until(node, linked(cluster, node, peer, 1))
    assert "knet_link_priority: 3" in cluster.run_ok("n3", "cat", "/etc/corosync/corosync.conf")
    assert cluster.run("n1", "test", "-e", "/etc/pve/link-change.json").returncode != 0


def change_link_0(cluster: Cluster) -> None:
    """Changes n3's address on link 0 from another node. All nodes must use it, and n3 must regain quorum."""
    lab = cluster.lab
    assert "is not configured on node 'n3'" in cluster.fails(
        "n2", "pvecm", "link", "set", "n3", "--link0", MOVED_0
    )
    cluster.run_ok("n3", "ip", "addr", "add", f"{MOVED_0}/25", "dev", "eth0")
    assert "on n1" in cluster.fails("n3", "pvecm", "link", "set", "n3", "--link0", MOVED_0)
    start = time.monotonic()
    output = cluster.run_ok("n2", "pvecm", "link", "set", "n3", "--link0", MOVED_0, timeout_s=120)
    print(f"another address on link 0 within {time.monotonic() - start:.1f} s: {output}")
    for node in ("n1", "n2"):
        cluster.until(node, linked(cluster, node, MOVED_0, 0))
        cluster.until(node, f"grep -q {MOVED_0} /etc/pve/.members")
    cluster.run_ok("n3", "ip", "addr", "del", f"{address(lab, 'n3', 0)}/24", "dev", "eth0")
    cluster.run_ok("n3", "touch", "/etc/pve/after-standing-aside")
    cluster.until("n1", "test -e /etc/pve/after-standing-aside")
    cluster.until("n1", "pvesh get /nodes/n3/status >/dev/null 2>&1")
    assert cluster.run("n1", "test", "-e", "/etc/pve/link-change.json").returncode != 0


def check_skew_and_loss_warnings(cluster: Cluster) -> None:
    """Check that clock skew and packet loss are reported.

    The warning about the clock must disappear when the clock is right again.
    """
    lab = cluster.lab
    lab.clock("n3", 300)
    cluster.settled()
    lab.loss(25, 1)
    warning = "The clock of n3 is 300 s ahead of the others"
    cluster.until("n1", f'pvecm status | grep -q "{warning}"', 60)
    cluster.until("n2", "pvecm status | grep -Eq 'Link 1 between n. and n. (loses packets|is down)'", 90)
    deadline = time.monotonic() + 30
    while True:  # with a quarter of all frames lost, a node may answer too late to be in the first list
        rows = cluster.get("n2", "/kvorum/links")
        assert isinstance(rows, dict)
        if {row["node"] for row in rows["links"]} == {"n1", "n2", "n3"} or time.monotonic() > deadline:
            break
    assert {"clock-apart"} < {row["kind"] for row in rows["warnings"]}, rows["warnings"]
    assert {row["node"] for row in rows["links"]} == {"n1", "n2", "n3"}
    skewed = {row["to"] for row in rows["clocks"] if 295_000 < abs(row["ahead_ms"]) < 305_000}
    assert skewed, rows["clocks"]
    lab.heal()
    lab.clock("n3", 0)
    cluster.settled()
    cluster.until("n1", f'! pvecm status | grep -q "{warning}"', 60)
    log = cluster.run_ok("n1", "cat", "/etc/pve/.clusterlog")
    assert log.count(warning) <= 1


def rename_node(cluster: Cluster) -> None:
    """Rename a node, and check that its folder, certificate, host name and guests get the new name.

    API requests with the old name must still reach the node.
    """
    cluster.run_ok("n1", "pvesm", "add", "dir", "own", "--path", "/mnt/own", "--nodes", "n3")
    assert "already has a node 'n2'" in cluster.fails("n3", "pvecm", "rename", "n3", "n2")
    start = time.monotonic()
    output = cluster.run_ok("n1", "pvecm", "rename", "n3", "server3", timeout_s=180)
    print(f"renamed within {time.monotonic() - start:.1f} s: {output}")
    all_online = 'test $(grep -Ec \'"online": 1|"quorate": 1|"server3"\' /etc/pve/.members) -ge 5'
    for machine in ("n1", "n2", "n3"):
        cluster.until(machine, f"{all_online} && pvesh get /version >/dev/null 2>&1", 60)
    assert cluster.run_ok("n3", "hostname").strip() == "server3"
    assert cluster.owner(101) == ["server3"]
    assert "n3" not in cluster.run_ok("n2", "ls", "/etc/pve/nodes").split()
    assert "nodes server3" in cluster.run_ok("n2", "cat", "/etc/pve/storage.cfg")
    cluster.until("n1", "pvesh get /nodes/server3/status --output-format json | grep -q uptime")
    cluster.until("n1", "pvesh get /nodes/n3/tasks --output-format json | grep -q noderename")
    cluster.until("n3", "qm status 101 --node localhost | grep -q running")
    cluster.run_ok("n1", "touch", "/etc/pve/after-the-rename")
    cluster.until("n2", 'pvesh get /cluster/resources --output-format json | grep -q \'"node":"server3"\'')


def rename_and_leave(cluster: Cluster) -> None:
    """Rename n2 and make it leave the cluster at once, while its daemon is about to restart.

    The leave must finish, and its task must be listed.
    """
    output = cluster.run_ok("n2", "sh", "-c", "pvecm rename n2 second && pvecm leave", timeout_s=240)
    assert "node 'second' is no longer in a cluster" in output and "no such cluster node" not in output
    cluster.until("n2", "pvesh get /nodes/second/tasks --output-format json | grep -q clusterleave", 60)
