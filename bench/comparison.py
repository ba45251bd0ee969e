"""Measures a comparison of two equal qcow2 images of 500 GiB, with preallocated metadata and 1 GiB of data.

Both sides run in this process, without the API between them. The processor time includes QEMU.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import psutil

from kvorum.guests.qemu.transport.serving import serve_locally
from kvorum.replication.transfer.comparison import Comparison, LocalSide, all_blocks
from kvorum.replication.transfer.reading import READ_BYTES
from kvorum.storage import Source
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.nbd import NbdClient

SIZE = 500 << 30


@contextlib.contextmanager
def measured(name: str) -> Iterator[None]:
    def used_s() -> float:
        own = psutil.Process()
        return sum(sum(each.cpu_times()[:2]) for each in (own, *own.children(recursive=True)))

    began, before = time.monotonic(), used_s()
    yield
    print(f"{name}: {time.monotonic() - began:.2f} s, {used_s() - before:.2f} s of processor time")


async def compare(image: Path) -> None:
    socket, node = image.with_name("nbd"), storage_daemon.node(Source(image, "qcow2"))
    async with contextlib.AsyncExitStack() as stack:
        await serve_locally(stack, socket, {"source": node, "target": node})
        source = LocalSide(partial(NbdClient, socket, "source"), None)
        target = LocalSide(partial(NbdClient, socket, "target", read_bytes=READ_BYTES), None)
        comparison = Comparison("scsi0", SIZE, all_blocks(SIZE), source, target)
        with measured("finding the holes on both sides"):
            await comparison.survey()
        with measured(f"comparing {comparison.rest.size_bytes >> 20} MiB on both sides"):
            while not comparison.is_done:
                await comparison.step()
        assert not comparison.found


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        image = Path(folder, "disk.qcow2")
        create = ["qemu-img", "create", "-f", "qcow2", "-o", "preallocation=metadata", str(image), str(SIZE)]
        writes = [word for n in range(16) for word in ("-c", f"write -P {n + 1} {30 * n}G 64M")]
        for command in (create, ["qemu-io", "-t", "unsafe", *writes, str(image)]):
            subprocess.run(command, check=True, capture_output=True)
        asyncio.run(compare(image))


if __name__ == "__main__":
    main()
