"""Measures everyday guest operations: ``python bench/guests.py [--only starts|crowd|copies] [--node n1]``.

- ``starts`` measures the time from ``qm start`` until QEMU runs. The baseline runs the guest's QEMU command
  line directly.
- ``crowd`` runs fifty small VMs on the node. It measures the daemons' CPU usage, and how stale the guests'
  rows in /cluster/resources get. The rows are watched on this node and, if the cluster has one, on a second
  node.
- ``copies`` measures the import and the full clone of a disk. The baseline is ``qemu-img convert`` of the
  same image. Kvorum always ends a copy with an fsync, so the baseline is also shown with one (``synced``).
  Use ``--data-mib``, ``--rounds`` and ``--formats raw`` for an image that does not fit in the page cache.

Kvorum and the baseline run alternately inside the node, so that both see the same machine load. The benchmark
removes everything that it creates.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from figures import median, ratio, show
from memory import PROBE

from kvorum.core.errors import KvorumError
from kvorum.devtools.lab import Lab

SCRIPTS = Path(__file__).with_name("guests_node")
FIRST = 9700
ROUNDS = 9
START_GOAL_MS = 500
CROWD = 50
KILLED = 10
WATCHED_S = 20
QUIET_S = 30
AGE_GOAL_S = 2
CPU_GOAL_PERCENT = 2
"""The goal for the CPU usage of all daemons of the node together, in percent of one core."""
DAEMONS = ("pve-cluster", "pvedaemon", "pveproxy")
COPIES = 3
DATA_MIB = 1024
COPY_GOAL = 1.2
OVERHEAD = "small"
"""The row for a tiny import. It shows the fixed overhead of a copy and has no goal."""
COMMAND_S = 600.0


class Node:
    """Runs commands and measuring scripts on one node of a running lab."""

    def __init__(self, lab: Lab, name: str) -> None:
        self._lab = lab
        self.name = name

    def run(self, *argv: str, check: bool = True, input: str | None = None) -> str:
        """Returns a command's output. Raises ``LabError`` with its error message if it fails."""
        return self._lab.exec(self.name, argv, timeout_s=COMMAND_S, check=check, input=input).stdout

    def measure(self, script: str, *words: str) -> Any:
        """Runs a script from ``guests_node`` and returns its JSON result."""
        return json.loads(self.run("python3", "-", *words, input=(SCRIPTS / script).read_text()))

    @contextmanager
    def running_script(self, script: str, *words: str) -> Iterator[subprocess.Popen[bytes]]:
        """Runs a script from ``guests_node`` during the block.

        The script ends when its standard input closes.
        """
        argv = ["python3", "-c", (SCRIPTS / script).read_text(), *words]
        pipe = subprocess.PIPE
        process = self._lab.popen(self.name, argv, stdin=pipe, stdout=pipe)
        try:
            yield process
        finally:
            process.kill()
            process.wait()


def starts(node: Node) -> dict[str, object]:
    """Measures repeated starts of a guest with a disk, a network card and a serial port."""
    vmid = str(FIRST)
    settings = ("--memory", "128", "--cpu", "qemu64", "--serial0", "socket", "--agent", "1")
    devices = ("--virtio0", "local:0.125", "--net0", "virtio,bridge=vmbr0", "--scsihw", "virtio-scsi-pci")
    node.run("qm", "create", vmid, *settings, *devices)
    try:
        samples = node.measure("starts.py", vmid, str(ROUNDS))
    finally:
        node.run("qm", "destroy", vmid, check=False)
    medians = {name: median(values) for name, values in samples.items()}
    overhead = round(medians["ours_command"] - medians["bare_running"], 3)
    return {"unit": "ms", "rounds": ROUNDS, **medians, "more": overhead, "goal_more": START_GOAL_MS,
            "met": overhead < START_GOAL_MS}  # fmt: skip


def crowd(nodes: Sequence[Node]) -> dict[str, object]:
    """Measures a node with fifty running guests that have no boot disk."""
    node, vmids = nodes[0], [str(FIRST + 1 + number) for number in range(CROWD)]
    with ExitStack() as stack:
        stack.callback(_remove, node, vmids)
        script = "qm create $0 --memory 16 --vga none --cpu qemu64 --balloon 0 >&2 && qm start $0 >&2"
        for vmid in vmids:
            node.run("sh", "-c", script, vmid)
        user = ("root@pam", "bench", "--privsep", "0", "--output-format", "json")
        secret = json.loads(node.run("pveum", "user", "token", "add", *user))["value"]
        stack.callback(node.run, "pveum", "user", "token", "remove", "root@pam", "bench")
        time.sleep(QUIET_S)  # wait for the start-up activity to end: firmware, new files
        probe = node.run("python3", "-c", PROBE, json.dumps(DAEMONS), str(QUIET_S))
        cpu = {unit: round(used["cpu_percent"], 2) for unit, used in json.loads(probe).items()}
        token = f"PVEAPIToken=root@pam!bench={secret}"
        staleness = _watch_rows(nodes, token, vmids)
    total_cpu = round(sum(cpu.values()), 2)
    oldest = max(result["oldest_row_s"] for result in staleness.values())
    slowest = max(result["death_seen_s"]["max"] for result in staleness.values())
    return {
        "guests": CROWD,
        "seen_at": staleness,
        "age_goal_s": AGE_GOAL_S,
        "cpu_percent": {**cpu, "together": total_cpu},
        "cpu_goal_percent": CPU_GOAL_PERCENT,
        "met": {
            "age": oldest <= AGE_GOAL_S and slowest <= AGE_GOAL_S,
            "cpu": total_cpu < CPU_GOAL_PERCENT,
        },
    }


def _watch_rows(nodes: Sequence[Node], token: str, vmids: list[str]) -> dict[str, dict[str, Any]]:
    """Watches the guests' rows in /cluster/resources on each node, and kills some of the guests.

    Returns, for each node, how stale the rows got and how soon they showed a killed guest as stopped.
    """
    with ExitStack() as stack:
        watches = {
            node.name: stack.enter_context(node.running_script("watch.py", token, ",".join(vmids)))
            for node in nodes
        }
        time.sleep(WATCHED_S)
        killed_at = nodes[0].measure("disturb.py", "0.7", *vmids[:KILLED])
        time.sleep(AGE_GOAL_S * 2)
        return {name: _staleness(watch, killed_at) for name, watch in watches.items()}


def _staleness(watch: subprocess.Popen[bytes], killed_at: dict[str, float]) -> dict[str, Any]:
    output, _ = watch.communicate(timeout=30)
    *changes, end = (json.loads(line) for line in output.splitlines())
    stopped_at = {str(change["vmid"]): change["at"] for change in changes if change["status"] == "stopped"}
    took = [stopped_at[vmid] - at for vmid, at in killed_at.items()]
    return {
        "oldest_row_s": round(max(end["stood_still_s"].values()), 3),
        "death_seen_s": {"median": median(took), "max": round(max(took), 3)},
        "asked": end["asked"],
    }


def _remove(node: Node, vmids: list[str]) -> None:
    for vmid in vmids:
        node.run("sh", "-c", "qm stop $0; qm destroy $0", vmid, check=False)


def copies(node: Node, data_mib: int, rounds: int, formats: str) -> dict[str, object]:
    """Measures the import and cloning of an image within the node's local storage."""
    samples = node.measure("copies.py", str(FIRST + CROWD + 1), str(data_mib), str(rounds), formats)
    rows: dict[str, dict[str, object]] = {}
    for name, sides in samples.items():
        medians = {side: median(values) for side, values in sides.items()}
        plain_ratio = ratio(medians["ours"], medians["convert"])
        rows[name] = {
            **medians,
            "ratio": plain_ratio,
            "ratio_synced": ratio(medians["ours"], medians["synced"]),
        }
        if name != OVERHEAD:
            synced_ratio = rows[name]["ratio_synced"]
            rows[name]["met"] = plain_ratio is not None and plain_ratio <= COPY_GOAL
            rows[name]["met_synced"] = isinstance(synced_ratio, float) and synced_ratio <= COPY_GOAL
    return {"unit": "s", "data_mib": data_mib, "rounds": rounds, "goal_ratio": COPY_GOAL, "rows": rows}


def main() -> None:
    """Run the measurements, and print the figures as one JSON object."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", choices=("starts", "crowd", "copies"))
    parser.add_argument("--node", default="n1")
    parser.add_argument("--data-mib", type=int, default=DATA_MIB)
    parser.add_argument("--rounds", type=int, default=COPIES)
    parser.add_argument("--formats", choices=("qcow2,raw", "qcow2", "raw"), default="qcow2,raw")
    options = parser.parse_args()
    lab = Lab()
    try:
        others = [name for name, state in lab.states().items() if state == "running" and name[0] == "n"]
        node = Node(lab, options.node)
        peers = [Node(lab, name) for name in others if name != options.node and _in_same_cluster(node, name)]
        parts: dict[str, Callable[[], dict[str, object]]] = {
            "starts": lambda: starts(node),
            "crowd": lambda: crowd([node, *peers[:1]]),
            "copies": lambda: copies(node, options.data_mib, options.rounds, options.formats),
        }
        show("guests", **{name: part() for name, part in parts.items() if options.only in (None, name)})
    except KvorumError as error:
        sys.exit(str(error))


def _in_same_cluster(node: Node, other: str) -> bool:
    """Returns whether ``other`` is in the same cluster as ``node``."""
    rows = json.loads(node.run("pvesh", "get", "/cluster/status", "--output-format", "json"))
    return any(row.get("type") == "node" and row.get("name") == other for row in rows)


if __name__ == "__main__":
    main()
