"""Measures the import of a VMware VM: ``python bench/esxi.py [--gib 4] [--dir DIRECTORY]``.

The VM has a thin disk of which half is data. It is imported from a folder, and from VMware's simulator. The
baseline is ``qemu-img convert`` with direct I/O and an fsync, from the same file or the same URL. Processor
time includes the daemon's work and all its workers, but not the simulator. Needs no lab.

``--only snapshots`` counts what the simulator sends for a disk of 256 MiB with snapshots of 96 MiB in all.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Awaitable
from pathlib import Path

import psutil
from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared"))

import esxi_host
from imports_world import World
from sample_vmware import MIB, descriptor, drive, scattered, vmx_text, write_disk, write_snapshot

from kvorum.storage.images.direct_io import supports_direct_io
from kvorum.storage.images.operations import make_durable


def write_vm(vmx: Path, gib: int) -> None:
    vmx.write_text(vmx_text())
    vmx.with_name("disk.vmdk").write_text(descriptor(f'RW {gib << 21} VMFS "disk-flat.vmdk"'))
    data = os.urandom(64 * MIB)
    with vmx.with_name("disk-flat.vmdk").open("wb") as file:
        file.truncate(gib << 30)
        for offset in range(0, gib << 30, 2 * len(data)):
            file.seek(offset)
            file.write(data)
        os.fsync(file.fileno())


async def measured(work: Awaitable[None], target: Path) -> dict[str, float]:
    """Returns the seconds, the processor's seconds, the largest worker, and the space in ``target``."""
    began, times, peak_kib = time.monotonic(), sum(os.times()[:4]), 0
    task, children = asyncio.ensure_future(work), Path(f"/proc/self/task/{os.getpid()}/children")
    while not (await asyncio.wait([task], timeout=0.2))[0]:
        for pid in children.read_text().split():
            with contextlib.suppress(OSError):
                found = re.search(
                    r"Name:\t(?!esxi).*VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text(), re.S
                )
                peak_kib = max(peak_kib, int(found[1]) if found else 0)
    task.result()
    figures = {
        "s": time.monotonic() - began,
        "cpu_s": sum(os.times()[:4]) - times,
        "worker_mib": peak_kib / 1024,
    }
    figures["used_mib"] = sum(file.stat().st_blocks for file in target.rglob("*.qcow2")) / 2048
    shutil.rmtree(target)
    return figures


async def convert(source: list[str], folder: Path) -> None:
    folder.mkdir()
    (target := folder / "disk.qcow2").touch()
    cache = ["-t", "none"] if supports_direct_io(target, "qcow2") else []
    process = await asyncio.create_subprocess_exec(
        "qemu-img", "convert", *cache, "-O", "qcow2", *source, target
    )
    assert await process.wait() == 0
    make_durable(target)


SNAPSHOTS = {
    "sesparse_in_order": (["SESPARSE"], 64 << 10, sorted),
    "sesparse_random": (["SESPARSE"], 64 << 10, list),
    "sesparse_random_4k": (["SESPARSE"], 4 << 10, list),
    "vmfssparse_in_order": (["VMFSSPARSE"], 64 << 10, sorted),
    "vmfssparse_random": (["VMFSSPARSE"], 64 << 10, list),
    "chain_of_three_random": (["SESPARSE"] * 3, 64 << 10, list),
}
"""The formats of a chain, the size of the guest's writes, and their order."""


async def count_bytes(world: World, esxi: esxi_host.Esxi) -> dict[str, object]:
    folder, result = esxi.vmx(1).parent, dict[str, object]()
    for vmid, (name, (formats, each_bytes, order)) in enumerate(SNAPSHOTS.items(), 20_000):
        for file in folder.glob("*.vmdk"):
            file.unlink()
        esxi.vmx(1).write_text(vmx_text(drive("scsi0:0", f"disk-{len(formats):06}.vmdk")))
        content = write_disk(folder, mib=256, every=2)
        for number, format in enumerate(formats, 1):
            writes = order(scattered(len(content), 96 * MIB // len(formats), each_bytes, number))
            content = write_snapshot(folder, content, format, writes, number)
        file_bytes = sum(file.stat().st_size for file in folder.glob("*.vmdk"))
        esxi.control("reset")
        began = time.monotonic()
        await world.run(esxi.volume(1), vmid, format="raw")
        result[name] = {
            "s": time.monotonic() - began,
            "sent_per_file_byte": int(esxi.control("sent")) / file_bytes,
            "requests": esxi.control("requests").count("GET /folder/"),
        }
        assert world.content(vmid=vmid) == content
        world.image("scsi0", vmid).unlink()
    return result


async def measure(root: Path, esxi: esxi_host.Esxi, rounds: int, only: str | None) -> dict[str, object]:
    world = await World(root).setup()
    await world.add(esxi.settings)
    await (storage := world.node.storages.get("esx")).activate()
    (cookie := root / "cookie").write_text(storage.host.cookie)
    url = f"https://127.0.0.1:{esxi.port}/folder/ha-host_VM0/disk-flat.vmdk?dcPath=ha-datacenter&dsName=LocalDS_0"
    https = {"driver": "https", "url": url, "sslverify": False, "cookie-secret": "c", "readahead": 16 * MIB}
    https["timeout"] = 60  # the default of 5 s is too short on a busy machine
    remote = [
        "--object",
        f"secret,id=c,file={cookie}",
        f"json:{json.dumps({'driver': 'raw', 'file': https})}",
    ]
    remote = ["-m", "1", *remote]  # with several requests at once, the HTTPS driver of QEMU 7.2 can hang
    cases = {
        "folder": (esxi.vmx(), [str(esxi.vmx().with_name("disk.vmdk"))]),
        "host": (esxi.volume(), remote),
    }
    result: dict[str, object] = {}
    vmids = iter(range(100, 10_000))
    for name, (source, plain) in cases.items():
        if only not in (None, name):
            continue
        ours, theirs = [], []
        for _ in range(rounds):
            theirs.append(await measured(convert(plain, root / "plain"), root / "plain"))
            ours.append(await measured(world.run(source, next(vmids), format="qcow2"), root / "local/images"))
        pairs = {key: [median([run[key] for run in runs]) for runs in (ours, theirs)] for key in ours[0]}
        result[name] = {
            key: {"import": a, "qemu_img": b, "ratio": ratio(a, b)} for key, (a, b) in pairs.items()
        }
    if only in (None, "snapshots"):
        result["snapshots"] = await count_bytes(world, esxi)
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gib", type=int, default=4, help="the disk's size")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", choices=("folder", "host", "snapshots"), help="measure only this")
    parser.add_argument("--dir", default="/var/tmp", help="where the source and the copies are")
    options = parser.parse_args()
    tempfile.tempdir = options.dir
    with tempfile.TemporaryDirectory() as root, esxi_host.running(2) as esxi:
        if options.only != "snapshots":
            write_vm(esxi.vmx(), options.gib)
        figures = asyncio.run(measure(Path(root), esxi, options.rounds, options.only))
    show("esxi", gib=options.gib, load=psutil.getloadavg()[0], **figures)


if __name__ == "__main__":
    main()
