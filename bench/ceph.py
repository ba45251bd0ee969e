"""Compares Ceph with a shared directory, in a lab of its own: ``python bench/ceph.py [--rounds 3]``.

``failover`` is the time from a node's power cut until a guest under HA has made its first write on another
node. The two storages take turns. ``storages`` has the figures of ``bench/storage.py`` for both.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
import time
from pathlib import Path

from figures import median, show
from storage import measure

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))
sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "shared"))

import counting_guest
from ceph_lab import STORAGE, connected_ceph, roots_with_ceph, start_ha
from lab_cluster import NODES, SHARED, Cluster, form

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

VMID = 9760
DEADLINE_S = 180


async def first_write(cluster: Cluster, nodes: list[str]) -> float:
    """Returns the Unix time at which the guest, on one of these nodes, is seen to have written."""
    written: asyncio.Future[float] = asyncio.get_running_loop().create_future()

    def see(sighting: counting_guest.Sighting) -> None:
        if (report := sighting.report) and report.flushed > report.found[0] and not written.done():
            written.set_result(sighting.answered)

    async def watch(node: str) -> None:
        monitor = cluster.lab.root_of(node) / f"run/qemu-server/{VMID}.mon"
        while True:
            await counting_guest.watch(VMID, 1, node, monitor, 0.02, see)
            await asyncio.sleep(0.02)

    watchers = [asyncio.create_task(watch(node)) for node in nodes]
    try:
        return await asyncio.wait_for(written, DEADLINE_S)
    finally:
        for watcher in watchers:
            watcher.cancel()


def failover(cluster: Cluster, storage: str) -> float:
    """Returns the seconds from the power cut to the first write."""
    disk = f"{storage}:0,import-from=/mnt/shared/counting.raw,format=raw,cache=writethrough"
    cluster.create("n3", VMID, "--scsihw", "virtio-scsi-single", "--scsi0", f"{disk},discard=on,iothread=1")
    cluster.run_ok("n3", "ha-manager", "add", f"vm:{VMID}")
    asyncio.run(first_write(cluster, ["n3"]))
    cluster.until("n1", f"ha-manager status | grep -q 'vm:{VMID} (n3, started'", DEADLINE_S)
    time.sleep(3)  # until the manager has seen the guest run
    began = time.time()
    cluster.lab.cut("n3")
    seconds = asyncio.run(first_write(cluster, ["n1", "n2"])) - began
    cluster.lab.recover()
    cluster.settled()
    cluster.run_ok("n1", "ha-manager", "remove", f"vm:{VMID}")
    cluster.remove(VMID)
    print(f"{storage}: {seconds:.2f} s", file=sys.stderr)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--volumes", type=int, default=500)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        lab = Lab(Path(folder))
        try:
            lab.up(Plan(len(NODES)), roots_with_ceph(), page_port=None)
            start_ha(cluster := form(lab))
            counting_guest.write_image(lab.places.shared / "counting.raw", 1)
            with connected_ceph(cluster):
                times: dict[str, list[float]] = {SHARED: [], STORAGE: []}
                for storage in [*times] * options.rounds:
                    times[storage].append(failover(cluster, storage))
                storages = measure(lab, "n1", [*times], options.volumes, options.rounds)
        finally:
            lab.down()
    show("ceph", failover={storage: median(values) for storage, values in times.items()}, storages=storages)


if __name__ == "__main__":
    main()
