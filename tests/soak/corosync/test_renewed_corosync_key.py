"""Tests that Corosync's key is replaced on real nodes without a membership change."""

from __future__ import annotations

from lab_cluster import Cluster

NODES = ("n1", "n2", "n3")


def test_the_nodes_get_a_new_key_and_stay_together(cluster: Cluster) -> None:
    def keys() -> set[str]:
        return {cluster.run_ok(node, "sha256sum", "/etc/corosync/authkey").split()[0] for node in NODES}

    def rings() -> set[str]:
        return {cluster.run_ok(node, "sh", "-c", "corosync-quorumtool -s | grep 'Ring ID'") for node in NODES}

    old, ring = keys(), rings()
    output = cluster.run_ok("n1", "pvecm", "keys", "renew-corosync")
    assert "corosync uses the new key on all nodes" in output
    new = keys()
    assert len(new) == 1 and new != old
    assert rings() == ring  # no node left, not even for a moment
    assert "keyfile" not in cluster.run_ok("n2", "cat", "/etc/corosync/corosync.conf")
    cluster.run_ok("n3", "systemctl", "restart", "corosync")
    cluster.settled()
