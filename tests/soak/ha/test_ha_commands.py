"""Tests every ``ha-manager`` command on real nodes."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from lab_cluster import SHARED, Cluster, GuestFactory


@pytest.fixture
def clean(cluster: Cluster) -> Iterator[Cluster]:
    """The cluster. After the test, its HA configuration is removed before the test's guests are removed."""
    yield cluster
    cluster.run_ok(
        "n1", "sh", "-c", "rm -f /etc/pve/ha/resources.cfg /etc/pve/ha/rules.cfg /etc/pve/ha/groups.cfg"
    )


@pytest.mark.timeout(300)
def test_ha_is_configured_by_commands(guest: GuestFactory, clean: Cluster) -> None:
    cluster = clean

    def manage(*words: str, node: str = "n1") -> str:
        return cluster.run_ok(node, "ha-manager", *words)

    def refused(*words: str) -> str:
        return cluster.fails("n1", "ha-manager", *words)

    web, dns = (guest("n1", "--scsi0", f"{SHARED}:1") for _ in range(2))
    local = guest("n2", "--scsi0", "local:1")
    assert manage("status") == "quorum OK\n"

    # resources
    assert "No HA daemon runs in the cluster" in cluster.run("n1", "ha-manager", "add", str(web)).stderr
    manage("add", f"vm:{dns}", "--state", "stopped", "--max_restart", "2", "--comment", "name server")
    assert f"No other node has a replica of scsi0 (local:{local}/" in refused("add", str(local))
    assert "VM 999 does not exist in the cluster" in refused("add", "999")
    assert manage("config", node="n2") == (
        f"vm:{web}\n\tstate started\n\nvm:{dns}\n\tcomment name server\n\tmax_restart 2\n\tstate stopped\n\n"
    )
    manage("set", str(dns), "--state", "started", "--delete", "comment", "--max_relocate", "0", node="n3")
    output = manage("status")
    assert f"service vm:{web} (n1, queued)\n" in output
    assert "lrm n3 (unable to read lrm status)\n" in output
    assert "full cluster state:\n{" in manage("status", "--verbose")
    assert "is managed by HA" in cluster.fails("n1", "qm", "destroy", str(web))

    # rules and groups
    manage("rules", "add", "node-affinity", "home", "--resources", str(web), "--nodes", "n1:2,n2", "--strict")
    both = ("--resources", f"vm:{web},vm:{dns}")
    manage("rules", "add", "resource-affinity", "apart", *both, "--affinity", "negative")
    pair = ("rules", "add", "resource-affinity", "pair", *both, "--affinity", "positive")
    assert "must run on the same node by one rule and on different nodes by another" in refused(*pair)
    manage("rules", "set", "node-affinity", "home", "--strict", "0", "--comment", "fast")
    assert f"node-affinity: home\n\tcomment fast\n\tnodes n1:2,n2\n\tresources vm:{web}\n" in manage(
        "rules", "config"
    )
    assert "apart" in manage("rules", "list")
    manage("rules", "remove", "apart")
    manage("groupadd", "rack", "--nodes", "n1,n2")
    manage("groupset", "rack", "--restricted", "1")
    assert manage("groupconfig") == "group: rack\n\tnodes n1,n2\n\trestricted 1\n\n"
    manage("set", str(dns), "--group", "rack")
    assert f"used by vm:{dns}" in refused("groupremove", "rack")

    # these commands need an HA daemon; without one, qm acts directly
    for order in (
        ("migrate", str(web), "n2"),
        ("relocate", f"vm:{web}", "n2"),
        ("crm-command", "migrate", str(web), "n2"),
        ("crm-command", "stop", str(web), "0"),
        ("crm-command", "node-maintenance", "enable", "n1"),
        ("crm-command", "node-maintenance", "disable", "n1"),
        ("crm-command", "disarm-ha", "freeze"),
        ("crm-command", "arm-ha"),
    ):
        assert "No HA daemon runs" in refused(*order), order
    cluster.run_ok("n1", "qm", "start", str(web))
    assert cluster.status("n1", web) == "running"
    cluster.run_ok("n1", "qm", "stop", str(web))

    # removing everything keeps the hand-written comment
    cluster.run_ok("n1", "sh", "-c", "echo '# rack 7' >> /etc/pve/ha/resources.cfg")
    manage("remove", str(dns))
    manage("groupremove", "rack")
    cluster.run_ok("n1", "qm", "destroy", str(web), "--purge")
    assert manage("config") == manage("rules", "config") == ""
    assert cluster.run_ok("n2", "cat", "/etc/pve/ha/resources.cfg").strip() == "# rack 7"
