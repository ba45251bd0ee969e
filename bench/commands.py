"""Measures the wall time of commands, and of the main daemon's start. The timer runs inside the node."""

from __future__ import annotations

import json

from contenders import compare
from figures import median, show

from kvorum.lab import Lab
from kvorum.lab.demo import DemoCluster

ROUNDS, RESTARTS = 21, 3
TIMER = """
import json, subprocess, sys, time
commands, took = json.loads(sys.argv[2]), {}
for _ in range(int(sys.argv[1])):
    for name, argv in commands.items():
        begin = time.perf_counter()
        done = subprocess.run(argv, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        took.setdefault(name, []).append((time.perf_counter() - begin) * 1000)
        if done.returncode:
            sys.exit(f"{name} ended with {done.returncode}: {done.stderr}")
print(json.dumps(took))
"""


def measure(lab: Lab, machine: str, name: str, rounds: int, *commands: str) -> None:
    """Run the commands alternately, so that all see the same machine load."""
    timer = ["python3", "-c", TIMER, str(rounds), json.dumps({each: each.split() for each in commands})]
    took = json.loads(lab.exec(machine, timer, timeout_s=300, check=True).stdout)
    show("commands", of=name, ms={command: median(values) for command, values in took.items()})


def kvorum(version: str, cluster: DemoCluster) -> None:
    """Measure a release of Kvorum, and Corosync's own tool."""
    measure(cluster.lab, "n1", version, ROUNDS, "pvecm status", "qm list", "corosync-quorumtool -s")
    measure(cluster.lab, "n3", version, RESTARTS, "systemctl stop pvedaemon", "systemctl start pvedaemon")


def incus(lab: Lab) -> None:
    """Measure Incus."""
    measure(lab, "p1", "incus", ROUNDS, "incus info", "incus list")
    measure(lab, "p3", "incus", RESTARTS, "systemctl stop incus", "systemctl start incus")


if __name__ == "__main__":
    compare(__doc__, kvorum, incus)
