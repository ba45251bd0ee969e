"""Measures what a hundred checked containers cost a lab node: ``python bench/checks.py [--guests 100]``.

Each figure is a share of one core, over one round of checks. ``daemons`` are Kvorum's daemons with the
programs that they start, such as ``lxc-attach``. ``guests`` are the containers' units, in which the checks'
commands run. The baseline ``none`` has the same containers without checks. The command is BusyBox's ``true``,
so a real command adds its own time.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import time
from pathlib import Path

from figures import show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from lab_cluster import Cluster

from kvorum.devtools.lab import Lab, templates
from kvorum.guests.checks.course import PASSING_EVERY_S

FIRST, NODE, STORAGE = 9600, "n1", "bench-checks"
DAEMONS = [f"system.slice/{name}.service" for name in ("pvedaemon", "pveproxy", "pve-cluster")]
SERVE = "echo '::respawn:/bin/nc -ll -p 80 -e true' >>/etc/inittab; kill -HUP 1"


def used_s(cluster: Cluster, groups: list[str]) -> float:
    files = [f"/sys/fs/cgroup/{group}/cpu.stat" for group in groups]
    lines = cluster.run_ok(NODE, "grep", "-h", "^usage_usec", *files).splitlines()
    return sum(int(line.split()[1]) for line in lines) / 1e6


def percentages(cluster: Cluster) -> dict[str, float]:
    groups, seconds = {"daemons": DAEMONS, "guests": ["lxc.slice"]}, PASSING_EVERY_S
    time.sleep(10)  # the last request's work ends
    before = {name: used_s(cluster, each) for name, each in groups.items()}
    time.sleep(seconds)
    return {
        name: round(100 * (used_s(cluster, each) - before[name]) / seconds, 2)
        for name, each in groups.items()
    }


def measure(cluster: Cluster, vmids: list[str]) -> dict[str, dict[str, float]]:
    template = templates.busybox()
    shutil.copyfile(template, cluster.lab.places.shared / template.name)
    for vmid in vmids:
        settings = ("--rootfs", f"{STORAGE}:0.02", "--start", "1")
        cluster.run_ok(NODE, "pct", "create", vmid, f"/mnt/shared/{template.name}", *settings)
        cluster.run_ok(NODE, "pct", "exec", vmid, "sh", "-c", SERVE)
    time.sleep(30)  # a guest that has just started is measured more often
    figures = {"none": percentages(cluster)}
    for name, value in (("port", "80"), ("command", "true")):
        for vmid in vmids:
            cluster.run_ok(NODE, "pct", "check", "set", vmid, f"--{name}", value)
        figures[name] = percentages(cluster)
        states = [row.get("kvorum-check-state") for row in cluster.get(NODE, "/cluster/resources")]
        assert states.count("passing") >= len(vmids), states
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--guests", type=int, default=100)
    parser.add_argument("--dir", type=Path, help="the lab's directory")
    options = parser.parse_args()
    cluster = Cluster(Lab(options.dir) if options.dir else Lab())
    vmids = [str(FIRST + index) for index in range(options.guests)]
    place = ("--path", f"/mnt/btrfs/{STORAGE}", "--content", "rootdir", "--nodes", NODE)
    cluster.run_ok(NODE, "pvesm", "add", "btrfs", STORAGE, *place)
    try:
        figures = measure(cluster, vmids)
    finally:
        for vmid in vmids:
            cluster.run(NODE, "pct", "destroy", vmid, "--force", "1")
        cluster.run(NODE, "pvesm", "remove", STORAGE)
    show("checks", guests=options.guests, percent=figures)


if __name__ == "__main__":
    main()
