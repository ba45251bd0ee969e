"""Tests how real Corosync on the lab's two links reacts to the lab's faults."""

import re

import pytest


@pytest.fixture
def corosync(cluster):
    """A cluster that Kvorum has formed, with two links and all nodes as members."""
    return cluster.lab


def wait_quorum(lab, node, *, quorate, members):
    """Waits up to 30 s until corosync-quorumtool's monitor reports this membership."""
    watch = lab.popen(node, ["timeout", "30", "stdbuf", "-oL", "corosync-quorumtool", "-m"], stdout=-1)
    last_members = last_quorate = None
    try:
        for raw in watch.stdout:
            line = raw.decode()
            if match := re.match(r"Nodes:\s+(\d+)", line):
                last_members = int(match[1])
            elif match := re.match(r"Quorate:\s+(\w+)", line):
                last_quorate = match[1] == "Yes"
                if (last_members, last_quorate) == (members, quorate):
                    return
    finally:
        watch.kill()
        watch.wait()
        watch.stdout.close()
    pytest.fail(f"{node}: {last_members} members, quorate {last_quorate}; not {members}, {quorate}")


def test_a_partition_is_a_majority_and_a_minority(corosync):
    corosync.partition("n1,n2|n3")
    wait_quorum(corosync, "n3", quorate=False, members=1)
    wait_quorum(corosync, "n1", quorate=True, members=2)
    corosync.heal()
    wait_quorum(corosync, "n3", quorate=True, members=3)


def test_one_link_cut_keeps_the_membership(corosync):
    before = ring(corosync)
    corosync.partition("n1|n2|n3", link=0)
    corosync.exec(
        "n1",
        ["timeout", "20", "sh", "-c", "until corosync-cfgtool -s | grep -q disconnected; do sleep 0.1; done"],
        check=True,
    )
    assert ring(corosync) == before
    wait_quorum(corosync, "n1", quorate=True, members=3)


def ring(lab):
    return re.search(r"Ring ID:\s+(\S+)", lab.exec("n1", ["corosync-quorumtool", "-s"]).stdout)[1]


def test_a_cut_node_leaves_and_comes_back(corosync):
    corosync.cut("n3")
    wait_quorum(corosync, "n1", quorate=True, members=2)
    corosync.power("n3")
    wait_quorum(corosync, "n3", quorate=True, members=3)


def test_a_frozen_node_leaves(corosync):
    corosync.freeze("n3")
    wait_quorum(corosync, "n1", quorate=True, members=2)
    corosync.thaw("n3")
    wait_quorum(corosync, "n3", quorate=True, members=3)
