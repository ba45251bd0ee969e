"""Measures the store on three nodes, compared with the bare disk and Corosync: ``python bench/store.py``.

    --quick        take a fifth of the samples, and shorten the idle period
    --floor-only   measure only the two floors (see below) on every node, without the store
    --alone        stop pvedaemon and pveproxy, which listen for changes; the reference figures of
                   pmxcfs were measured without such listeners

Prints one JSON object, with one row for each operation. Times are in milliseconds, and are measured inside
the first node. Operations whose names begin with ``socket_`` use the store's socket.

Each row includes two floors (lower bounds), which are measured right before the operation. One is an
fdatasync of one page on the disk of /var/lib/pve-cluster. The other is the round trip of a totally ordered
Corosync message of 700 bytes. A change to the store needs both, so ``ratio`` compares the time per change
with their sum. ``of_each`` is the CPU cost of one sample for pve-cluster and corosync on the first node. Its
field ``turns`` counts how often their threads were scheduled.

The goals apply if fdatasync takes less than 0.3 ms. On a slower disk, a missed goal is shown as ``met:
null``. The benchmark removes everything that it creates in the store.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from typing import Any

from figures import median, ratio, show, spread

from kvorum.core.errors import KvorumError
from kvorum.devtools.lab import Lab, plan
from kvorum.devtools.lab.demo import DemoCluster

type Figures = dict[str, Any]
"""The JSON result of a probe (a command of ``store_node``)."""

NODES = 3
SAMPLES, QUICK_SAMPLES = 300, 60
IDLE_S, QUICK_IDLE_S = 60, 10
JOINS, QUICK_JOINS = 3, 1
PROBE_S = 1200.0
SCRIPTS = Path(__file__).with_name("store_node")
LISTENING = ("pveproxy", "pvedaemon")
NODE_FOLDER = "/run/kvorum-bench"
PYTHON = "/usr/lib/kvorum/bin/python"
UNPACK = """
import json, pathlib, sys
folder = pathlib.Path(sys.argv[1])
folder.mkdir(exist_ok=True)
for name, text in json.load(sys.stdin).items():
    (folder / name).write_text(text)
"""

PMXCFS = "pmxcfs, C, measured earlier, ms"
PMXCFS_MS = {
    "create_write_600": 2.0,
    "replace_by_rename": 3.0,
    "read": 0.28,
    "stat": 0.003,
    "write_400_kb": 41.0,
    "lock_unlock": 2.1,
    "unlink": 0.8,
}
"""The medians of pmxcfs, Proxmox VE's store, on three nodes with the same Corosync.

They were measured once, not in this run.
"""
PMXCFS_MB = 20
GOALS_MS = PMXCFS_MS | {
    "write_400_kb": 10.0,
    "socket_write_600": 2.0,
    "vmlist": 5.0,
    "vmlist_after_a_change": 5.0,
    "list_guests": 5.0,
    "list_guests_after_a_change": 5.0,
}
GOALS_HOLD_BELOW_MS = 0.3
"""The goals apply only if the disk's fdatasync is faster than this."""
GOALS_PER_SECOND = {"write_16_at_once": 2000, "socket_write_16_at_once": 2000}
GOAL_PSS_MIB = 45
GOAL_IN_SYNC_MS = 3000
CHANGES = {
    "create_write_600": 1,
    "replace_by_rename": 2,
    "write_400_kb": 1,
    "lock_unlock": 2,
    "unlink": 1,
    "socket_write_600": 1,
    "write_to_watch_elsewhere": 1,
    "steady_writes_to_watch_elsewhere": 1,
    "write_16_at_once": 1,
    "socket_write_16_at_once": 1,
}
"""The number of store changes in one sample of each row."""


class Nodes:
    """Runs probes on the lab's nodes. The probe scripts are installed for the ``with`` block."""

    def __init__(self, cluster: DemoCluster) -> None:
        self._stage = cluster
        self.names = cluster.nodes[:NODES]

    def __enter__(self) -> Nodes:
        parts = json.dumps({file.name: file.read_text() for file in SCRIPTS.glob("*.py")})
        for node in self.names:
            self._stage.run(node, "python3", "-c", UNPACK, NODE_FOLDER, input=parts)
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.names:
            self._stage.run(node, "rm", "-rf", NODE_FOLDER)

    def probe(self, node: str, *words: str | int) -> Figures:
        """Runs a probe on a node and returns its result. Raises ``LabError`` if it fails."""
        argv = [PYTHON, NODE_FOLDER, *map(str, words)]
        result: Figures = json.loads(self._stage.lab.exec(node, argv, timeout_s=PROBE_S, check=True).stdout)
        return result

    def probe_all(self, *words: str | int) -> dict[str, Figures]:
        """Runs a probe on all nodes at once."""
        with ThreadPoolExecutor(len(self.names)) as pool:
            result = pool.map(lambda node: self.probe(node, *words), self.names)
            return dict(zip(self.names, result, strict=True))

    @contextmanager
    def without_listeners(self) -> Iterator[None]:
        """Stops pveproxy and pvedaemon during the block, so that nobody listens for store changes."""
        for node in self.names:
            self._stage.run(node, "systemctl", "stop", *LISTENING)
        try:
            yield
        finally:
            for node in self.names:
                self._stage.run(node, "systemctl", "start", *LISTENING)

    @contextmanager
    def elsewhere(self, node: str) -> Iterator[str]:
        """Runs elsewhere.py on a node during the block. Yields its ADDRESS:PORT."""
        address = plan.address(plan.LINKS[0], int(node.lstrip("n")))
        argv = [PYTHON, f"{NODE_FOLDER}/elsewhere.py", address]
        with self._stage.lab.popen(node, argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            assert process.stdin is not None and process.stdout is not None
            try:
                if not (port := process.stdout.readline().decode().strip()):
                    sys.exit(f"the benchmark on {node} exited at once; see its output above")
                yield f"{address}:{port}"
            finally:
                process.stdin.close()
                process.wait(30)


def summarize(rows: dict[str, Figures]) -> dict[str, Figures]:
    """Summarizes the raw rows, each with its floors and its goal."""
    return {name: _figures(name, row) for name, row in rows.items()}


def _figures(name: str, row: Figures) -> Figures:
    figures: Figures = {**spread(row["ms"]), "samples": len(row["ms"])}
    goal = GOALS_MS.get(name)
    if "per_second" in row:
        figures["per_second"] = round(row["per_second"], 1)
        goal = GOALS_PER_SECOND[name]
        figures |= {"goal_per_second": goal, "met": _met(row["per_second"] > goal, row)}
    elif goal is not None:
        figures |= {"goal": goal, "met": _met(figures["median"] <= goal, row)}
    figures["fdatasync"], figures["message"] = spread(row["fdatasync_ms"]), spread(row["message_ms"])
    if name in CHANGES:
        floor = CHANGES[name] * (median(row["fdatasync_ms"]) + median(row["message_ms"]))
        ms_per_sample = 1000 / row["per_second"] if "per_second" in row else figures["median"]
        figures["ratio"] = ratio(ms_per_sample, floor)
    if name in PMXCFS_MS:
        figures[PMXCFS] = PMXCFS_MS[name]
    if "stale" in row:
        figures["first_read_was_stale"] = row["stale"]
    if "of_each" in row:
        figures["of_each"] = {
            unit: {counter: round(value, 3) for counter, value in used.items()}
            for unit, used in row["of_each"].items()
        }
    return figures


def _met(reached: bool, row: Figures) -> bool | None:
    """Returns whether a goal was met, or ``None`` if it was missed and the disk is too slow for the goals."""
    return None if not reached and median(row["fdatasync_ms"]) >= GOALS_HOLD_BELOW_MS else reached


def measure(nodes: Nodes, options: argparse.Namespace) -> Figures:
    """Runs all measurements and returns their figures."""
    quick = options.quick
    count = QUICK_SAMPLES if quick else SAMPLES
    first, last = nodes.names[0], nodes.names[-1]
    at_rest = nodes.probe(first, "ready", NODES)["pss_mib"]
    with ExitStack() as cleanup:
        cleanup.callback(nodes.probe, first, "clean", first)
        with nodes.elsewhere(last) as address:
            rows = nodes.probe(first, "files", count, address)
        guests = nodes.probe(first, "guests", first, count)
        joins = []
        for _ in range(QUICK_JOINS if quick else JOINS):
            joins.append(nodes.probe(last, "fresh"))
            nodes.probe(first, "ready", NODES)
    idle = nodes.probe_all("idle", QUICK_IDLE_S if quick else IDLE_S)
    in_sync = spread([join["in_sync_ms"] for join in joins])
    return {
        "rows": summarize(rows | guests["rows"]),
        "two_thousand_guests": {
            "written_in_ms": round(guests["made_ms"], 1),
            "fresh_node_started_ms": median([join["started_ms"] for join in joins]),
            "fresh_node_in_sync_ms": {**in_sync, "samples": len(joins), "goal": GOAL_IN_SYNC_MS,
                                      "met": in_sync["median"] < GOAL_IN_SYNC_MS},
        },
        "memory_pss_mib": {
            "at_rest": round(at_rest, 1),
            "with_two_thousand_guests": round(guests["pss_mib"], 1),
            "afterwards": {node: round(result["pss_mib"], 1) for node, result in idle.items()},
            "goal": GOAL_PSS_MIB,
            "met": max(at_rest, guests["pss_mib"]) < GOAL_PSS_MIB,
            "pmxcfs, C, measured earlier, MB": PMXCFS_MB,
        },
        "idle_disk_writes": {
            "bytes_per_hour": {
                node: round(usage["written_bytes"] * 3600 / usage["seconds"]) for node, usage in idle.items()
            },
            "how": f"write_bytes of /proc/PID/io over {next(iter(idle.values()))['seconds']:g} s, scaled",
            "goal": 0,
            "met": not any(result["written_bytes"] for result in idle.values()),
        },
    }  # fmt: skip


def floors(nodes: Nodes, options: argparse.Namespace) -> Figures:
    """Measures the two floors on one node after the other."""
    count = QUICK_SAMPLES if options.quick else SAMPLES
    result = {}
    for node in nodes.names:
        raw = nodes.probe(node, "floor", count)
        result[node] = {"fdatasync": spread(raw["fdatasync_ms"]), "message": spread(raw["message_ms"])}
    return {"floors": result, "samples": count}


def main() -> None:
    """Form the cluster if there is none yet, run the measurements, and print the figures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--floor-only", action="store_true")
    parser.add_argument("--alone", action="store_true")
    options = parser.parse_args()
    run: Callable[[Nodes, argparse.Namespace], Figures] = floors if options.floor_only else measure
    try:
        cluster = DemoCluster(Lab())
        if len(cluster.nodes) < NODES:
            sys.exit(f"the store is measured on {NODES} running nodes: kvorum lab up --nodes {NODES}")
        cluster.form_cluster()
        load = [os.getloadavg()[0]]
        with Nodes(cluster) as nodes, nodes.without_listeners() if options.alone else nullcontext():
            figures = run(nodes, options)
        load.append(os.getloadavg()[0])
    except KvorumError as error:
        sys.exit(str(error))
    conditions = {"quick": options.quick, "alone": options.alone, "load_before_and_after": load}
    show("store", unit="ms", nodes=NODES, **conditions, **figures)


if __name__ == "__main__":
    main()
