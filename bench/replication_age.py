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

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import SHARED_MOUNT, DemoCluster

SCRIPTS = Path(__file__).with_name("replication_node")
DAEMON = ["-I", "-m"]
"""The command line of each daemon on a node begins like this."""
FIRST, MIB, PERIOD_S, ROUNDS = 7700, 1 << 20, 20, 3


def run_script(cluster: DemoCluster, node: str, script: str, *arguments: int) -> float:
    """Runs a script from ``replication_node`` on a node, and returns the number that it prints."""
    return float(
        cluster.run(node, "python3", "-", *map(str, arguments), input=(SCRIPTS / script).read_text())
    )


@contextlib.contextmanager
def replicated(cluster: DemoCluster, number: int, data_mib: int, requests: int) -> Iterator[str]:
    """Run a guest during the block, and replicate it once to the next node.

    Yields the id of the replication job.
    """
    node, target = (cluster.nodes[index % 3] for index in (number, number + 1))
    vmid, job, image = str(FIRST + number), f"{FIRST + number}-0", cluster.lab.places.shared / "bench.raw"
    image.write_bytes(mixed_sector(data_mib * MIB // 512, requests) + os.urandom(data_mib * MIB - 512))
    disk = f"local:0,import-from={SHARED_MOUNT}/{image.name},format=raw,discard=on,iothread=1"
    cluster.run(
        node, "qm", "create", vmid, "--memory", "32", "--vga", "none", "--tablet", "0", "--virtio0", disk
    )
    image.unlink()
    try:
        cluster.run(node, "qm", "start", vmid)
        cluster.run(node, "pvesr", "create-local-job", job, target, "--schedule", "yearly")
        cluster.run(node, "pvesr", "run", "--id", job)
        yield job
    finally:
        cluster.run(node, "qm", "stop", vmid)
        cluster.run(node, "qm", "destroy", vmid, "--purge", "1")
        deadline = time.monotonic() + PERIOD_S
        while job in cluster.run(node, "cat", "/etc/pve/replication.cfg") and time.monotonic() < deadline:
            time.sleep(0.1)  # the target first removes the replica, then the job


def daemons_s() -> float:
    """Returns the processor time that Kvorum's daemons have used on all nodes."""
    processes = psutil.process_iter(["cmdline", "cpu_times"])
    ours = [
        process.info["cpu_times"] for process in processes if (process.info["cmdline"] or [])[1:3] == DAEMON
    ]
    return sum(times.user + times.system for times in ours)


def on_schedule(cluster: DemoCluster, guests: int, every_s: int) -> dict[str, float]:
    """Replicates ``guests`` guests every ``every_s`` seconds.

    Returns the greatest age that any guest's newest restore point reaches, and the daemons' CPU usage.
    """
    with contextlib.ExitStack() as stack:
        for job in [stack.enter_context(replicated(cluster, number, 1, 1)) for number in range(guests)]:
            cluster.run(cluster.nodes[0], "pvesr", "update", job, "--schedule", f"*:*:0/{every_s}")
        time.sleep(2 * every_s + 2)
        before, began = daemons_s(), time.monotonic()
        with ThreadPoolExecutor() as threads:
            oldest = max(
                threads.map(lambda node: run_script(cluster, node, "ages.py", 2 * PERIOD_S), cluster.nodes)
            )
        share = (daemons_s() - before) / (time.monotonic() - began)
        return {"oldest_s": round(oldest, 2), "daemons_percent": round(share * 100, 1)}


def write_p99_ms(cluster: DemoCluster) -> dict[str, float | None]:
    """Returns a guest's write latency (p99) without replication, and during replication at 2 MB/s."""
    node, baseline, replicating = cluster.nodes[0], [], []
    with replicated(cluster, 0, 64, 8) as job:
        for _ in range(ROUNDS):
            baseline.append(run_script(cluster, node, "latency.py", FIRST, PERIOD_S))
            cluster.run(node, "pvesr", "update", job, "--schedule", "*:*:0/1", "--rate", "2")
            replicating.append(run_script(cluster, node, "latency.py", FIRST, PERIOD_S))
            cluster.run(node, "pvesr", "update", job, "--schedule", "yearly", "--delete", "rate")
            cluster.run(node, "pvesr", "run", "--id", job)  # waits for the run that is under way
    return {
        "alone": median(baseline),
        "replicated": median(replicating),
        "ratio": ratio(median(replicating), median(baseline)),
    }


def main() -> None:
    """Print the figures."""
    cluster = DemoCluster(Lab())
    cluster.form_cluster()
    one, twenty = on_schedule(cluster, 1, 1), on_schedule(cluster, 20, 5)
    show("replication_age", one_every_second=one, twenty_every_5_s=twenty, write_p99_ms=write_p99_ms(cluster))


if __name__ == "__main__":
    main()
