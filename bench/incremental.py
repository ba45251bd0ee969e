"""Measures backups of a paused VM to a restic repository. Needs QEMU, restic and root, but no lab.

Each round uses a new repository, and measures the processor time of three steps. ``first`` is a backup of the
whole disk. ``next`` is a backup after 20 writes of 1 MiB at random offsets. ``restore`` restores that backup
to a new disk.

The baseline runs plain restic on the disk's file, with a second repository that has the same key. Unlike
Kvorum, it does not read its backups back.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import shutil
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Awaitable
from pathlib import Path

import msgspec
from backup import DATA, MIB, RESTORED, THREADS, Bench, Lines, two_nodes
from copy_cost import used_s
from figures import median, show

from kvorum.backup.options import BackupOptions
from kvorum.backup.restore.restore import Restores
from kvorum.backup.vzdump.defaults import BUILT_IN
from kvorum.backup.vzdump.job import BackupJob
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.storage.kinds.restic.storage import ResticStorage

WRITES = 20


async def seconds(bench: Bench, work: Awaitable[object]) -> float:
    """Returns the processor time of all processes during ``work``, without the bench's own."""
    before = used_s() - bench.tracking_s
    await work
    return used_s() - bench.tracking_s - before


async def change(bench: Bench, data_mib: int, rng: random.Random) -> list[int]:
    """Has the guest write new data, and returns the offsets."""
    offsets = []
    monitor, source = bench.node.manager.require_running(DATA).monitor, bench.world.root / "new"
    for _ in range(WRITES):
        source.write_bytes(rng.randbytes(MIB))
        offsets.append(rng.randrange(data_mib) * MIB)
        write = f"write -q -s {source} {offsets[-1]} 1M"
        command = f'qemu-io -d /machine/peripheral/virtio0/virtio-backend "{write}"'
        await monitor.execute("human-monitor-command", {"command-line": command})
    return offsets


async def one_round(bench: Bench, storage: ResticStorage, data_mib: int, seed: int) -> dict[str, float]:
    """Returns the figures of two backups and a restore."""
    root, node, figures = bench.world.root, bench.node, {}
    await storage.connect(create=True)
    shutil.copytree(root / "vault", root / "plain")
    plain = msgspec.structs.replace(
        storage.repository, address=str(root / "plain"), folder=str(root / "plain")
    )
    job = BackupJob([DATA], BackupOptions.of({**BUILT_IN, "storage": storage.id}, THREADS), "")
    for name in ("first", "next"):
        await change(bench, data_mib, random.Random(f"{seed} {name}"))
        with bench.track_memory("backup"):
            figures[f"{name}_s"] = await seconds(bench, bench.jobs.run(job, Lines(), "root@pam"))
        baseline = asyncio.to_thread(plain.run, "backup", str(bench.disk(DATA)), deadline_s=3600)
        figures[f"{name}_baseline_s"] = await seconds(bench, baseline)
        backup = (await node.storages.content(storage.id))[-1]
        figures[f"{name}_added_mib"] = backup.used / MIB

    async def restore() -> None:
        restores = node.services.get(Restores)
        snapshot = await storage.snapshot_of(VolumeId.parse(backup.volid))
        prepared = await restores.prepare(RestoreOptions(RESTORED, "", force=True), snapshot)
        await restores.restore(prepared, who="root@pam", log=Lines())

    def restore_baseline() -> None:
        plain.run("restore", "latest", "--target", str(root / "copy"), deadline_s=3600)
        subprocess.run(["sync", f"{root}/copy{bench.disk(DATA)}"], check=True)

    with bench.track_memory("restore"):
        figures["restore_s"] = await seconds(bench, restore())
    figures["restore_baseline_s"] = await seconds(bench, asyncio.to_thread(restore_baseline))
    await asyncio.to_thread(subprocess.run, ["cmp", bench.disk(DATA), bench.disk(RESTORED)], check=True)
    for name in ("vault", "plain", "copy"):
        shutil.rmtree(root / name)
    return figures


async def measure(root: Path, rounds: int, data_mib: int) -> None:
    """Print the medians of all rounds."""
    world, figures = await two_nodes(root), defaultdict[str, list[float]](list)
    await world.setup()
    try:
        bench = Bench(world)
        await bench.setup(data_mib, 0, [DATA])
        section = f"\nrestic: vault\n\trepository {root}/vault\n"
        await world.shared.write("storage.cfg", bench.node.storages.config().render() + section)
        await world.shared.write("priv/storage/vault.pw", "bench")
        storage = bench.node.storages.get("vault")
        assert isinstance(storage, ResticStorage)
        await bench.node.manager.start(DATA, paused=True)
        for seed in range(rounds):
            for name, value in (await one_round(bench, storage, data_mib, seed)).items():
                figures[name].append(value)
    finally:
        await world.close()
    medians = {name: median(values) for name, values in figures.items()}
    show("incremental", rounds=rounds, data_mib=data_mib, worker_mib=bench.memory, **medians)


def main() -> None:
    """Measure in a directory that is removed afterwards."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--data", type=int, default=1024, help="MiB of data on the disk")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        asyncio.run(measure(Path(folder), options.rounds, options.data))


if __name__ == "__main__":
    main()
