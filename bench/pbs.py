"""Measures backups of a running VM to the tests' Proxmox Backup Server. Needs QEMU, but no lab.

Each round uses a new server on this machine, and times three steps. ``first`` is a backup of the whole disk.
``next`` is a backup after 20 writes of 1 MiB at random offsets. ``restore`` restores that backup to a new
disk. The baseline does the same with a .vma.zst file. The server is written in Python, and its work is part
of the times.

``next_read_chunks`` and ``next_sent_chunks`` count the chunks of 4 MiB that the second backup has read from
the disk and sent. Their baseline is the number of chunks that the writes have touched.

``worker_mib`` is the peak memory of the worker. ``large`` stands for a backup and a restore of an empty disk
of ``--large`` GiB. That backup finds a previous one on the server, in which all chunks differ.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import random
import re
import shutil
import subprocess
import tempfile
from collections import defaultdict
from pathlib import Path

from backup import DATA, LARGE, RESTORED, THREADS, Bench, Lines, seconds, two_nodes
from backup_server import CHUNK, MANIFEST, SECRET, BackupServer, blob_of, data_of, entry_of, index_of
from figures import median, show
from incremental import change

from kvorum.backup.options import BackupOptions
from kvorum.backup.restore.restore import Restores
from kvorum.backup.vzdump.defaults import BUILT_IN
from kvorum.backup.vzdump.job import BackupJob
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.storage.kinds.pbs.storage import PbsStorage


async def back_up(bench: Bench, vmid: int, name: str) -> str:
    """Backs a guest up to the server, and returns the log."""
    job, log = BackupJob([vmid], BackupOptions.of({**BUILT_IN, "storage": "pbs"}, THREADS), ""), Lines()
    with bench.track_memory(name):
        await bench.jobs.run(job, log, "root@pam")
    return "\n".join(log.lines)


async def restore(bench: Bench, vmid: int, name: str) -> None:
    """Restore a guest's newest backup."""
    storage, restores = bench.node.storages.get("pbs"), bench.node.services.get(Restores)
    assert isinstance(storage, PbsStorage)
    backup = (await bench.node.storages.content("pbs", vmid))[-1]
    snapshot = await storage.snapshot_of(VolumeId.parse(backup.volid))
    prepared = await restores.prepare(RestoreOptions(RESTORED, "", force=True), snapshot)
    with bench.track_memory(name):
        await restores.restore(prepared, who="root@pam", log=Lines())


async def one_round(bench: Bench, server: BackupServer, data_mib: int, seed: int) -> dict[str, float]:
    """Returns the figures of two backups and a restore."""
    figures: dict[str, float] = {}
    for name in ("first", "next"):
        offsets = await change(bench, data_mib, random.Random(f"{seed} {name}"))
        server.requests.clear()
        task = asyncio.ensure_future(back_up(bench, DATA, "pbs backup"))
        figures[f"{name}_s"] = await seconds(task)
        baseline = asyncio.ensure_future(bench.back_up(DATA))
        figures[f"{name}_baseline_s"] = await seconds(baseline)
    (read,) = re.findall(r"(\d+) of \d+ chunks have changed", task.result())
    figures["next_read_chunks"] = int(read)
    figures["next_sent_chunks"] = server.requests.count("POST /fixed_chunk")
    figures["next_baseline_chunks"] = len({offset // CHUNK for offset in offsets})
    figures["restore_baseline_s"] = await seconds(bench.restore(baseline.result(), "raw"))
    figures["restore_s"] = await seconds(restore(bench, DATA, "pbs restore"))
    await asyncio.to_thread(subprocess.run, ["cmp", bench.disk(DATA), bench.disk(RESTORED)], check=True)
    shutil.rmtree(bench.world.root / "shared/dump")
    return figures


async def large_disk(bench: Bench, server: BackupServer, size: int) -> None:
    """Measure the memory for a large disk. Its indexes are real, but it has no data."""
    files = server.plant(("", "vm", str(LARGE), 1), {}).files
    name = "drive-virtio0.img.fidx"
    files[name] = index_of(size, random.Random(0).randbytes(size // CHUNK * 32))
    manifest = json.loads(data_of(files[MANIFEST])) | {"files": [entry_of(name, files[name])]}
    files[MANIFEST] = blob_of(json.dumps(manifest).encode())
    await back_up(bench, LARGE, "pbs large")
    await restore(bench, LARGE, "pbs large")


async def measure(root: Path, rounds: int, data_mib: int, large_gib: int) -> None:
    """Print the medians of all rounds."""
    world, figures = await two_nodes(root), defaultdict[str, list[float]](list)
    await world.setup()
    try:
        bench = Bench(world)
        await bench.setup(data_mib, large_gib, [DATA, LARGE])
        storages = bench.node.storages.config().render()
        await world.shared.write("priv/storage/pbs.pw", SECRET)
        await bench.node.manager.start(DATA)
        for seed in range(rounds):
            with contextlib.closing(BackupServer(root / "server")) as server:
                await world.shared.write("storage.cfg", storages + server.section())
                for name, value in (await one_round(bench, server, data_mib, seed)).items():
                    figures[name].append(value)
                if seed == rounds - 1:
                    await large_disk(bench, server, large_gib << 30)
            assert not server.violations, server.violations
            shutil.rmtree(server.folder)
    finally:
        await world.close()
    medians = {name: median(values) for name, values in figures.items()}
    show("pbs", rounds=rounds, data_mib=data_mib, large_gib=large_gib, worker_mib=bench.memory, **medians)


def main() -> None:
    """Measure in a directory that is removed afterwards."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--data", type=int, default=1024, help="MiB of data on the disk")
    parser.add_argument("--large", type=int, default=4096, help="GiB of the large disk")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        asyncio.run(measure(Path(folder), options.rounds, options.data, options.large))


if __name__ == "__main__":
    main()
