"""Measures synchronous replication. Without ``--lab``, three nodes run in one process.

The requests enter the guest's QEMU by NBD, at the block node that the guest's device uses. So emulation does
not count, and ``read_ms`` shows how much of each time is the benchmark's own.

- ``flushed_ms`` is a write of 4 KiB and its flush. The baseline is the same disk without a replica.
- ``read_ms`` is a read of 4 KiB, with the same baseline. ``read_in_turns_ms`` has as its baseline the disk
  below the quorum, and the two take turns. So it shows the quorum's own cost, whatever the machine's load.
- ``mib_s`` is for sequential writes of 1 MiB, four at once, and a flush. The baseline sends them from the
  same QEMU only to an NBD server, with the same encryption. ``local_mib_s`` is the disk without a replica.
- ``extra_mib`` is the private memory that each guest in sync adds: in its QEMU, and as the target's storage
  daemon.

``--lab`` starts a lab of its own, and cuts the power of its nodes. ``stall_s`` is the longest time between
two writes of a guest whose target dies, which is 0.2 s without a fault. ``failover_s`` lasts from the death
of the guest's node until its first write on the other one. The baseline is an asynchronous job.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import socket
import struct
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import psutil
import pytest
from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "shared"))
sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

import node_qemu
from guests_world import qemu_facts
from lab_cluster import Cluster
from lab_sync import Pair, settings
from lab_tools.quorum_device import add_quorum_device
from three_nodes import ThreeNodes, running_cluster, until

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.commands import cached_roots, find_deb
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu import nbd_server, secret
from kvorum.guests.qemu import sync_nodes as nodes
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.vm.synchronous.server import ReplicaServer
from kvorum.replication.records import primary
from kvorum.storage import Source
from kvorum.storage.blocks.nbd import NbdClient
from kvorum.storage.blocks.nbd_handshake import open_export

MIB, BLOCK, ROUNDS = 1 << 20, 4096, 3
PLANS = {"three": Plan(3, local_mib=256), "qdevice": Plan(2, plain=1, local_mib=256)}


def median_ms(request: Callable[[int], object], count: int) -> float:
    """Returns the median time of a request, which gets an offset."""
    times = []
    for number in range(count):
        started = time.perf_counter()
        request(number % 256 * BLOCK)
        times.append((time.perf_counter() - started) * 1000)
    return median(times)


@contextlib.contextmanager
def reading(path: Path, export: str) -> Iterator[Callable[[int], None]]:
    """Yields a function that reads a block. For ``NbdClient``, QEMU would first look for holes."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(path))
        open_export(connection, export)

        def read(offset: int) -> None:
            connection.sendall(struct.pack(">IHHQQI", 0x25609513, 0, 0, 0, offset, BLOCK))
            assert len(connection.recv(16 + BLOCK, socket.MSG_WAITALL)) == 16 + BLOCK

        yield read


def read_ms(path: Path, requests: int, *exports: str) -> list[float]:
    """Returns the time of a read from each export. The exports take turns."""
    with contextlib.ExitStack() as stack:
        reads = [stack.enter_context(reading(path, export)) for export in exports]
        rounds = [[median_ms(read, 256) for read in reads] for _ in range(-(-requests // 256))]
    return [median(list(times)) for times in zip(*rounds, strict=True)]


def disk_figures(path: Path, requests: int) -> dict[str, float]:
    """Returns the figures of the export ``bench``. The first round of writes allocates the image."""
    data, rates = os.urandom(MIB), []
    with NbdClient(path, "bench", max_writes=4) as disk:
        for _ in range(1 + ROUNDS):
            started = time.perf_counter()
            for offset in range(0, disk.size, MIB):
                disk.write_behind(offset, data)
            disk.flush()
            rates.append(disk.size / MIB / (time.perf_counter() - started))
        flushed = median_ms(lambda offset: (disk.write(offset, data[:BLOCK]), disk.flush()), requests)
    return {"mib_s": median(rates[1:]), "flushed_ms": flushed, "read_ms": read_ms(path, requests, "bench")[0]}


@contextlib.asynccontextmanager
async def exported(manager: GuestManager, node: str, name: str, *, writable: bool) -> AsyncIterator[Path]:
    """Exports a block node of the QEMU of VM 100, and yields the socket."""
    guest, files = manager.require_running(100), manager.starter.files
    await nbd_server.ensure(guest, files)
    export = {"type": "nbd", "id": name, "name": name, "node-name": node, "writable": writable}
    await guest.monitor.execute("block-export-add", export)
    try:
        async with nbd_server.entrance(guest, files, name) as path:
            yield path
    finally:
        await nbd_server.end_exports(guest.monitor, [name])


async def top_node(manager: GuestManager) -> str:
    """Returns the block node that the disk of VM 100 uses."""
    return next(name for name in await manager.require_qemu(100).used_nodes() if name.endswith("scsi0"))


async def measure_node(manager: GuestManager, node: str, requests: int) -> dict[str, float]:
    """Returns the figures of a block node in the QEMU of VM 100."""
    async with exported(manager, node, "bench", writable=True) as path:
        return await asyncio.to_thread(disk_figures, path, requests)


@contextlib.asynccontextmanager
async def plain_nbd(manager: GuestManager, root: Path, size_mib: int) -> AsyncIterator[str]:
    """Yields a block node in the QEMU of VM 100 that writes only to an NBD server."""
    monitor, image, resources = manager.require_running(100).monitor, root / "plain", PlainHostResources()
    create = ("qemu-img", "create", "-q", "-f", "qcow2", image, f"{size_mib}M")
    await (await asyncio.create_subprocess_exec(*create)).wait()
    server = await ReplicaServer.start(
        root / "nbd", "127.0.0.1", {"plain": Source(image, "qcow2")}, resources
    )
    try:
        secret.write(root / "tls", resources, 100, server.endpoint.key)
        await secret.add(monitor, root / "tls", "client", nodes.TLS_OBJECT)
        link, *_ = nodes.additions(server.endpoint, "plain", "", 0)
        await monitor.execute("blockdev-add", {**link, "node-name": "plain"})
        yield "plain"
        await monitor.execute("blockdev-del", {"node-name": "plain"})
    finally:
        await server.stop()


async def start(cluster: ThreeNodes, vmid: int, size_mib: int) -> None:
    """Start a paused guest that can join without a restart, and whose disk takes a second writer."""
    disk = f"local:{size_mib / 1024},format=qcow2,werror=stop"
    await cluster.create(vmid, scsi0=disk, freeze=1, args="-global scsi-hd.share-rw=on")
    await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")


async def bring_into_sync(cluster: ThreeNodes, vmid: int) -> None:
    """Give a guest a synchronous job, and wait until it is in sync."""
    job = {"id": f"{vmid}-0", "target": "n2", "schedule": "2099-1-1", "mode": "sync"}
    await cluster.call("POST", "/cluster/replication", job)
    await until(lambda: sessions(cluster, [vmid])[0])


def sessions(cluster: ThreeNodes, vmids: list[int]) -> list[str]:
    """Returns the session in which each guest is in sync, or ""."""
    records = (primary.stored(cluster.store, vmid) for vmid in vmids)
    return [record.in_sync.session if record and record.in_sync else "" for record in records]


def private_mib(pids: list[int]) -> float:
    """Returns the memory that would be freed if each of these processes ended."""
    return sum(psutil.Process(pid).memory_full_info().uss for pid in pids) / MIB


async def speed(cluster: ThreeNodes, size_mib: int, requests: int) -> None:
    """Print the figures of one guest."""
    manager = cluster["n1"].service(GuestManager)
    await start(cluster, 100, size_mib)
    alone = await measure_node(manager, "drive-scsi0", requests)
    async with plain_nbd(manager, cluster.root, size_mib) as node:
        plain = await measure_node(manager, node, requests)
    await manager.require_running(100).monitor.execute("nbd-server-stop")
    await bring_into_sync(cluster, 100)
    await cluster.run_replication(100)  # no further run may come between
    before = sessions(cluster, [100])
    top = await top_node(manager)
    ours = await measure_node(manager, top, requests)
    async with (
        exported(manager, top, "above", writable=False) as path,
        exported(manager, "drive-scsi0", "below", writable=False),
    ):
        above, below = await asyncio.to_thread(read_ms, path, 4 * requests, "above", "below")
    assert sessions(cluster, [100]) == before, "the guest has left sync"
    for name, baseline in (("flushed_ms", alone), ("read_ms", alone), ("mib_s", plain)):
        figures = {name: ours[name], "baseline": baseline[name], "ratio": ratio(ours[name], baseline[name])}
        show("replication_sync", **figures)
    show("replication_sync", read_in_turns_ms=above, baseline=below, ratio=ratio(above, below))
    show("replication_sync", local_mib_s=alone["mib_s"])


async def memory(cluster: ThreeNodes, count: int) -> None:
    """Print what each of many guests needs to be in sync, after 8 MiB of writes."""
    manager, vmids = cluster["n1"].service(GuestManager), list(range(200, 200 + count))

    async def write() -> float:
        guests = [manager.require_running(vmid) for vmid in vmids]
        for guest in guests:
            for offset in range(8):
                line = {"command-line": f'qemu-io -d scsi0 "write -q -P 7 {offset}M 1M"'}
                await guest.monitor.execute("human-monitor-command", line)
        return private_mib([guest.process.pid for guest in guests])

    for vmid in vmids:
        await start(cluster, vmid, 16)
    before = await write()
    for vmid in vmids:
        await bring_into_sync(cluster, vmid)
    source, pids = await write() - before, []
    for vmid in vmids:
        server = ReplicaServer.attach(cluster["n2"].paths.sync_sessions / f"{vmid}-0")
        assert server is not None
        pids.append(server.process.pid)
        await server.detach()
    in_sync, target = sum(map(bool, sessions(cluster, vmids))), private_mib(pids)
    parts = {"extra_mib": source + target, "source_mib": source, "target_mib": target}
    show(
        "replication_sync",
        guests=count,
        in_sync=in_sync,
        **{n: round(v / count, 1) for n, v in parts.items()},
    )


async def in_one_process(root: Path, options: argparse.Namespace) -> None:
    """Print the figures that need no lab."""
    with pytest.MonkeyPatch.context() as patch:
        node_qemu.use(patch, root)
        async with running_cluster(root, await qemu_facts()) as cluster:
            await speed(cluster, options.mib, options.requests)
            await memory(cluster, options.guests)


async def power_cuts(lab: Lab, shape: str, rounds: int) -> None:
    """Print the times after a power cut of the target, and of the guest's node."""
    stage, pair = DemoCluster(lab), Pair(Cluster(lab), 100)
    stage.form_cluster()
    if shape == "qdevice":
        add_quorum_device(lab, stage.nodes)
    for node in stage.nodes:
        stage.run(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    pair.cluster.create("n1", 100, *settings(lab))
    stalls, failovers = [], {}
    async with pair.started():
        for _ in range(rounds):
            pair.witness.longest_stall_s = 0.0
            await asyncio.to_thread(lab.cut, "n2")
            await pair.witness.sees_writes("n1")
            stalls.append(pair.witness.longest_stall_s)
            await pair.power("n2")
            await pair.in_sync("n1")
        await pair.run("n1", "ha-manager", "add", "vm:100")
        for mode, old, new in (("sync", "n1", "n2"), ("async", "n2", "n1")):
            await pair.until(old, f"ha-manager status | grep -q 'vm:100 ({old}, started'")
            await pair.in_sync(old)
            if mode == "async":
                await pair.run(old, "pvesr", "update", pair.job, "--mode", "async")
                await pair.run(old, "pvesr", "run", pair.job)
            started = time.monotonic()
            await asyncio.to_thread(lab.cut, old)
            if mode == "async":
                pair.witness.flushed = 0  # this failover may lose writes
            await pair.witness.sees_writes(new, 1)
            failovers[mode] = round(time.monotonic() - started, 1)
            await pair.power(old)
    show(
        "replication_sync", lab=shape, stall_s=median(stalls), longest_stall_s=round(max(stalls), 3),
        failover_s=failovers["sync"], baseline_failover_s=failovers["async"],
    )  # fmt: skip


def main() -> None:
    """Run the benchmark."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mib", type=int, default=256, help="the size of the disk")
    parser.add_argument("--requests", type=int, default=1000, help="how many small requests are timed")
    parser.add_argument("--guests", type=int, default=20)
    parser.add_argument("--lab", choices=PLANS)
    parser.add_argument("--rounds", type=int, default=5, help="how often the lab's target loses power")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        if options.lab is None:
            asyncio.run(in_one_process(Path(folder), options))
            return
        lab, plan = Lab(Path(folder)), PLANS[options.lab]
        lab.up(plan, cached_roots(plan, find_deb("auto")), None)
        try:
            asyncio.run(power_cuts(lab, options.lab, options.rounds))
        finally:
            lab.down()


if __name__ == "__main__":
    main()
