"""Measures replication between two nodes that run in one process. Needs QEMU, but no lab.

``first_s`` is the time for the first copy of a disk with 256 MiB of data, over TLS. It has two baselines,
which copy the same disk with ``qemu-img convert`` and sync the copy. ``local_s`` copies into a file, without
a network. ``remote_s`` copies to an NBD server, with the same TLS settings as replication.

``next_s`` is the time for an incremental run, after 1 MiB has changed on each of two disks. It ends when the
new restore point exists. Its baseline ``writes_s`` only writes as much to that NBD server, and flushes.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path

from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "shared"))

import node_qemu
import pytest
from guests_world import World, qemu_facts
from replication_world import KEYS, MIB, Replication

from kvorum.guests.qemu import secret
from kvorum.guests.qemu.transport.serving import serve
from kvorum.storage import Source
from kvorum.storage.blocks import storage_daemon

DATA_MIB, FIRST, NEXT = 256, 5, 10


async def seconds(work: Callable[[], Awaitable[object]]) -> float:
    """Returns how many seconds the work takes."""
    started = time.monotonic()
    await work()
    return time.monotonic() - started


@contextlib.asynccontextmanager
async def served(root: Path) -> AsyncIterator[tuple[str, str]]:
    """Serve a new image by NBD, and sync it afterwards. Yields a client's TLS object and options."""
    tls, target = root / "tls", root / "remote"
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", str(target), f"{DATA_MIB + 1}M"], check=True)
    async with contextlib.AsyncExitStack() as stack:
        node = storage_daemon.node(Source(target, "qcow2"), read_only=False)
        endpoint = await serve(stack, "127.0.0.1", {"disk": node}, tls=tls)
        options = "driver=nbd,server.type=inet,server.host=127.0.0.1,export=disk,tls-creds=tls"
        yield secret.option(tls, "client"), f"{options},server.port={endpoint.port}"
    await asyncio.to_thread(subprocess.run, ["sync", str(target)], check=True)
    target.unlink()


async def measure(root: Path) -> None:
    """Runs full and incremental replications, and prints the times."""
    node_qemu.prefer(pytest.MonkeyPatch(), root)
    world = World(root, await qemu_facts())
    await world.setup()
    job = Replication(world)
    await job.setup()
    await job.source.manager.start(100)
    changes, writes = [], []
    try:
        await job.run()
        await job.idle()
        for number in range(NEXT):
            await job.write(number + 2, at_mib=number)
            changes.append(await seconds(job.run))
            await job.idle()
        await job.source.manager.stop(100)
        storage = job.source.storages.get("local")
        volume = await storage.allocate(100, (DATA_MIB + 1) * MIB, "qcow2")
        disk, copy = str(storage.path(volume)), str(root / "copy")
        subprocess.run(
            ["qemu-io", "-f", "qcow2", "-c", f"write -P 5 0 {DATA_MIB}M", disk],
            check=True,
            capture_output=True,
        )
        await world.shared.write("nodes/n1/qemu-server/100.conf", f"{KEYS[0]}: {volume}\n")

        async def convert() -> None:
            script = 'qemu-img convert -O qcow2 "$0" "$1" && sync "$1"'
            await asyncio.to_thread(subprocess.run, ["sh", "-c", script, disk, copy], check=True)

        async def convert_remotely() -> None:
            async with served(root) as (key, options):
                command = ["qemu-img", "convert", "--object", key, "-n", "-W", "--target-is-zero"]
                command += ["--image-opts", f"driver=qcow2,file.filename={disk}"]
                await asyncio.to_thread(
                    subprocess.run, [*command, "--target-image-opts", options], check=True
                )

        async with served(root) as (key, options):
            for number in range(NEXT):
                command = ["qemu-io", "--object", key, "--image-opts", options, "-t", "writeback"]
                command += ["-c", f"write -q {2 * number}M 2M", "-c", "flush"]
                writes.append(await seconds(partial(asyncio.to_thread, subprocess.run, command, check=True)))

        first, local, remote = [], [], []
        for _ in range(FIRST):
            await job.receiver.remove("100-0")
            first.append(await seconds(job.run))
            local.append(await seconds(convert))
            remote.append(await seconds(convert_remotely))
    finally:
        await job.close()
        await world.close()
    ours, local_s, remote_s = median(first), median(local), median(remote)
    show(
        "replication", first_s=ours, local_s=local_s, ratio_local=ratio(ours, local_s), remote_s=remote_s,
        ratio_remote=ratio(ours, remote_s), next_s=median(changes), writes_s=median(writes),
    )  # fmt: skip


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        asyncio.run(measure(Path(folder)))
