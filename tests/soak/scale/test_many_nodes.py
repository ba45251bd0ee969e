"""Cuts the power of one of many nodes. KVORUM_SCALE_NODES sets their number; ``-s`` shows the figures."""

from __future__ import annotations

import os
import time
from collections.abc import Callable

import pytest
from lab_cluster import Cluster
from lab_power import DAEMONS, SLOW_S, resets

from kvorum.cluster.size import SUPPORTED_NODES
from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(3600)
COUNT = int(os.environ.get("KVORUM_SCALE_NODES", SUPPORTED_NODES))
GUESTS = {f"n{number}": 900 + number for number in range(1, COUNT + 1)}
PATIENCE_S = 300
CLOSE = "table inet scale { chain input { type filter hook input priority 0; udp dport 5414 drop; }; }"


@pytest.fixture(scope="module")
def many(make_module_lab: Callable[[Plan], Lab]) -> Cluster:
    """A cluster with a VM under HA on each node. The VMs have no disk, and their processors never start."""
    began = time.monotonic()
    cluster = Cluster(make_module_lab(Plan(COUNT)))
    DemoCluster(cluster.lab).form_cluster()
    cluster.settled(GUESTS, PATIENCE_S)
    for node, vmid in GUESTS.items():
        cluster.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
        cluster.create(node, vmid, "--memory", "32", "--freeze", "1", "--startup", "down=1")
        cluster.run_ok(node, "qm", "start", str(vmid))
    for node, vmid in GUESTS.items():
        cluster.run_ok(node, "ha-manager", "add", str(vmid))
    print(f"\n{COUNT} nodes: set up in {time.monotonic() - began:.0f} s")
    return cluster


def wait_until_all_are_armed(cluster: Cluster) -> None:
    for node, vmid in GUESTS.items():
        cluster.until(node, f"test -e /run/qemu-server/{vmid}.pid", PATIENCE_S)
    lines = r"ha-manager status | grep -cE '^lrm .*watchdog active|^service .*, started\)'"
    cluster.until("n2", f"sleep 2; test $({lines}) = {2 * COUNT}", PATIENCE_S)


def cut_the_managers_node(cluster: Cluster, case: str) -> None:
    vmid, others = GUESTS["n1"], list(GUESTS)[1:]
    pids = [cluster.pid(node, GUESTS[node]) for node in others]
    began = time.monotonic()
    cluster.lab.cut("n1")
    cluster.until("n2", "date > /etc/pve/scale", PATIENCE_S)
    pause_s = time.monotonic() - began
    cluster.until("n2", f"test ! -e /etc/pve/nodes/n1/qemu-server/{vmid}.conf", PATIENCE_S)
    takeover_s = time.monotonic() - began
    heir = cluster.run_ok("n2", "sh", "-c", f"ls /etc/pve/nodes/*/qemu-server/{vmid}.conf").split("/")[4]
    cluster.until(heir, f"test -e /run/qemu-server/{vmid}.pid", PATIENCE_S)
    start_s = time.monotonic() - began
    time.sleep(SLOW_S)  # a reset would come by itself
    print(
        f"\n{COUNT} nodes, {case}: first write after {pause_s:.1f} s, takeover after {takeover_s:.1f} s, "
        f"start after {start_s:.1f} s, {resets(cluster)} resets, load {os.getloadavg()[0]:.0f}"
    )
    assert resets(cluster) == 0
    assert [cluster.pid(node, GUESTS[node]) for node in others] == pids
    runs = [n for n in others if not cluster.run(n, "test", "-e", f"/run/qemu-server/{vmid}.pid").returncode]
    assert runs == [heir]


def test_a_power_cut_resets_no_other_node_with_the_port_open_or_closed(many: Cluster) -> None:
    wait_until_all_are_armed(many)
    extended = "$(grep -ls extension /etc/pve/nodes/*/ha-watchdog.json | wc -l)"
    many.until("n2", f"test {extended} = 0", PATIENCE_S)
    cut_the_managers_node(many, "port open")

    many.lab.power("n1")
    many.settled(GUESTS, PATIENCE_S)
    many.until("n1", "sleep 2; ha-manager status | grep -q 'lrm n1 (idle'", PATIENCE_S)
    many.run_ok("n1", "ha-manager", "relocate", f"vm:{GUESTS['n1']}", "n1")
    wait_until_all_are_armed(many)
    for node in GUESTS:
        many.run_ok(node, "nft", "-f", "-", input=CLOSE)
    many.until("n2", f"test {extended} = {COUNT}", PATIENCE_S)
    listed = "pvenode problems --output-format json | grep -q heartbeat-port-closed"
    many.until("n2", f"sleep 5; {listed}", PATIENCE_S)  # the longer heartbeats need their echoes, too
    cut_the_managers_node(many, "port closed")
