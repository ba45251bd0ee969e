"""Switches a firewall on that drops all that it may, for the tests on lab nodes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from lab_cluster import NODES, Cluster, address

DROP_EVERYTHING = """\
[OPTIONS]
policy_in: DROP
policy_out: DROP
policy_forward: DROP

[IPSET blacklist]
0.0.0.0/0
::/0

[RULES]
IN DROP
OUT DROP
"""


def page_answers(cluster: Cluster, node: str) -> bool:
    """Returns whether a machine in the node's own network can connect to the node's page."""
    with cluster.lab.socket() as connection:
        connection.settimeout(1)
        return connection.connect_ex((address(cluster.lab, node, 0), 8006)) == 0


def until_status(cluster: Cluster, node: str, status: str) -> None:
    cluster.until(node, f"test \"$(pve-firewall status)\" = 'Status: {status}'")


@contextmanager
def dropping_everything(
    cluster: Cluster, nodes: Sequence[str] = NODES, text: str = DROP_EVERYTHING
) -> Iterator[None]:
    cluster.run_ok("n1", "mkdir", "-p", "/etc/pve/firewall")
    cluster.run_ok("n1", "tee", "/etc/pve/firewall/cluster.fw", input=text)
    try:
        cluster.run_ok("n1", "pvesh", "set", "/cluster/firewall/options", "--enable", "1")
        for node in nodes:
            until_status(cluster, node, "enabled/running")
        assert not page_answers(cluster, nodes[-1])
        yield
    finally:
        cluster.run_ok("n1", "sh", "-c", "rm -f /etc/pve/firewall/*.fw /etc/pve/firewall/consent")
        for node in nodes:
            cluster.until(node, "! nft list tables | grep -qw kvorum")
