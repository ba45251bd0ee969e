"""Counts what the replication of a large disk reads, and measures what the write-intent log costs a guest.

Three nodes run in one process. The disk is a qcow2 image with preallocated metadata. Before each event, the
guest writes 128 MiB: half of it in one piece, and half in 64 places.

- ``read_mib`` is what each node reads of the disk until the replica is up to date. The baseline is the event
  ``foreign_write``, which needs a full comparison. ``cpu_s`` is the whole machine's processor time meanwhile.
- ``protected_s`` lasts from the beginning of a synchronous guest's start until the cluster knows it in sync.
- ``writes`` are the first ones after a run, which has emptied the log. The baseline is the same disk without
  a log. The requests enter QEMU by NBD, so emulation does not count.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import random
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

import psutil
import pytest
from figures import median, ratio, show
from replication_sync import MIB, exported, top_node  # this puts the tests' helpers on the path

# isort: split
import node_qemu
import three_nodes
from guest_copies import OFF, copies, power, recover
from guests_world import qemu_facts
from three_nodes import ThreeNodes, running_cluster, until

from kvorum.blocks import nbd
from kvorum.lifecycle.manager import GuestManager
from kvorum.replication.jobs.freshness_reader import FreshnessReader

WORKLOADS = {"sequential": (MIB, 2048, 4), "random": (4096, 100_000, 8), "flushed": (4096, 5000, 1)}
"""The size and the number of the writes, and how many are under way at once. All overwrite data."""


class Guest:
    """VM 100 with its job."""

    def __init__(self, cluster: ThreeNodes, data_mib: int) -> None:
        self.cluster, self.data_mib, self.dice = cluster, data_mib, random.Random(1)
        self.read, send = Counter[str](), nbd._Connection.send

        def counting(connection: nbd._Connection, command: int, at: int, length: int, *rest: bytes) -> None:
            if command == nbd._READ:
                self.read["n2" if "/n2/" in str(connection._path) else "n1"] += length
            send(connection, command, at, length, *rest)

        cluster.patch.setattr(nbd._Connection, "send", counting)

    @property
    def manager(self) -> GuestManager:
        """The manager of the guest's node."""
        return self.cluster[self.cluster.node_of(100)].service(GuestManager)

    @property
    def image(self) -> Path:
        """The disk's file."""
        return self.cluster.image(self.cluster.node_of(100), self.cluster.config(100).disks["scsi0"].volume)

    async def create(self, size_gib: int) -> None:
        """Make the guest and its replica, and start the guest."""
        disk = f"local:{size_gib},format=qcow2"
        await self.cluster.create(100, scsi0=disk, freeze=1, args="-global scsi-hd.share-rw=on")
        await run(
            "qemu-img", "create", "-f", "qcow2", "-o", "preallocation=metadata", self.image, f"{size_gib}G"
        )
        await run("qemu-img", "bench", "-w", "--pattern=1", "-s", "1M", "-c", self.data_mib, self.image)
        await self.cluster.replicate(100, "n2")
        await power(self.cluster, "start")

    async def change(self) -> None:
        """Write as the guest would."""
        monitor, byte = self.manager.require_qemu(100).monitor, self.dice.randrange(2, 256)
        places = [(self.dice.randrange(self.data_mib - mib), mib) for mib in (64, *[1] * 64)]
        for request in (*(f"write -q -P {byte} {at}M {mib}M" for at, mib in places), "flush"):
            await monitor.execute("human-monitor-command", {"command-line": f'qemu-io -d scsi0 "{request}"'})

    async def measure(self, mode: str, event: Callable[[], Awaitable[dict[str, float] | None]]) -> None:
        """Print what an event costs."""
        await self.change()
        self.read.clear()
        before, figures = busy_s(), await event() or {}
        await self.cluster.run_replication(100)
        read = {node: round(self.read[node] / MIB, 1) for node in ("n1", "n2")}
        figures |= {"cpu_s": round(busy_s() - before, 1)} if event == self.foreign_write else {}
        show("large_disk", mode=mode, event=event.__name__, read_mib=read, **figures)

    async def restart(self) -> dict[str, float]:
        """Stop the guest, restart its node's daemon, and start the guest."""
        await power(self.cluster, "stop")
        await self.cluster["n1"].restart_daemon()
        await until(lambda: self.cluster["n3"].service(FreshnessReader).of(100)[0].is_marked)
        began, reader = time.monotonic(), self.cluster["n3"].service(FreshnessReader)
        await power(self.cluster, "start")
        await until(lambda: reader.of(100)[0].session or not reader.of(100)[0].sync)
        return {"protected_s": round(time.monotonic() - began, 1)} if reader.of(100)[0].sync else {}

    async def power_cut(self) -> None:
        """Cut the node's power, and start the guest there again."""
        await self.cluster["n1"].kill()
        await self.cluster["n1"].boot()
        await power(self.cluster, "start")

    async def foreign_write(self) -> None:
        """Let another tool write to the stopped guest's disk."""
        await self.manager.stop(100)
        os.utime(self.image)
        await power(self.cluster, "start")

    async def failover(self) -> None:
        """Recover the guest on the target, where it writes as much again. Then its first node returns."""
        await self.cluster["n1"].kill()
        await recover(self.cluster, (await copies(self.cluster, ("replica", "n2"), kind="replica"))[0], **OFF)
        await self.change()
        await self.cluster["n1"].boot()

    async def writes(self, name: str, rounds: int) -> None:
        """Print the seconds of a workload with the log, and without it."""
        times: dict[bool, list[float]] = {False: [], True: []}
        tracker, guest = self.manager.starter.tracker, self.manager.require_qemu(100)
        for has_log in [False, True] * rounds:
            await (tracker.resume_logs if has_log else tracker.end_logs)(guest)
            async with exported(self.manager, await top_node(self.manager), "bench", writable=True) as path:
                began = time.monotonic()
                await asyncio.to_thread(self._write, path, name)
                times[has_log].append(time.monotonic() - began)
        ours, baseline = median(times[True]), median(times[False])
        show("large_disk", writes=name, seconds=ours, baseline=baseline, ratio=ratio(ours, baseline))

    def _write(self, path: Path, name: str) -> None:
        size, count, depth = WORKLOADS[name]
        data, places = os.urandom(size), self.data_mib * MIB // size
        with nbd.NbdClient(path, "bench", max_writes=depth) as disk:
            for number in range(count):
                disk.write_behind(
                    size * (self.dice.randrange(places) if name == "random" else number % places), data
                )
                if depth == 1:
                    disk.flush()
            disk.flush()


def busy_s() -> float:
    """Returns the processor time that the machine has used."""
    return (times := psutil.cpu_times()).user + times.system + times.nice


async def run(*words: object) -> None:
    """Run a program."""
    await asyncio.to_thread(subprocess.run, [*map(str, words)], check=True, stdout=subprocess.DEVNULL)


async def main(options: argparse.Namespace) -> None:
    """Print all figures."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, pytest.MonkeyPatch.context() as patch:
        node_qemu.use(patch, Path(folder))
        patch.setattr(three_nodes, "DEADLINE_S", 1800.0)
        async with running_cluster(Path(folder), await qemu_facts()) as cluster:
            guest = Guest(cluster, options.data_mib)
            await guest.create(options.size_gib)
            if not options.only_writes:
                for event in (guest.restart, guest.power_cut, guest.foreign_write):
                    await guest.measure("async", event)
                await cluster.call("PUT", "/cluster/replication/100-0", {"mode": "sync"})
                await guest.restart()
                for event in (guest.restart, guest.power_cut, guest.failover):
                    await until(lambda: cluster["n3"].service(FreshnessReader).of(100)[0].session)
                    await guest.measure("sync", event)
                await cluster.call("PUT", "/cluster/replication/100-0", {"mode": "async"})
                await cluster.run_replication(100)
            for name in WORKLOADS:
                await guest.writes(name, options.rounds)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size-gib", type=int, default=500)
    parser.add_argument("--data-mib", type=int, default=8192)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only-writes", action="store_true")
    asyncio.run(main(parser.parse_args()))
