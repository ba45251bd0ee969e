"""The cases of ``bench/ha.py`` with many replicated guests. They need a lab of three nodes.

The guests run on the last node, and are replicated to the others in turn. All but three are paused, so that
emulation does not count.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from kvorum.devtools.lab.demo import DemoCluster

FIRST_VMID, UNPAUSED, ORDERS = 7000, 3, 5
AIM_S, DEADLINE_S = 25.0, 600.0
Figures = dict[str, Any]
_START_TIMES = r"""
import json, pathlib, re
times = {}
for place in pathlib.Path("/proc").glob("[0-9]*"):
    try:
        line = (place / "cmdline").read_bytes()
        if b"qemu-system" in line.split(b"\0")[0] and (name := re.search(rb"\bmany-(\d+)", line)):
            times[int(name[1])] = int((place / "stat").read_text().rpartition(")")[2].split()[19])
    except OSError:
        pass
print(json.dumps(times))
"""


class Guests:
    """The benchmark's guests."""

    def __init__(self, cluster: DemoCluster, count: int) -> None:
        assert len(cluster.nodes) >= 3, "this case needs three nodes"
        self.cluster, self.vmids = cluster, range(FIRST_VMID, FIRST_VMID + count)
        *self.others, self.source = cluster.nodes
        self.watcher = self.others[0]

    def order(self, vmid: int) -> int:
        """Returns a guest's place in the start order, which is the reverse of the ids."""
        return ORDERS - (vmid - FIRST_VMID) * ORDERS // len(self.vmids)

    def create(self) -> None:
        """Create the guests with 4 MiB of data each, replicate them, and wait until HA runs them."""
        run, source = self.cluster.run, self.source
        for number, vmid in enumerate(self.vmids):
            disk = ("--scsi0", "local:0.0625,format=qcow2", "--startup", f"order={self.order(vmid)},down=1")
            small = ("--memory", "32", "--vga", "none", "--freeze", str(int(number >= UNPAUSED)))
            run(source, "qm", "create", str(vmid), "--name", f"many-{vmid}", *small, *disk)
            image = run(source, "pvesm", "path", f"local:{vmid}/vm-{vmid}-disk-0.qcow2").strip()
            run(source, "qemu-io", "-f", "qcow2", "-c", "write -P 7 1M 4M", image)
            target = self.others[number % len(self.others)]
            run(source, "pvesr", "create-local-job", f"{vmid}-0", target, "--schedule", "2099-1-1")
            run(source, "pvesr", "run", f"{vmid}-0")
        time.sleep(2)  # the targets announce their replicas once a second
        for vmid in self.vmids:
            run(source, "ha-manager", "add", str(vmid))
        wait(lambda: self.run_on([source]), "the guests do not start")

    def remove(self) -> None:
        """Destroy the guests, wherever they are."""
        for vmid in self.vmids:
            self.cluster.lab.exec(self.watcher, ["ha-manager", "remove", f"vm:{vmid}"])
        for node in self.cluster.nodes:
            here = self.cluster.run(node, "ls", "/etc/pve/qemu-server/").split()
            for vmid in self.vmids:
                if f"{vmid}.conf" in here:
                    self.cluster.lab.exec(node, ["qm", "stop", str(vmid)])
                    self.cluster.lab.exec(node, ["qm", "destroy", str(vmid), "--purge", "1"])

    def states(self) -> dict[int, dict[str, Any]]:
        """Returns the HA manager's record of each guest."""
        record = json.loads(self.cluster.run(self.watcher, "cat", "/etc/pve/ha/manager_status"))
        return {vmid: record["service_status"].get(f"vm:{vmid}", {}) for vmid in self.vmids}

    def run_on(self, nodes: list[str]) -> bool:
        """Returns whether HA sees all guests running on these nodes."""
        return all(
            state.get("state") == "started" and state.get("running") and state["node"] in nodes
            for state in self.states().values()
        )

    def rows(self, node: str, path: str) -> list[dict[str, Any]]:
        """Returns the answer of an API method that lists something."""
        rows = self.cluster.api_get(node, path)
        assert isinstance(rows, list)
        return rows

    def tasks(self, node: str, type: str, since: float, source: str = "archive") -> list[dict[str, Any]]:
        """Returns the guests' tasks of one type that have begun after ``since``, in Unix seconds."""
        options = ("--typefilter", type, "--source", source, "--limit", "5000", "--output-format", "json")
        rows = json.loads(self.cluster.run(node, "pvesh", "get", f"/nodes/{node}/tasks", *options))
        return [row for row in rows if row["starttime"] >= int(since) and int(row["id"]) in self.vmids]


def wait(condition: Callable[[], object], failure: str) -> None:
    """Wait until ``condition`` returns a true value."""
    end = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < end, failure
        time.sleep(0.25)


@contextmanager
def prepared(cluster: DemoCluster, count: int) -> Iterator[Guests]:
    """Yields the running guests, and removes them afterwards."""
    guests = Guests(cluster, count)
    print(f"creating and replicating {count} guests on {guests.source}", file=sys.stderr)
    try:
        guests.create()
        yield guests
    finally:
        guests.remove()


def power_cut(cluster: DemoCluster, count: int) -> Figures:
    """Cut the power of the guests' node, and time their start on the other nodes."""
    with prepared(cluster, count) as guests:
        began, since = time.monotonic(), time.time()
        cluster.lab.cut(guests.source)
        try:
            wait(lambda: any(s["node"] != guests.source for s in guests.states().values()), "no takeover")
            taken_over = time.monotonic() - began
            wait(lambda: guests.run_on(guests.others), "not all guests run elsewhere")
            all_run = time.monotonic() - began
            starts = [task for node in guests.others for task in guests.tasks(node, "qmstart", since)]
            times = [json.loads(cluster.run(node, "python3", "-c", _START_TIMES)) for node in guests.others]
        finally:
            cluster.lab.power(guests.source)
            wait(lambda: not cluster.lab.exec(guests.source, ["qm", "list"]).returncode, "the node stays off")
    orders = [
        [order for _, order in sorted((at, guests.order(int(id))) for id, at in each.items())]
        for each in times
    ]
    failed = [
        task["status"] for task in starts if not task.get("status", "OK").startswith(("OK", "WARNINGS"))
    ]
    checks = {
        "each guest runs once": sorted(int(id) for each in times for id in each) == [*guests.vmids],
        "each node keeps the start order": all(each == sorted(each) for each in orders),
        "no start has failed": not failed and len(starts) == count,
        f"all run within {AIM_S:g} s": all_run <= AIM_S,
    }
    seconds = {"taken_over": round(taken_over, 1), "all_run": round(all_run, 1)}
    return {"seconds": seconds, "failed_starts": failed, "checks": checks}


def emptying(cluster: DemoCluster, count: int) -> Figures:
    """Put the guests' node into maintenance, and watch their replicas while they move."""
    with prepared(cluster, count) as guests:
        maintenance = ("ha-manager", "crm-command", "node-maintenance")
        began, since, unprotected = time.monotonic(), time.time(), set[int]()

        def is_empty() -> bool:
            unprotected.update(_without_replica(guests))
            return guests.run_on(guests.others)

        cluster.run(guests.watcher, *maintenance, "enable", guests.source)
        try:
            wait(is_empty, "the node does not become empty")
            seconds = time.monotonic() - began
            unprotected.update(_without_replica(guests))
            moves = [
                cluster.run(guests.source, "pvenode", "task", "log", task["upid"], "--limit", "0")
                for task in guests.tasks(guests.source, "qmigrate", since)
            ]
            states = guests.states()
            runs = [cluster.run(states[vmid]["node"], "pvesr", "run", f"{vmid}-0") for vmid in guests.vmids]
        finally:
            for vmid in guests.vmids:  # otherwise they would all return
                cluster.lab.exec(guests.watcher, ["ha-manager", "remove", f"vm:{vmid}"])
            cluster.run(guests.watcher, *maintenance, "disable", guests.source)
    checks = {
        "each guest moves once": len(moves) == count,
        "the migrations send only changes": all("only changes are sent" in log for log in moves),
        "the old disks become the replicas": all("are now the VM's replica" in log for log in moves),
        "the jobs send no whole disk back": not any("(whole)" in log for log in (*moves, *runs)),
        "no guest is without a replica": not unprotected,
    }
    return {"seconds": {"empty": round(seconds, 1)}, "without_replica": sorted(unprotected), "checks": checks}


def _without_replica(guests: Guests) -> set[int]:
    """Returns the guests that have no restore point on another node.

    A guest whose migration task still runs has its old disks. The task ends by giving them a restore point.
    """
    before = guests.states()
    migrating = {int(task["id"]) for task in guests.tasks(guests.source, "qmigrate", 0, source="active")}
    holders = {
        (vmid, row["node"])
        for vmid in before
        for row in guests.rows(guests.source, f"/kvorum/copies/{vmid}")
        if row["kind"] == "replica"
    }
    return {
        vmid
        for vmid, state in guests.states().items()
        if state == before[vmid] and state["state"] == "started" and vmid not in migrating
        if not any((vmid, node) in holders for node in guests.cluster.nodes if node != state["node"])
    }
