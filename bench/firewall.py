"""Measures the firewall: ``python bench/firewall.py [--only load|cluster|packets]``, as root.

- ``load`` is the time from a changed file until the kernel has its rules, on this machine, with all guests
  running on one node. ``group_of_all`` changes a security group that every guest uses.
- ``cluster`` is the time from the start of a write on one lab node until the slowest node has the new rule.
  The store has the guests' files, but the guests don't run. ``idle`` is what a node without a firewall has.
- ``packets`` is the traffic through a card, unfiltered and filtered, in a virtual machine with Debian's
  kernel. Without KVM, only its ratios mean something.
"""

from __future__ import annotations

import argparse
import json
import shlex
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from lab_tools.vm import Vm, image_of

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.commands import cached_roots, find_deb
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.guest.tools import unpacked_command
from kvorum.devtools.lab.plan import Plan

SCRIPTS = Path(__file__).with_name("firewall_node")
FILES = """
mkdir -p /etc/pve/firewall
for id in $(seq 70000 $((69999 + $1))); do
    text=$(seq -f "IN ACCEPT -source 10.1.$((id % 250)).%g -p tcp -dport $((id - 69000))" $2)
    printf '[OPTIONS]\\nenable: 1\\n[RULES]\\n%s\\n' "$text" >/etc/pve/firewall/$id.fw
done
pvesh set /cluster/firewall/options --enable 1 --policy_in ACCEPT
"""
WRITE = """
sleep 1; date +%s.%N
printf '[OPTIONS]\\nenable: 1\\npolicy_in: ACCEPT\\n[RULES]\\nIN DROP -p udp -dport %s\\n' $1 >$2
"""
WAIT = """
import subprocess, sys, time
monitor = ["stdbuf", "-oL", "nft", "monitor", "rules"]
with subprocess.Popen(monitor, stdout=subprocess.PIPE, text=True) as events:
    next(line for line in events.stdout if line.startswith("add") and f"dport {sys.argv[1]} " in line)
    print(time.time())
    events.kill()
"""


def load(guests: int, rules: int, rounds: int) -> dict[str, object]:
    command = ["unshare", "--net", sys.executable, SCRIPTS / "changes.py", *map(str, (guests, rules, rounds))]
    nodes_nft = unpacked_command(cached_roots(Plan(1), find_deb("auto"))["node"], "usr/sbin/nft")
    with tempfile.TemporaryDirectory() as folder:  # Debian 12's nft aborts on the rules
        (nft := Path(folder, "nft")).write_text(f'#!/bin/sh\nexec {shlex.join(map(str, nodes_nft))} "$@"\n')
        nft.chmod(0o755)
        found = json.loads(subprocess.run([*command, nft], stdout=subprocess.PIPE, check=True).stdout)
    return {f"{name}_s": median(times) for name, times in found.pop("seconds").items()} | found


def across_the_cluster(cluster: DemoCluster, guests: int, rules: int, rounds: int) -> dict[str, object]:
    cluster.form_cluster()
    first, times = cluster.nodes[0], []
    tables = cluster.run(first, "nft", "list", "tables").count("kvorum")
    process = cluster.run(first, "systemctl", "show", "--value", "-p", "MainPID", "pve-firewall").strip()
    try:
        cluster.run(first, "sh", "-ec", FILES, "sh", str(guests), str(rules // guests))
        for port in map(str, range(7000, 7000 + rounds)):
            with ThreadPoolExecutor() as pool:
                waits = [
                    pool.submit(cluster.run, node, "python3", "-c", WAIT, port) for node in cluster.nodes
                ]
                started = cluster.run(first, "sh", "-ec", WRITE, "sh", port, "/etc/pve/firewall/cluster.fw")
                times.append(max(float(wait.result()) for wait in waits) - float(started))
    finally:
        cluster.run(first, "sh", "-c", "cd /etc/pve/firewall && rm -f cluster.fw consent 7????.fw")
    idle = {"tables": tables, "processes": int(process != "0")}
    return {"median_s": median(times), "slowest_s": round(max(times), 3), "idle": idle}


def packets(guests: int, rounds: int, seconds: float) -> dict[str, object]:
    image = image_of(cached_roots(Plan(1), find_deb("auto"))["node"])
    with tempfile.TemporaryDirectory() as folder, Vm(image, Path(folder)) as machine:
        script = (SCRIPTS / "throughput.py").read_text()
        found = json.loads(machine.python(script, *map(str, (guests, rounds, seconds)), timeout_s=3600))
    figures: dict[str, object] = {}
    for unit, cases in found.items():
        medians = {name: median(values) for name, values in cases.items()}
        figures[unit] = medians | {
            "filtered_to_unfiltered": ratio(medians["one_guest"], medians["unfiltered"]),
            "many_to_one": ratio(medians["many_guests"], medians["one_guest"]),
        }
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--guests", type=int, default=500)
    parser.add_argument("--rules", type=int, default=5000, help="of all guests together")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="how long to send in each round")
    parser.add_argument("--dir", type=Path, help="the lab's directory")
    parser.add_argument("--only", choices=("load", "cluster", "packets"))
    options = parser.parse_args()
    size = (options.guests, options.rules, options.rounds)
    parts = {
        "load": lambda: load(*size),
        "cluster": lambda: across_the_cluster(DemoCluster(Lab(options.dir) if options.dir else Lab()), *size),
        "packets": lambda: packets(options.guests, options.rounds, options.seconds),
    }
    figures = {name: part() for name, part in parts.items() if options.only in (None, name)}
    show("firewall", guests=options.guests, rules=options.rules, **figures)


if __name__ == "__main__":
    main()
