"""Tests changing votes by editing corosync.conf on real nodes, as the manual describes."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest
from lab_cluster import Cluster, address, join
from lab_votes import CONF, edit

from kvorum.devtools.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.devtools.lab import Lab


# Edits a file as vim does: renames the old file to a backup, then writes and syncs a new file.
VIM = """
import os, re, sys
path, node, votes = sys.argv[1:4]
text = open(path).read()
text = re.sub(rf"(name: {node}\\n.*?quorum_votes: )\\d+", rf"\\g<1>{votes}", text, flags=re.S)
text = re.sub(r"(config_version: )(\\d+)", lambda m: m[1] + str(int(m[2]) + 1), text)
os.rename(path, path + "~")
file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o640)
os.write(file, text.encode())
os.fsync(file)
os.close(file)
os.unlink(path + "~")
"""


def form_cluster(lab: Lab, *nodes: str) -> Cluster:
    cluster = Cluster(lab)
    first, *others = nodes
    links = [word for n in (0, 1) for word in (f"--link{n}", address(lab, first, n))]
    cluster.run_ok(first, "pvecm", "create", "votes", *links)
    for node in others:
        join(cluster, node, address(lab, first, 0))
    cluster.settled(nodes)
    return cluster


def wait_for_votes(cluster: Cluster, node: str, total: int, quorum: int, timeout_s: float = 10.0) -> None:
    """Waits until a node's Corosync reports these total votes and this quorum."""
    pattern = f"^Total votes: *{total}$|^Quorum: *{quorum} "
    cluster.until(node, f"test $(corosync-quorumtool -s | grep -Ec '{pattern}') = 2", timeout_s)


def version(cluster: Cluster, node: str, path: str = "/etc/corosync/corosync.conf") -> int:
    match = re.search(r"config_version: (\d+)", cluster.run_ok(node, "cat", path))
    assert match is not None
    return int(match[1])


@pytest.mark.timeout(400)
def test_two_nodes_with_votes_two_and_one(make_lab: Callable[[Plan], Lab]) -> None:
    lab = make_lab(Plan(2))
    cluster = form_cluster(lab, "n1", "n2")
    assert "Two nodes without a third vote" in cluster.run_ok("n1", "pvecm", "status")

    # an invalid edit is refused at close, with the reason, and changes nothing
    cluster.run_ok("n1", "cp", CONF, f"{CONF}.bak")
    before = version(cluster, "n1")
    assert "Invalid argument" in cluster.fails("n1", *edit("n1", 2, increment=0))
    assert "Invalid argument" in cluster.fails(
        "n1", "sh", "-c", f"echo 'totem {{' > /tmp/x; cp /tmp/x {CONF}"
    )
    assert "Invalid argument" in cluster.fails("n1", "sed", "-i", "s/quorum_votes: 1/quorum_votes: 2/", CONF)
    assert cluster.run_ok("n1", "cat", CONF) == cluster.run_ok("n1", "cat", f"{CONF}.bak")
    cluster.until("n2", "pvecm status | grep -q 'n1: corosync.conf: config_version is'")
    wait_for_votes(cluster, "n1", 2, 2)

    # a valid edit takes effect at once on both nodes
    cluster.run_ok("n1", *edit("n1", 2))
    for node in ("n1", "n2"):
        wait_for_votes(cluster, node, 3, 2, timeout_s=5)
        assert version(cluster, node) == before + 1
    output = cluster.run_ok("n2", "pvecm", "status")
    assert "without it, the other nodes are read-only" in output and "the cluster keeps" not in output

    # the error names the line, also if the editor writes a temporary file
    cluster.fails("n1", "sed", "-i", "s/  secauth: on/  secauth on/", CONF)
    cluster.until("n1", r"pvecm status | grep -Eq 'corosync.conf.* line [0-9]+: .secauth on.'")

    # the node with two votes keeps quorum alone
    lab.cut("n2")
    cluster.settled(["n1"])
    cluster.run_ok("n1", "touch", "/etc/pve/alone")

    # n1 changes the votes again, and n2 catches up when it returns
    cluster.run_ok("n1", "pvecm", "votes", "n1", "3")
    wait_for_votes(cluster, "n1", 3, 3)  # the votes of the online nodes
    lab.power("n2")
    cluster.settled(["n1", "n2"])
    assert version(cluster, "n2") == version(cluster, "n1") == before + 2
    output = cluster.run_ok("n2", "journalctl", "-b", "-u", "pvedaemon")
    assert f"with version {before + 1} of corosync.conf; starting it with version {before + 2}" in output
    wait_for_votes(cluster, "n2", 4, 3)

    # edit the file the way vim and sed -i do
    cluster.run_ok("n2", "python3", "-c", VIM, CONF, "n1", "2")
    for node in ("n1", "n2"):
        wait_for_votes(cluster, node, 3, 2)
    edited = before + 4
    both = f"s/quorum_votes: 2/quorum_votes: 1/; s/config_version: {edited - 1}/config_version: {edited}/"
    cluster.run_ok("n1", "sed", "-i", both, CONF)
    for node in ("n1", "n2"):
        wait_for_votes(cluster, node, 2, 2)

    # n2 dies before the change is confirmed. n1 loses quorum, so it reverts the change automatically.
    lab.cut("n2")
    cluster.until("n1", f"grep -q 'config_version: {edited + 1}' /etc/corosync/corosync.conf", 60)
    wait_for_votes(cluster, "n1", 2, 2)
    cluster.settled(["n1"])
    cluster.until("n1", f"pvecm status | grep -q 'version {edited} of corosync.conf was reverted'")
    lab.power("n2")
    cluster.settled(["n1", "n2"])
    for node in ("n1", "n2"):
        wait_for_votes(cluster, node, 3, 2)


@pytest.mark.timeout(600)
def test_quorum_of_two_to_six_nodes_matches_the_table(make_lab: Callable[[Plan], Lab]) -> None:
    """Grow a cluster to six nodes, and check the quorum after each join.

    This runs only with KVORUM_SOAK. ``test_votes_ring.py`` always checks the same numbers on plain Corosync.
    """
    cluster = form_cluster(make_lab(Plan(6)), "n1")
    names = ["n1"]
    for count, quorum in ((2, 2), (3, 2), (4, 3), (5, 3), (6, 4)):
        join(cluster, f"n{count}", address(cluster.lab, "n1", 0))
        names.append(f"n{count}")
        cluster.settled(names)
        for node in names:
            wait_for_votes(cluster, node, count, quorum)
        assert f"Quorum:           {quorum}" in cluster.run_ok("n1", "pvecm", "status")
    for node in ("n6", "n5"):  # two of six may fail
        cluster.lab.cut(node)
    cluster.settled(names[:4])
    cluster.run_ok("n1", "touch", "/etc/pve/four-of-six")
    cluster.lab.cut("n4")
    cluster.wait_for_no_quorum("n1")
    assert "Read-only file system" in cluster.fails("n1", "touch", "/etc/pve/three-of-six")
