"""Measures how fast HA starts a guest elsewhere after a power cut: ``bench/ha.py [--rounds 20]``.

``--shape`` selects the cluster's setup. ``three``, ``fast`` and ``fence`` need a lab of three nodes (``make
cluster``). ``fast`` uses the short lease and watchdog timeout, and ``fence`` gives each node a fence agent.
``qdevice`` needs two nodes and a plain Debian machine: ``kvorum lab up --nodes 2 --plain 1``.

The figures show where the time goes. All count from the power cut:

- ``lost``: the HA manager has noted that the node is lost;
- ``switched_off``: a fence agent has switched the node off;
- ``certain``: the manager is certain that the node runs no guests any more;
- ``started``: QEMU has started on another node;
- ``answered``: the guest has answered a packet again.

Under the key ``manager``, the output repeats these figures for only those rounds in which the HA manager's
own node lost power.

``--case many`` instead cuts the power of a node with 50 replicated guests, and ``--case empty`` puts a node
with 10 of them into maintenance. ``--guests`` changes the number. Both cases run once, print their checks,
and fail if a check fails.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import select
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import ha_replicas
from figures import median, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from lab_tools.quorum_device import add_quorum_device

from kvorum.core.errors import KvorumError
from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster, Demonstration, prepare
from kvorum.devtools.lab.demo_watch import EchoWatch
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.manager.sentences import sentence
from kvorum.ha.model import Event

DAEMONS = ("pve-ha-lrm", "pve-ha-crm")
DEADLINE_S = 120
STEPS = {"lost": "fence_begin", "switched_off": "fence_agent_off", "certain": "fence_ack"}
"""Maps each phase to the event that the HA manager logs when the phase ends."""
MEASURED_S = 900
CASES = {"many": (ha_replicas.power_cut, 50), "empty": (ha_replicas.emptying, 10)}
"""The cases with replicated guests, each with its usual number of guests."""
_STARTED = """
import os, pathlib, sys, time
while True:
    for place in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            words = (place / "cmdline").read_bytes().split(b"\\0")
            if b"qemu-system" in words[0] and any(w.startswith(sys.argv[1].encode() + b",") for w in words):
                fields = (place / "stat").read_text().rpartition(")")[2].split()
                sys.exit(print(int(fields[19]) / os.sysconf("SC_CLK_TCK")))
        except OSError:
            pass
    time.sleep(0.1)
"""
_LOG = ("journalctl", "-u", "pve-ha-crm", "-o", "json", "--output-fields=MESSAGE,_SOURCE_MONOTONIC_TIMESTAMP")


def assigned_node(cluster: DemoCluster, node: str, vmid: int) -> str:
    """Returns the node to which HA has assigned the guest."""
    status = json.loads(cluster.run(node, "cat", "/etc/pve/ha/manager_status"))
    return str(status["service_status"][f"vm:{vmid}"]["node"])


def logged_at(cluster: DemoCluster, nodes: list[str], text: str, since: float) -> float | None:
    """Returns when an HA manager logged a message that contains ``text``, on CLOCK_MONOTONIC."""
    for node in nodes:
        for line in cluster.run(node, *_LOG).splitlines():
            row = json.loads(line)
            at = int(row.get("_SOURCE_MONOTONIC_TIMESTAMP", row["__MONOTONIC_TIMESTAMP"])) / 1e6
            if text in str(row.get("MESSAGE")) and at > since:
                return at
    return None


def first_start(cluster: DemoCluster, nodes: list[str], vmid: int) -> Callable[[], float]:
    """Start watching for the guest's QEMU on these nodes.

    Returns a function that waits until QEMU appears, and then returns QEMU's start time.
    """
    command = ["python3", "-c", _STARTED, f"bench-{vmid}"]
    watches = [cluster.lab.popen(node, command, stdout=subprocess.PIPE) for node in nodes]
    outputs = [watch.stdout for watch in watches if watch.stdout is not None]

    def wait() -> float:
        try:
            ready, _, _ = select.select(outputs, [], [], DEADLINE_S)
            assert ready, "the guest did not start elsewhere"
            return float(ready[0].readline())
        finally:
            for watch in watches:
                watch.kill()
                watch.communicate()

    return wait


def first_answer(echo: EchoWatch, since: float) -> float:
    """Returns when the guest first answered after ``since``, on CLOCK_MONOTONIC."""
    end = time.monotonic() + DEADLINE_S
    while not echo.arrivals or echo.arrivals[-1] < since:
        assert time.monotonic() < end, "the guest does not answer after its start"
        time.sleep(0.05)
    return next(at for at in echo.arrivals if at >= since)


def one_round(cluster: DemoCluster, guest: Demonstration) -> dict[str, float]:
    """Cut the power of the guest's node, and time the recovery. Then power the node on again."""
    lost = assigned_node(cluster, cluster.nodes[0], guest.vmid)
    survivors = [node for node in cluster.nodes if node != lost]
    started = first_start(cluster, survivors, guest.vmid)
    with EchoWatch(cluster.lab, guest.address) as echo:
        time.sleep(1)  # let the watchers start
        began = time.monotonic()
        cluster.lab.cut(lost)
        start = started()
        assert start > began, "the guest already ran on another node"
        figures = {"started": start - began, "answered": first_answer(echo, start) - began}
    figures["led"] = float(lost == cluster.nodes[0])
    for name, kind in STEPS.items():
        message = sentence(Event(kind, {"node": lost, "device": f"{lost}-power"}))
        if (at := logged_at(cluster, survivors, message, began)) is not None:
            figures[name] = at - began
    if cluster.lab.states()[lost] == "cut":  # a fence agent may have switched it on again
        with contextlib.suppress(KvorumError):
            cluster.lab.power(lost)
    return figures


def wait_until_settled(cluster: DemoCluster, guest: Demonstration) -> None:
    """Wait until every node has its HA agent, and the guest runs."""
    end = time.monotonic() + DEADLINE_S
    while any(cluster.lab.states()[node] != "running" for node in cluster.nodes):  # one may still be booting
        assert time.monotonic() < end, "a node does not start"
        time.sleep(0.5)
    while (status := cluster.run(cluster.nodes[0], "ha-manager", "status")).count("watchdog") < len(
        cluster.nodes
    ):
        assert time.monotonic() < end, f"HA did not come back on all nodes: {status}"
        time.sleep(0.5)
    while ", started)" not in (status := cluster.run(cluster.nodes[0], "ha-manager", "status")):
        assert time.monotonic() < end, f"the manager does not start the guest: {status}"
        time.sleep(0.5)
    node = assigned_node(cluster, cluster.nodes[0], guest.vmid)
    while "running" not in cluster.run(node, "qm", "status", str(guest.vmid)):
        assert time.monotonic() < end, "the guest does not run"
        time.sleep(0.5)


def wait_for_fast_timing(cluster: DemoCluster) -> None:
    """Wait until every node uses the short lease and watchdog timeout.

    This takes minutes, because each node first measures the delay of its heartbeats.
    """
    end = time.monotonic() + MEASURED_S
    while "normal times" in (
        status := cluster.run(cluster.nodes[0], "pvesh", "get", "/cluster/ha/status/current")
    ):
        assert time.monotonic() < end, f"short times are refused: {status}"
        time.sleep(1)
    time.sleep(Timing().fenced + 1)  # until the last heartbeat with normal timing has expired


def fence_agents(cluster: DemoCluster, *, on: bool) -> None:
    """Adds a fence device for each node, or removes them."""
    for node in cluster.nodes:
        if on:
            options = ("--node", node, "--agent", "fence_lab", "--options", f"plug={node}")
            cluster.run(cluster.nodes[0], "ha-manager", "fence-set", f"{node}-power", *options)
        else:
            cluster.run(cluster.nodes[0], "ha-manager", "fence-remove", f"{node}-power")


def replicated_case(lab: Lab, case: str, guests: int | None) -> int:
    """Run one of the ``CASES``, and print its checks and figures. Returns the exit status."""
    cluster, (measure, usual) = DemoCluster(lab), CASES[case]
    cluster.form_cluster()
    for node in cluster.nodes:
        cluster.run(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    figures = measure(cluster, guests or usual)
    for check, passed in figures["checks"].items():
        print(f"{'ok' if passed else 'FAILED'}: {check}", file=sys.stderr)
    show("ha", case=case, guests=guests or usual, **figures)
    return 0 if all(figures["checks"].values()) else 1


def main() -> None:
    """Run the rounds and print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--shape", choices=("three", "fast", "qdevice", "fence"), default="three")
    parser.add_argument("--dir", type=Path, help="the lab's directory, as for 'kvorum lab --dir'")
    parser.add_argument("--case", choices=("one", *CASES), default="one")
    parser.add_argument("--guests", type=int, help="the number of guests in the cases 'many' and 'empty'")
    options = parser.parse_args()
    if options.case != "one":
        sys.exit(replicated_case(Lab(options.dir), options.case, options.guests))
    rounds, shape = options.rounds, options.shape
    cluster, guest = prepare(Lab(options.dir), sys.stderr)
    if shape == "qdevice":
        add_quorum_device(cluster.lab, cluster.nodes)
    if shape == "fence":
        fence_agents(cluster, on=True)
    if shape == "fast":
        cluster.run(cluster.nodes[0], "pvesh", "set", "/cluster/options", "--ha", "timing=fast")
    for node in cluster.nodes:
        cluster.run(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    cluster.run(cluster.nodes[0], "qm", "set", str(guest.vmid), "--name", f"bench-{guest.vmid}")
    cluster.run(cluster.nodes[0], "ha-manager", "add", f"vm:{guest.vmid}")
    results = []
    try:
        for number in range(rounds):
            wait_until_settled(cluster, guest)
            if shape == "fast":
                wait_for_fast_timing(cluster)
            results.append(one_round(cluster, guest))
            print(f"round {number + 1}: {results[-1]}", file=sys.stderr)
        wait_until_settled(cluster, guest)
    finally:
        last_node = assigned_node(cluster, cluster.nodes[0], guest.vmid)
        cluster.run(cluster.nodes[0], "ha-manager", "remove", f"vm:{guest.vmid}")
        guest.remove(last_node)
        if shape == "fence":
            fence_agents(cluster, on=False)
        if shape == "fast":
            cluster.run(cluster.nodes[0], "pvesh", "set", "/cluster/options", "--delete", "ha")
    summaries = {
        "seconds": summary(results),
        "manager": summary([result for result in results if result["led"]]),
    }
    show("ha", shape=shape, rounds=rounds, **summaries)


def summary(results: list[dict[str, float]]) -> dict[str, dict[str, float]]:
    """Returns the median and the worst value of each figure."""
    values = {
        name: [entry[name] for entry in results if name in entry] for name in (*STEPS, "started", "answered")
    }
    return {
        name: {"median": median(entry), "worst": round(max(entry), 3)}
        for name, entry in values.items()
        if entry
    }


if __name__ == "__main__":
    main()
