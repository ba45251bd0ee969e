"""Measures the memory and the processor time of an idle node's daemons, for one minute each time.

The node is n1 of a cluster of three. It is first empty. Then it is HA's manager and runs a VM that is
replicated every 15 minutes, and a browser has opened the overview, the node and the VM. Corosync and QEMU
don't count. Incus is empty, and in no cluster.

Memory is PSS (proc_pid_smaps_rollup(5)), which divides each shared page among its users, also across nodes.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from contenders import PAGE_PORT, compare
from figures import show
from playwright.sync_api import sync_playwright

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared"))

import chromium

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster

UNITS = ("pve-cluster", "pvedaemon", "pveproxy", "pve-ha-crm", "pve-ha-lrm")
SETTLE_S, IDLE_S = 40, 60
"""A daemon samples faster for half a minute after a guest's start or a visit to the page."""
PROTECT = """
qm create 100 --memory 32 --vga none --scsi0 local:1,format=qcow2
pvesr create-local-job 100-0 n2 --schedule '*/15'
pvesr run --id 100-0
ha-manager add vm:100
until ha-manager status | grep -q 'vm:100.*started' && qm status 100 | grep -q running; do sleep 1; done
"""
PROBE = """
import json, os, sys, time
from pathlib import Path
units, idle_s = json.loads(sys.argv[1]), float(sys.argv[2])

def processes(unit):
    found = []
    for path in Path("/proc").glob("[0-9]*/cgroup"):
        try:
            if f"/{unit}.service" in path.read_text():
                found.append(path.parent)
        except OSError:
            pass
    return found

def cpu_s(process):
    fields = (process / "stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")

def pss_kib(process):
    for line in (process / "smaps_rollup").read_text().splitlines():
        if line.startswith("Pss:"):
            return int(line.split()[1])
    return 0

running = {unit: processes(unit) for unit in units}
before = {unit: sum(map(cpu_s, found)) for unit, found in running.items()}
began = time.monotonic()
time.sleep(idle_s)
passed = time.monotonic() - began
print(json.dumps({
    unit: {"pss_mib": sum(map(pss_kib, found)) / 1024,
           "cpu_percent": (sum(map(cpu_s, found)) - before[unit]) / passed * 100}
    for unit, found in running.items() if found
}))
"""


def sample(lab: Lab, machine: str, units: Sequence[str], **names: str) -> None:
    """Print the figures of the units that run."""
    time.sleep(SETTLE_S)
    probe = ["python3", "-c", PROBE, json.dumps(units), str(IDLE_S)]
    usage = json.loads(lab.exec(machine, probe, timeout_s=IDLE_S + 60, check=True).stdout)
    figures = {}
    for figure in ("pss_mib", "cpu_percent"):
        by_unit = {unit: round(each[figure], 2) for unit, each in usage.items()}
        figures[figure] = {**by_unit, "together": round(sum(by_unit.values()), 2)}
    show("memory", **names, **figures)


def protect(cluster: DemoCluster) -> None:
    """Put a replicated VM under HA. The manager on n1 starts first, and so becomes the master."""
    for node in cluster.nodes:
        cluster.run(node, "systemctl", "start", "pve-ha-lrm", *(["pve-ha-crm"] if node == "n1" else []))
    cluster.run("n1", "sh", "-ec", PROTECT)
    for node in cluster.nodes:
        cluster.run(node, "systemctl", "start", "pve-ha-crm")


def visit_page(password: str) -> None:
    """Log in, and open the main views."""
    with sync_playwright() as playwright:
        browser = chromium.start(playwright)
        page = browser.new_page(ignore_https_errors=True)
        page.goto(url := f"https://127.0.0.1:{PAGE_PORT}/")
        page.locator("#password").fill(password)
        page.keyboard.press("Enter")
        for view in ("#/node/n1", "#/guest/100", "#/"):
            page.locator("#main h1").wait_for()
            page.wait_for_timeout(2000)
            page.goto(url + view)
        browser.close()


def kvorum(version: str, cluster: DemoCluster) -> None:
    """Measure both states."""
    sample(cluster.lab, "n1", UNITS, of=version, state="empty")
    protect(cluster)
    visit_page(cluster.lab.password)
    sample(cluster.lab, "n1", UNITS, of=version, state="protected")


def incus(lab: Lab) -> None:
    """Measure Incus' daemon."""
    sample(lab, "p1", ["incus"], of="incus", state="empty")


if __name__ == "__main__":
    compare(__doc__, kvorum, incus)
