"""Measures scheduled replication. Needs a running lab of three nodes that has no other replicas.

``oldest_s`` is the greatest age that any guest's newest restore point reaches. It is measured with one guest
that is replicated every second, and with 20 guests that are replicated every 5 s. Each guest writes 16 KiB 18
times a second, at random offsets of a 1 MiB disk. ``daemons_percent`` is the CPU usage of Kvorum's daemons on
all nodes together during this time, in percent of one processor.

``write_p99_ms`` is the 99th percentile of a guest's write latency. This guest writes 16 KiB 73 times a
second, at random offsets of a 64 MiB disk. Periods without replication alternate with periods of continuous
replication at 2 MB/s.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
from boot_sectors import mixed_sector
from figures import median, ratio, show

from kvorum.lab import Lab
from kvorum.lab.demo import SHARED_MOUNT, DemoCluster

SCRIPTS = Path(__file__).with_name("replication_node")
DAEMON = ["/usr/lib/kvorum/bin/python", "-I", "-m"]
"""The command line of each daemon on a node begins like this."""
FIRST, MIB, PERIOD_S, ROUNDS = 7700, 1 << 20, 20, 3


def measured(stage: DemoCluster, node: str, script: str, *arguments: int) -> float:
    """Runs a script from ``replication_node`` on a node, and returns the number that it prints."""
    return float(stage.run(node, "python3", "-", *map(str, arguments), input=(SCRIPTS / script).read_text()))


@contextlib.contextmanager
def replicated(stage: DemoCluster, number: int, data_mib: int, requests: int) -> Iterator[str]:
    """Run a guest during the block, and replicate it once to the next node.

    Yields the id of the replication job.
    """
    node, target = (stage.nodes[each % 3] for each in (number, number + 1))
    vmid, job, image = str(FIRST + number), f"{FIRST + number}-0", stage.lab.places.shared / "bench.raw"
    image.write_bytes(mixed_sector(data_mib * MIB // 512, requests) + os.urandom(data_mib * MIB - 512))
    disk = f"local:0,import-from={SHARED_MOUNT}/{image.name},format=raw"
    stage.run(
        node, "qm", "create", vmid, "--memory", "32", "--vga", "none", "--tablet", "0", "--virtio0", disk
    )
    image.unlink()
    try:
        stage.run(node, "qm", "start", vmid)
        stage.run(node, "pvesr", "create-local-job", job, target, "--schedule", "yearly")
        stage.run(node, "pvesr", "run", "--id", job)
        yield job
    finally:
        stage.run(node, "qm", "stop", vmid)
        stage.run(node, "qm", "destroy", vmid, "--purge", "1")
        deadline = time.monotonic() + PERIOD_S
        while job in stage.run(node, "cat", "/etc/pve/replication.cfg") and time.monotonic() < deadline:
            time.sleep(0.1)  # the target first removes the replica, then the job


def daemons_s() -> float:
    """Returns the processor time that Kvorum's daemons have used on all nodes."""
    found = psutil.process_iter(["cmdline", "cpu_times"])
    ours = [each.info["cpu_times"] for each in found if (each.info["cmdline"] or [])[:3] == DAEMON]
    return sum(times.user + times.system for times in ours)


def on_schedule(stage: DemoCluster, guests: int, every_s: int) -> dict[str, float]:
    """Replicates ``guests`` guests every ``every_s`` seconds.

    Returns the greatest age that any guest's newest restore point reaches, and the daemons' CPU usage.
    """
    with contextlib.ExitStack() as stack:
        for job in [stack.enter_context(replicated(stage, number, 1, 1)) for number in range(guests)]:
            stage.run(stage.nodes[0], "pvesr", "update", job, "--schedule", f"*:*:0/{every_s}")
        time.sleep(2 * every_s + 2)
        before, began = daemons_s(), time.monotonic()
        with ThreadPoolExecutor() as threads:
            oldest = max(
                threads.map(lambda node: measured(stage, node, "ages.py", 2 * PERIOD_S), stage.nodes)
            )
        share = (daemons_s() - before) / (time.monotonic() - began)
        return {"oldest_s": round(oldest, 2), "daemons_percent": round(share * 100, 1)}


def write_p99_ms(stage: DemoCluster) -> dict[str, float | None]:
    """Returns a guest's write latency (p99) without replication, and during replication at 2 MB/s."""
    node, alone, beside = stage.nodes[0], [], []
    with replicated(stage, 0, 64, 8) as job:
        for _ in range(ROUNDS):
            alone.append(measured(stage, node, "latency.py", FIRST, PERIOD_S))
            stage.run(node, "pvesr", "update", job, "--schedule", "*:*:0/1", "--rate", "2")
            beside.append(measured(stage, node, "latency.py", FIRST, PERIOD_S))
            stage.run(node, "pvesr", "update", job, "--schedule", "yearly", "--delete", "rate")
            stage.run(node, "pvesr", "run", "--id", job)  # waits for the run that is under way
    return {
        "alone": median(alone),
        "replicated": median(beside),
        "ratio": ratio(median(beside), median(alone)),
    }


def main() -> None:
    """Print the figures."""
    stage = DemoCluster(Lab())
    stage.form_cluster()
    one, twenty = on_schedule(stage, 1, 1), on_schedule(stage, 20, 5)
    show("replication_age", one_every_second=one, twenty_every_5_s=twenty, write_p99_ms=write_p99_ms(stage))


if __name__ == "__main__":
    main()
