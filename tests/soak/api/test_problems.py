"""Tests the list of problems on real nodes: with a firewall, a missing package, a dead node and a tenant."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import pytest
from lab_login import send

if TYPE_CHECKING:
    from lab_cluster import Cluster

Entries = dict[tuple[str, str], dict[str, Any]]
"""Maps an entry's code and the id of its object to the entry."""
FIREWALL = """table inet test_problems {
    chain input {
        type filter hook input priority 0
        tcp flags & (syn | ack) == syn tcp dport { 8006, 32768-60999 } reject with tcp reset
    }
}
"""


def by_key(rows: Any) -> Entries:
    return {(row["code"], row["object"]["id"]): row for row in rows}


def checked(cluster: Cluster, node: str) -> Entries:
    return by_key(json.loads(cluster.run_ok(node, "pvenode", "problems", "--output-format", "json")))


def until(read: Callable[[], Entries], holds: Callable[[Entries], bool]) -> Entries:
    deadline = time.monotonic() + 120
    while not holds(entries := read()):
        assert time.monotonic() < deadline, entries
        time.sleep(0.2)
    return entries


def test_a_port_that_a_firewall_blocks_is_listed_until_it_is_opened(cluster: Cluster) -> None:
    closed = {("api-port-closed", "n3"), ("migration-ports-closed", "n3")}
    cluster.run_ok("n3", "nft", "-f", "-", input=FIREWALL)
    try:
        entries = until(lambda: checked(cluster, "n1"), lambda entries: closed <= entries.keys())
        assert entries["api-port-closed", "n3"]["values"]["port"] == 8006
        on_n3 = until(lambda: checked(cluster, "n3"), lambda entries: closed <= entries.keys())
        assert "n1" in on_n3["api-port-closed", "n3"]["nodes"]
    finally:
        cluster.run_ok("n3", "nft", "delete", "table", "inet", "test_problems")
    checked(cluster, "n2")
    until(lambda: checked(cluster, "n1"), lambda entries: closed.isdisjoint(entries))


def test_a_missing_package_is_listed_while_a_job_needs_it(cluster: Cluster) -> None:
    job = ["--id", "lzo-job", "--all", "1", "--node", "n2", "--schedule", "2099-01-01", "--compress", "lzo"]
    key = ("backup-package-missing", "")
    hidden = cluster.run("n2", "mv", "/usr/bin/lzop", "/usr/bin/lzop.hidden").returncode == 0
    try:
        cluster.run_ok("n2", "pvesh", "create", "/cluster/backup", *job)
        assert checked(cluster, "n2")[key]["nodes"] == ["n2"]
        assert "Run 'apt install lzop'" in cluster.run_ok("n2", "pvenode", "problems")
    finally:
        cluster.run("n2", "pvesh", "delete", "/cluster/backup/lzo-job")
        if hidden:
            cluster.run_ok("n2", "mv", "/usr/bin/lzop.hidden", "/usr/bin/lzop")
    assert key not in checked(cluster, "n2")


@pytest.fixture
def tenant(cluster: Cluster) -> Iterator[Callable[[], Entries]]:
    """Returns a function that reads the list with the token of a user who may only audit VM 7301 on n3."""
    cluster.run_ok("n3", "qm", "create", "7301", "--memory", "64")
    cluster.run_ok("n1", "pveum", "user", "add", "lodger@pve")
    cluster.run_ok(
        "n1", "pveum", "acl", "modify", "/vms/7301", "--users", "lodger@pve", "--roles", "PVEAuditor"
    )
    add = ["pveum", "user", "token", "add", "lodger@pve", "t", "--privsep", "0", "--output-format", "json"]
    headers = {"Authorization": f"PVEAPIToken=lodger@pve!t={json.loads(cluster.run_ok('n1', *add))['value']}"}
    yield lambda: by_key(
        json.loads(send(cluster, "n1", "GET", "/api2/json/cluster/problems", **headers)[2])["data"]
    )
    cluster.lab.recover()
    cluster.settled()
    cluster.run_ok("n1", "pveum", "user", "delete", "lodger@pve")
    cluster.remove(7301)


def test_a_dead_node_is_listed_and_a_tenant_sees_only_its_guest(
    cluster: Cluster, tenant: Callable[[], Entries]
) -> None:
    until(tenant, lambda entries: not entries)
    cluster.lab.cut("n3")
    until(lambda: by_key(cluster.get("n2", "/cluster/problems")), lambda seen: ("node-offline", "n3") in seen)
    assert list(until(tenant, bool)) == [("guest-unreachable", "7301")]
    cluster.lab.power("n3")
    until(tenant, lambda entries: not entries)
