"""Measures what replication costs the typical guest with a large disk, in processor time and in counts.

Three nodes run in one process, with pvedaemon's environment and with disks in memory. ``qemu_us`` is QEMU's
processor time for a write, without the guest's emulated processor. ``others_us`` is that of all daemons and
storage daemons. Each baseline is the same guest without a job, and the two guests take turns.

- ``scattered``: writes of 4 KiB all over 30 GiB, 32 at once, right after a run and during one. The run has
  a rate limit. The writes go to the blocks that it must send, so that nearly each must save the old data
  first, and then to others. ``written_kib`` is what QEMU writes to the disk and to the scratch file.
  ``system_flushes`` and ``system_kib`` are those of the node's system disk. Counts are of the worst round.
- ``replica``: what the target's device writes for a run of 256 scattered blocks, with the removal of the
  expired restore point. The blocks lie all over ``--spread-gib``.
- ``migration``: a stopped VM with 32 MiB and two snapshots on 1,000 GiB. The baseline has a disk of 1 GiB.
- ``trim``: the run after the guest has trimmed all its free space.
- ``ceiling``: writes in sync. ``ceiling_per_s`` is how many writes would fill the busiest thread.
- ``crash``: the way back to an up-to-date replica after each event. Before it, the guest changes 64 MiB in
  1,024 places within its data, as in drbd.py. ``read_mib`` is what each node asks of its disk.
- ``waking``: a sleeping target from its boot until it asks to be switched off, after 1 GiB of changes.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest
from copy_cost import enter_units_environment, used_s
from counted_disks import counted_disk, counts, settle
from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared"))

import node_qemu
import three_nodes
from guest_copies import OFF, copies, power, recover
from large_disks import at_rest
from sleeping_nodes import Home
from three_nodes import ThreeNodes, running_cluster, until
from typical_guest import GIB, SECTOR, Layout, Load, TypicalGuest, qemu_img

from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.storage.blocks import nbd
from kvorum.storage.blocks.block_set import BLOCK_BYTES

MIB, JOB = 1 << 20, "100-0"
Figures = dict[str, float]


def writes(count: int, kib: int = 4, depth: int = 32) -> Load:
    """Returns a load that only writes, as fast as it can."""
    return Load(depth, pause_ticks=0, count=count, plain_sectors=kib * 1024 // SECTOR)


async def started(cluster: ThreeNodes, vmid: int, layout: Layout, kib: int = 4) -> TypicalGuest:
    """Returns a resting guest that has written to each of its places."""
    guest = TypicalGuest(cluster, vmid, layout, writes(0))
    await guest.create(options="format=qcow2,werror=stop")  # so it can come into sync without a restart
    await guest.start()
    await guest.work(writes(layout.places, kib))
    return guest


def session(cluster: ThreeNodes) -> str:
    """Returns the session in which VM 100 is in sync, or ""."""
    return cluster["n3"].service(FreshnessReader).of(100)[0].session


async def bring_into_sync(cluster: ThreeNodes) -> None:
    """Make the job synchronous, and wait until nothing more happens."""
    await cluster.call("PUT", f"/cluster/replication/{JOB}", {"mode": "sync"})
    await until(lambda: session(cluster))
    await run(cluster)


async def run(cluster: ThreeNodes) -> None:
    """Run the job, and wait for the target's clean-up."""
    await cluster.run_replication(100)
    await at_rest(cluster)


def thread_times() -> Counter[tuple[int, int]]:
    """Returns the nanoseconds of each thread of this process and its descendants, by process and thread."""
    own, times = psutil.Process(), Counter[tuple[int, int]]()
    for process in (own, *own.children(recursive=True)):
        with contextlib.suppress(OSError):
            for thread in Path(f"/proc/{process.pid}/task").iterdir():
                with contextlib.suppress(OSError):
                    times[process.pid, int(thread.name)] = int((thread / "schedstat").read_text().split()[0])
    return times


async def cost(guest: TypicalGuest, load: Load) -> Figures:
    """Returns what a load costs."""
    qemu, system_disk = guest.manager.require_qemu(guest.vmid), guest.cluster["n1"].paths.state
    (processor,) = await qemu.monitor.execute("query-cpus-fast")
    qemus = {each.process.pid for each in guest.manager.all_qemus()}
    io_counters = psutil.Process(qemu.process.pid).io_counters
    settle(system_disk)
    disk, times = counts(system_disk), thread_times()
    began, written = time.thread_time_ns(), io_counters().write_bytes
    await guest.work(load)
    own_ns = time.thread_time_ns() - began
    disk, times = counts(system_disk) - disk, thread_times() - times
    times[os.getpid(), os.getpid()] = own_ns  # without the time for reading the counters
    del times[qemu.process.pid, processor["thread-id"]]
    each_us = [(pid, ns / 1000 / load.count) for (pid, _), ns in times.items()]
    return {
        "qemu_us": sum(us for pid, us in each_us if pid == qemu.process.pid),
        "others_us": sum(us for pid, us in each_us if pid not in qemus),
        "ceiling_per_s": 1e6 // max(us for pid, us in each_us if pid != os.getpid()),
        "written_kib": (io_counters().write_bytes - written) >> 10,
        "system_flushes": disk["flushes"],
        "system_kib": disk["written"] >> 10,
    }


def show_costs(case: str, rounds: list[Figures], baseline_rounds: list[Figures]) -> None:
    """Print the median times and the highest counts."""

    def summary(rows: list[Figures]) -> Figures:
        return {
            key: (max if key.endswith(("_kib", "_flushes")) else median)([row[key] for row in rows])
            for key in rows[0]
        }

    ours, baseline = summary(rounds), summary(baseline_rounds)
    total = ratio(*(each["qemu_us"] + each["others_us"] for each in (ours, baseline)))
    ratios = {"qemu_ratio": ratio(ours["qemu_us"], baseline["qemu_us"]), "ratio": total}
    show("large_disk", case=case, **ours, baseline=baseline, **ratios)


@contextlib.asynccontextmanager
async def reading(case: str) -> AsyncIterator[None]:
    """Print what the nodes read and send during the block, and their processor time."""
    read, sent, send = Counter[str](), [0], nbd._Connection.send

    def counting(connection: nbd._Connection, command: int, at: int, length: int, data: bytes = b"") -> None:
        if command == nbd._READ:
            read["n2" if "/n2/" in str(connection._path) else "n1"] += length
        sent.append(len(data))
        send(connection, command, at, length, data)

    before, began = used_s(), time.monotonic()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(nbd._Connection, "send", counting)
        yield
    times = {"cpu_s": round(used_s() - before, 1), "wall_s": round(time.monotonic() - began, 1)}
    read_mib = {node: round(read[node] / MIB, 1) for node in ("n1", "n2")}
    show("large_disk", case=case, read_mib=read_mib, sent_mib=round(sum(sent) / MIB, 1), **times)


async def scattered(cluster: ThreeNodes, options: argparse.Namespace) -> None:
    """Print the cost of the first writes after a run, and of those during a run."""
    layout, load = Layout(options.size_gib * GIB, options.places, 30 * GIB), writes(options.places)
    guest, plain = [await started(cluster, vmid, layout) for vmid in (100, 101)]
    await cluster.replicate(100, "n2")
    rounds, runner = defaultdict[str, list[Figures]](list), cluster["n1"].service(Runner)
    for _ in range(options.rounds):
        await run(cluster)
        rounds["between_runs"].append(await cost(guest, load))
        rounds["baseline"].append(await cost(plain, load))
    changed_mib, seconds = options.places / 16, 20
    await cluster.call("PUT", f"/cluster/replication/{JOB}", {"rate": changed_mib / seconds})

    async def during_a_run() -> Figures:
        earlier, running = runner.progress(JOB), asyncio.create_task(run(cluster))
        await until(lambda: (now := runner.progress(JOB)) is not earlier and now.sent)
        figures = await cost(guest, load)
        assert not running.done(), "the run has ended before the writes"
        await running
        return figures

    for _ in range(min(3, options.rounds)):
        rounds["during_a_run"].append(await during_a_run())
        await run(cluster)
        await write(guest, layout.span + MIB, int(changed_mib * MIB))
        rounds["outside_a_run"].append(await during_a_run())
    for case in ("between_runs", "during_a_run", "outside_a_run"):
        show_costs(case, rounds[case], rounds["baseline"])


async def write(guest: TypicalGuest, offset: int, length: int) -> None:
    """Write to a guest's disk, past the guest."""
    line = {"command-line": f'qemu-io -d scsi0 "write -q -P 1 {offset} {length}"'}
    monitor = guest.manager.require_qemu(guest.vmid).monitor
    assert not await monitor.execute("human-monitor-command", line, deadline_s=three_nodes.DEADLINE_S)


async def replica(cluster: ThreeNodes, options: argparse.Namespace) -> None:
    """Print what scattered blocks cost the target's device, in the worst round."""
    guest = await started(cluster, 100, Layout(options.spread_gib * GIB), kib=1024)
    device = cluster["n2"].paths.state / "vz"
    await cluster.replicate(100, "n2")
    rounds, sent = [], guest.layout.places * BLOCK_BYTES
    for _ in range(options.rounds):
        await guest.work(writes(guest.layout.places))
        settle(device)
        before = counts(device)
        await run(cluster)
        settle(device)
        rounds.append(counts(device) - before)
        assert cluster["n1"].service(Runner).progress(JOB).sent == sent
    written, flushes = (max(each[key] for each in rounds) for key in ("written", "flushes"))
    show(
        "large_disk",
        case="replica",
        written_mib=round(written / MIB, 1),
        flushes=flushes,
        ratio=ratio(written, sent),
    )


async def migration(cluster: ThreeNodes, options: argparse.Namespace) -> None:
    """Print the cost of migrating a nearly empty disk with snapshots."""
    sizes, times = {100: 1, 101: 1000}, defaultdict[int, list[float]](list)
    for vmid, size_gib in sizes.items():
        guest = TypicalGuest(cluster, vmid, Layout(size_gib * GIB), writes(0))
        await guest.create(options="format=qcow2")
        for number, mib in enumerate((30, 1, 1), 1):
            await qemu_img(
                "bench", "-w", f"--pattern={number}", f"-o{32 * number}M", "-s1M", f"-c{mib}", guest.image
            )
            if number < 3:
                await cluster.run("POST", f"/nodes/n1/qemu/{vmid}/snapshot", {"snapname": f"s{number}"})
    for _ in range(options.rounds):
        for vmid in sizes:
            node, before = cluster.node_of(vmid), used_s()
            target = {"target": "n2" if node == "n1" else "n1"}
            await cluster.run("POST", f"/nodes/{node}/qemu/{vmid}/migrate", target)
            times[vmid].append(used_s() - before)
    small, large = (median(times[vmid]) for vmid in sizes)
    show("large_disk", case="migration", cpu_s=large, baseline_cpu_s=small, ratio=ratio(large, small))


async def trim(cluster: ThreeNodes, options: argparse.Namespace) -> None:
    """Print the cost of the run after a trim, and of one without any change."""
    guest = await started(cluster, 100, Layout(options.size_gib * GIB, 1024))
    await cluster.replicate(100, "n2")
    async with reading("run_without_changes"):
        await run(cluster)
    await guest.ask("guest-fstrim")
    data_disk = cluster["n1"].paths.state / "vz"
    before = counts(data_disk)
    async with reading("run_after_trim"):
        await run(cluster)
    with_metadata = (counts(data_disk) - before)["read"]
    show("large_disk", case="run_after_trim", device_read_mib=round(with_metadata / MIB, 1))
    await guest.assert_equal_replica()


async def ceiling(cluster: ThreeNodes, options: argparse.Namespace) -> None:
    """Print the cost of writes in sync."""
    layout = Layout(options.size_gib * GIB, 128)
    guest, plain = [await started(cluster, vmid, layout, kib=1024) for vmid in (100, 101)]
    await cluster.replicate(100, "n2")
    await bring_into_sync(cluster)
    before = session(cluster)
    await guest.work(writes(layout.places, 1024))  # the replica shares these clusters with its restore point
    loads = {
        "sync_4_kib_depth_1": writes(options.places, depth=1),
        "sync_4_kib_depth_32": writes(4 * options.places),
        "sync_1_mib_depth_4": writes(options.places // 8, 1024, depth=4),
    }
    for case, load in loads.items():
        costs = [await cost(each, load) for each in [guest, plain] * options.rounds]
        show_costs(case, costs[::2], costs[1::2])
    assert session(cluster) == before, "the guest has left sync"


async def crash(cluster: ThreeNodes, options: argparse.Namespace) -> None:
    """Print the cost of an orderly end, of a power cut and of a failover."""
    guest = TypicalGuest(
        cluster, 100, Layout(options.size_gib * GIB, 1024, options.data_mib * MIB), writes(0)
    )
    await guest.create(options="format=qcow2,werror=stop")
    await qemu_img("bench", "-w", "--pattern=1", "-o1M", "-s1M", f"-c{options.data_mib}", guest.image)
    await guest.start()
    await cluster.replicate(100, "n2")
    changes = writes(1024, 64)

    async def restart() -> None:
        await power(cluster, "stop")
        await cluster["n1"].restart_daemon()

    async def power_cut() -> None:
        await cluster["n1"].kill()
        await cluster["n1"].boot()

    for mode in ("async", "sync"):
        for event in (restart, power_cut):
            if mode == "sync":
                await bring_into_sync(cluster)
            await guest.work(changes)
            await event()
            async with reading(f"{mode}_{event.__name__}"):
                await guest.start()
                await run(cluster)
    await bring_into_sync(cluster)
    await cluster["n1"].kill()
    await recover(cluster, (await copies(cluster, ("replica", "n2"), kind="replica"))[0], **OFF)
    await guest.work(changes)
    async with reading("sync_failover"):
        await cluster["n1"].boot()
        await run(cluster)


async def waking(cluster: ThreeNodes, options: argparse.Namespace) -> None:
    """Print the cost of a sleeper's waking, and how long it stays on after its last task."""
    home, layout = Home(cluster), Layout(options.size_gib * GIB, 1024)
    guest = await started(cluster, 100, layout, kib=1024)
    await cluster.replicate(100, "n2")
    await cluster.run("POST", "/kvorum/nodes/n2/sleep", {"wake": "03:00", "test": 0})
    await home.obey("n2")
    await guest.work(writes(layout.places, 1024))
    await home.until_due("n2")
    async with reading("waking"):
        await home.wake("n2")
        await until(lambda: "n2" in home.orders)
    (job,) = await cluster.call("GET", "/nodes/n1/replication")
    show("large_disk", case="waking", on_after_run_s=round(time.time() - job["last_sync"] - job["duration"]))
    await guest.assert_equal_replica()


PARTS = {part.__name__: part for part in (scattered, replica, migration, trim, ceiling, crash, waking)}


async def measure(name: str, options: argparse.Namespace) -> None:
    """Print the figures of one part, on a cluster of its own."""
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        node_qemu.use(patch, root)
        patch.setattr(three_nodes, "DEADLINE_S", 900.0)
        if name not in ("crash", "waking"):  # a power cut replaces the node's folder
            for folder in ("n1/state", "n1/state/vz", "n2/state/vz"):
                stack.enter_context(counted_disk(root / folder))
        async with running_cluster(root) as cluster:
            await PARTS[name](cluster, options)


if __name__ == "__main__":
    enter_units_environment()
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", choices=PARTS)
    parser.add_argument("--size-gib", type=int, default=500, help="the disk's size, over 30")
    parser.add_argument("--data-mib", type=int, default=2048, help="the data on the disk before a crash")
    parser.add_argument("--places", type=int, default=4096, help="the scattered writes, a power of two")
    parser.add_argument("--spread-gib", type=int, default=8, help="the disk's size for the part replica")
    parser.add_argument("--rounds", type=int, default=9)
    arguments = parser.parse_args()
    for part in [arguments.only] if arguments.only else PARTS:
        asyncio.run(measure(part, arguments))
