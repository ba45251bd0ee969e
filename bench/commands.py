"""Measures the wall time of commands, and of the main daemon's start. The timer runs inside the node."""

from __future__ import annotations

import json

from contenders import compare
from figures import median, show

from kvorum.devtools.lab import Lab, templates
from kvorum.devtools.lab.demo import DemoCluster

ROUNDS, COLD_ROUNDS, RESTARTS = 21, 7, 3
TIMER = """
import json, subprocess, sys, time
commands, took = json.loads(sys.argv[2]), {}
for _ in range(int(sys.argv[1])):
    for name, argv in commands.items():
        time.sleep(float(sys.argv[3]))
        begin = time.perf_counter()
        done = subprocess.run(argv, input="", stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        took.setdefault(name, []).append((time.perf_counter() - begin) * 1000)
        if done.returncode:
            sys.exit(f"{name} ended with {done.returncode}: {done.stderr}")
print(json.dumps(took))
"""


def measure(lab: Lab, machine: str, name: str, rounds: int, *commands: str, pause_s: float = 0) -> None:
    """Run the commands alternately, so that all see the same machine load."""
    timer = [
        "python3",
        "-c",
        TIMER,
        str(rounds),
        json.dumps({each: each.split() for each in commands}),
        str(pause_s),
    ]
    took = json.loads(lab.exec(machine, timer, timeout_s=300, check=True).stdout)
    show("commands", of=name, ms={command: median(values) for command, values in took.items()})


def kvorum(version: str, cluster: DemoCluster) -> None:
    """Measure a release of Kvorum, and Corosync's own tool."""
    measure(cluster.lab, "n1", version, ROUNDS, "pvecm status", "qm list", "corosync-quorumtool -s")
    measure(cluster.lab, "n3", version, RESTARTS, "systemctl stop pvedaemon", "systemctl start pvedaemon")
    if "pvecm guests" in cluster.run("n1", "pvecm", "help", "--verbose"):  # 0.6 reaches no other node
        here_and_there(version, cluster)


def here_and_there(version: str, cluster: DemoCluster) -> None:
    """Measure commands for container 201 on the same node, and for 202 on another one."""
    for node, vmid in (("n1", "201"), ("n2", "202")):
        cluster.add_templates(node)
        options = (
            "--hostname",
            f"on-{node}",
            "--rootfs",
            "local:0.1",
            "--ostype",
            "unmanaged",
            "--start",
            "1",
        )
        cluster.run(node, "pct", "create", vmid, f"local:vztmpl/{templates.BUSYBOX}", *options)
    lines = ("pct status {}", "pct config {}", "pct exec {} true")
    commands = [line.format(guest) for line in lines for guest in ("201", "202", "on-n2")]
    measure(cluster.lab, "n1", version, ROUNDS, *commands)
    # An idle connection between two nodes closes after 2 s, so a command by hand also pays for a new one.
    cold = [line.format(guest) for line in lines[::2] for guest in ("201", "202")]
    measure(cluster.lab, "n1", f"{version}, after a pause", COLD_ROUNDS, *cold, pause_s=2.5)


def incus(lab: Lab) -> None:
    """Measure Incus."""
    measure(lab, "p1", "incus", ROUNDS, "incus info", "incus list")
    measure(lab, "p3", "incus", RESTARTS, "systemctl stop incus", "systemctl start incus")


if __name__ == "__main__":
    compare(__doc__, kvorum, incus)
