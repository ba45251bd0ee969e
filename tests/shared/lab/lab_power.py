"""Shuts lab nodes down, and counts their resets."""

from __future__ import annotations

import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from lab_cluster import Cluster

from kvorum.devtools.lab import LabError
from kvorum.ha.fencing.timing import Timing

VMID = 890
DAEMONS = ("pve-ha-lrm", "pve-ha-crm")
SLOW_S = round(Timing().fenced) + 3
"""Longer than a node without a lease survives."""
WAIVER = "/etc/pve/nodes/n1/ha-waiver.json"


def powered(cluster: Cluster) -> set[str]:
    return {machine["name"] for machine in cluster.lab.status()["machines"] if machine["state"] == "running"}


def resets(cluster: Cluster) -> int:
    return sum(int(machine["resets"]) for machine in cluster.lab.status()["machines"])


def wait_until_protected(cluster: Cluster) -> None:
    armed = "ha-manager status | grep -q 'lrm n1 (active, watchdog active'"
    runs = f"qm status {VMID} | grep -q running && ha-manager status | grep -q 'vm:{VMID} (n1, started)'"
    cluster.until("n1", f"{armed} && {runs} && test ! -e {WAIVER}", timeout_s=120)


def run_until_off(cluster: Cluster, nodes: Iterable[str], *argv: str) -> None:
    """Runs a command on the nodes at once. A node may go off before its command has returned."""

    def run(node: str) -> None:
        with suppress(LabError):
            cluster.run(node, *argv, timeout_s=300)

    with ThreadPoolExecutor() as pool:
        list(pool.map(run, nodes))


def wait_until_off(cluster: Cluster, *nodes: str) -> None:
    deadline = time.monotonic() + 180
    while on := powered(cluster).intersection(nodes):  # the lab has no event for it
        assert time.monotonic() < deadline and resets(cluster) == 0, f"{on} did not go off in order"
        time.sleep(0.2)


def has_rebooted(cluster: Cluster, node: str) -> bool:
    """Returns whether the node is running and has rebooted since the test created /run/before-the-reboot."""
    if not is_up(cluster, node):
        return False
    try:
        return cluster.run(node, "test", "!", "-e", "/run/before-the-reboot").returncode == 0
    except LabError:
        return False  # the node is shutting down


def is_up(cluster: Cluster, node: str) -> bool:
    """Returns whether the node's machine is running."""
    return any(m["name"] == node and m["state"] == "running" for m in cluster.lab.status()["machines"])
