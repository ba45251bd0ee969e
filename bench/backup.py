"""Measures backup and restore of a VM's disk on this machine.

Needs QEMU, zstd and nbdcopy (Debian's packages qemu-system-x86, qemu-utils, zstd and libnbd-bin), but no lab.
Kvorum and the baselines run alternately, on the same disk of the machine. The output has these keys:

- ``backup``: the time of ``vzdump`` with zstd, including reading the archive back. The baseline pipes
  ``nbdcopy`` through ``zstd`` with the same number of threads, and syncs the result.
- ``same_level``: like ``backup``, but the baseline uses our compression level instead of zstd's default.
- ``restore``: the time of ``qmrestore`` to a raw disk and to a qcow2 disk. For both, the baseline unpacks the
  archive into a file with ``zstd -d``, and syncs the file.
- ``memory_mib``: the peak memory of the worker process during a backup, during a restore, and during the
  backup of an empty disk of ``--large`` GiB.
- ``guests``: the write rate and latency of two guests, with and without a backup of their disk.
- ``first_write_ms``: the latency of the first 4 KiB write to a 64 KiB block. It is measured on the plain disk
  and through QEMU's copy-before-write filter. No guest runs, and nobody reads the disk.

The guest ``writing`` continuously writes 32 KiB at a time. It writes to the end of the disk, which the backup
reads last. The guest ``mixed`` reads or writes 16 KiB at a random offset, at most 146 times a second. Each
guest is also measured during a backup with ``--ionice 6`` (``without_pauses``).

``loss_percent`` says how much a backup lowers a guest's write rate. A disk's speed drifts, so each backup is
compared with the periods right before and after it. ``drift_percent`` is the difference between these two
periods, and shows how uncertain the loss is. On most virtual machines, ``--slow-disk`` gives steadier
figures.

On a node, systemd's scopes give guests more processor time than backups. ``--group`` does the same within a
control group that you provide. A high CPU weight on that group also shields the run from other work on this
machine.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import dataclasses
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import psutil
import slow_disk
from boot_sectors import mixed_sector, writing_sector
from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "shared"))

import node_qemu
import pytest
from guests_world import Lines, World, qemu_facts
from saved_guest import News
from scopes import Scopes
from typical_hardware import disk_options

from kvorum.backup.errors import BackupError
from kvorum.backup.options import BackupOptions
from kvorum.backup.restore.restore import Restores
from kvorum.backup.vzdump.defaults import BUILT_IN
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.backup.vzdump.job import BackupJob, BackupJobs
from kvorum.guests.operations.restoring import RestoreOptions

MIB, THREADS = 1 << 20, 2
BLOCK_BYTES = 64 << 10
DATA, LARGE, WRITING, MIXED, RESTORED = 100, 101, 102, 103, 104
GUESTS = {"writing": WRITING, "mixed": MIXED}
IONICE = {"with_backup": 7, "without_pauses": 6}
SETTLE_S, BASELINE_S = 3, 8
DEFAULT_LEVEL, OUR_LEVEL = 3, 1
"""Compression levels of zstd."""
_COPY = f'nbdcopy "$0" - | zstd -q -"$2" -T{THREADS} -o "$1" && sync "$1"'
_UNPACK = 'zstd -q -dc "$0" > "$1" && sync "$1"'


class WriteStats(NamedTuple):
    """Holds a guest's write rate, the mean duration of a write, and how long the measurement lasted."""

    mib_s: float
    ms: float
    seconds: float


class Bench:
    """A node with one storage for its guests' disks and one for backups, both on the same physical disk."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.node = node = world.nodes["n1"]
        self.points = node.points
        backups = node.services.get(GuestBackups)
        self.jobs = BackupJobs(node.manager, backups, News(), node.paths.state / "runs")  # type: ignore[arg-type]
        self.memory: dict[str, int] = {}
        self.tracking_s = 0.0
        """The processor time that ``track_memory`` has used."""

    async def setup(self, data_mib: int, large_gib: int, vmids: Sequence[int]) -> None:
        """Create the guests ``vmids`` with their disks."""
        storages = (self.world.shared.read("storage.cfg") or sys.exit("no storages")).text
        await self.world.shared.write(
            "storage.cfg", storages.replace("shared\n\tcontent images", "shared\n\tcontent backup")
        )
        sectors = data_mib * MIB // 512
        boot = {
            WRITING: writing_sector(sectors // 8 * 7, sectors),
            MIXED: mixed_sector(min(sectors, 1 << 24)),
        }
        for vmid in vmids:
            size = large_gib << 10 if vmid == LARGE else data_mib
            storage = self.node.storages.get("local")
            volume = await storage.allocate(vmid, size * MIB, "raw")
            if vmid != LARGE:
                _fill(storage.path(volume), size * MIB)
            if vmid in boot:
                with storage.path(volume).open("r+b") as disk:
                    disk.write(boot[vmid])
            disk = f"{volume},{disk_options(self.node.manager.starter.facts)},size={size}M"
            text = f"boot: order=virtio0\nmemory: 64\nvga: none\nvirtio0: {disk}\n"
            await self.world.shared.write(f"nodes/n1/qemu-server/{vmid}.conf", text)

    def disk(self, vmid: int) -> Path:
        """Returns the path of a guest's disk."""
        volume = self.node.manager.registry.config(vmid).disks["virtio0"].volume
        assert volume is not None
        return self.node.storages.of(volume).path(volume)

    async def back_up(self, vmid: int, ionice: int = 7) -> Path:
        """Backs a guest up like ``vzdump``, and returns the archive."""
        merged = {**BUILT_IN, "storage": "shared", "compress": "zstd", "zstd": THREADS, "ionice": ionice}
        log = Lines()
        with self.track_memory("backup of an empty disk" if vmid == LARGE else "backup"):
            try:
                await self.jobs.run(BackupJob([vmid], BackupOptions.of(merged, THREADS), ""), log, "root@pam")
            except BackupError as error:
                raise BackupError("\n".join(log.lines)) from error
        return max((self.world.root / "shared/dump").glob(f"vzdump-qemu-{vmid}-*.zst"))

    async def restore(self, archive: Path, format: str) -> None:
        """Restores an archive like ``qmrestore``, to a disk of this format."""
        restores = self.node.services.get(Restores)
        prepared = await restores.prepare(RestoreOptions(RESTORED, "", force=True), str(archive))
        targets = {key: (kind, format) for key, (kind, _) in prepared.targets.items()}
        prepared = dataclasses.replace(prepared, targets=targets)
        with self.track_memory("restore"):
            await restores.restore(prepared, who="root@pam", log=Lines())

    async def copy(self, target: Path, level: int) -> None:
        """Runs the baseline of a backup."""
        target.unlink(missing_ok=True)
        async with self.points.take(DATA, "bench", Lines()) as point:
            source = f"nbd+unix:///virtio0?socket={point.disks['virtio0'].socket}"
            await run(_COPY, source, str(target), str(level))

    async def guest(self, vmid: int, rounds: int) -> dict[str, object]:
        """Measures a guest's writes during backups, and without a backup before and after each one."""
        samples: dict[str, list[WriteStats]] = {name: [] for name in IONICE}
        losses: dict[str, list[float]] = {name: [] for name in IONICE}
        await self.node.manager.start(vmid)
        baselines = [await self._measure_without_backup(vmid)]
        for _ in range(rounds):
            for name, ionice in IONICE.items():
                samples[name].append(await self._measure_writes(vmid, self.back_up(vmid, ionice)))
                baselines.append(await self._measure_without_backup(vmid))
                before, during, after = baselines[-2].mib_s, samples[name][-1].mib_s, baselines[-1].mib_s
                losses[name].append(100 * (1 - during / ((before + after) / 2)))
                print(f"{name}: {before:.2f}, {during:.2f}, {after:.2f} MiB/s", file=sys.stderr)
        await self.node.manager.stop(vmid)
        medians = {
            name: {
                field: median([getattr(sample, field) for sample in values]) for field in WriteStats._fields
            }
            for name, values in {"alone": baselines, **samples}.items()
        }
        drift = [100 * abs(1 - b.mib_s / a.mib_s) for a, b in itertools.pairwise(baselines)]
        loss = {name: median(values) for name, values in losses.items()}
        return {**medians, "loss_percent": loss, "drift_percent": median(drift)}

    async def _measure_without_backup(self, vmid: int) -> WriteStats:
        """Measures the guest's writes without a backup.

        First deletes the guest's archives and syncs the disk, so that an earlier backup has no effect.
        """
        for archive in (self.world.root / "shared/dump").glob(f"vzdump-qemu-{vmid}-*"):
            archive.unlink()
        await asyncio.to_thread(os.sync)
        await asyncio.sleep(SETTLE_S)
        return await self._measure_writes(vmid, asyncio.sleep(BASELINE_S))

    async def _measure_writes(self, vmid: int, work: Awaitable[object]) -> WriteStats:
        """Measures the guest's writes while ``work`` runs."""
        before, began = await self._statistics(vmid), time.monotonic()
        await work
        size, count, spent = (b - a for a, b in zip(before, await self._statistics(vmid), strict=True))
        period = time.monotonic() - began
        return WriteStats(size / MIB / period, spent / 1e6 / (count or 1), period)

    async def _statistics(self, vmid: int) -> tuple[int, int, int]:
        rows = await self.node.manager.require_running(vmid).monitor.execute("query-blockstats")
        stats = next(row["stats"] for row in rows if row.get("qdev"))
        return stats["wr_bytes"], stats["wr_operations"], stats["wr_total_time_ns"]

    @contextlib.contextmanager
    def track_memory(self, phase: str) -> Iterator[None]:
        """Records the workers' peak memory during the block."""

        async def watch() -> None:
            while True:
                began = time.thread_time()
                for child in psutil.Process().children():
                    with contextlib.suppress(psutil.Error, OSError):
                        if "kvorum.backup.worker_main" in child.cmdline():
                            status = Path(f"/proc/{child.pid}/status").read_text()
                            peak = int(status.partition("VmHWM:")[2].split()[0]) >> 10
                            self.memory[phase] = max(peak, self.memory.get(phase, 0))
                self.tracking_s += time.thread_time() - began
                await asyncio.sleep(0.1)

        task = asyncio.create_task(watch())
        try:
            yield
        finally:
            task.cancel()


async def first_writes(disk: Path, size: int, rounds: int) -> dict[str, float]:
    """Measures write latency in ms, with and without copy-before-write. Overwrites the disk."""
    scratch = disk.with_name("scratch")
    plain = {
        "driver": "raw",
        "file": {"driver": "file", "filename": str(disk), "aio": "native", "cache": {"direct": True}},
    }
    saving = {
        "driver": "copy-before-write", "file": plain, "on-cbw-error": "break-snapshot",
        "target": {"driver": "file", "filename": str(scratch), "cache": {"no-flush": True}},
    }  # fmt: skip
    count, times_ms = size // BLOCK_BYTES, dict[str, list[float]](plain=[], saving=[])
    for _ in range(rounds):
        for name, node in (("plain", plain), ("saving", saving)):
            scratch.unlink(missing_ok=True)
            scratch.touch()
            os.truncate(scratch, size)
            command = ["qemu-img", "bench", "-w", "-d1", f"-c{count}", "-s4096", f"-S{BLOCK_BYTES}"]
            answer = await asyncio.to_thread(
                subprocess.check_output, [*command, f"json:{json.dumps(node)}"], text=True
            )
            times_ms[name].append(float(answer.split(" seconds")[0].split()[-1]) * 1000 / count)
    return {name: median(values) for name, values in times_ms.items()}


async def run(script: str, *words: str) -> None:
    """Run a line of bash. Raises ``CalledProcessError``."""
    await asyncio.to_thread(subprocess.run, ["bash", "-o", "pipefail", "-c", script, *words], check=True)


async def seconds(work: Awaitable[object]) -> float:
    """Returns how many seconds ``work`` takes."""
    began = time.monotonic()
    await work
    return time.monotonic() - began


def _fill(path: Path, size: int) -> None:
    """Fills a disk with this machine's files from /usr."""
    with path.open("r+b") as disk:
        source = subprocess.Popen(
            ["tar", "-C", "/usr", "-cf", "-", "lib", "share", "bin"], stdout=subprocess.PIPE
        )
        assert source.stdout is not None
        while disk.tell() < size and (data := source.stdout.read(min(MIB, size - disk.tell()))):
            disk.write(data)
        source.kill()
        source.wait()


async def two_nodes(root: Path) -> World:
    """Returns two nodes that use the nodes' own QEMU, if the lab has it."""
    node_qemu.prefer(pytest.MonkeyPatch(), root)
    return World(root, await qemu_facts())


async def measure(
    root: Path, rounds: int, data_mib: int, large_gib: int, group: Path | None, only: str | None
) -> None:
    """Runs all measurements alternately, and prints the figures."""
    world = await two_nodes(root)
    await world.setup()
    bench = Bench(world)
    if group is not None:
        bench.node.manager.starter.resources = Scopes(group)
    await bench.setup(data_mib, large_gib, [GUESTS[only]] if only else (DATA, LARGE, WRITING, MIXED))
    times: dict[str, list[float]] = {
        name: [] for name in ("backup", "nbdcopy", "same_level", "raw", "qcow2", "unzstd")
    }
    sizes: dict[str, int] = {}
    try:
        if only is not None:
            show("backup", rounds=rounds, data_mib=data_mib, guest=await bench.guest(GUESTS[only], rounds))
            return
        for _ in range(rounds):
            for name, level in (("nbdcopy", DEFAULT_LEVEL), ("same_level", OUR_LEVEL)):
                times[name].append(await seconds(bench.copy(root / "copy.zst", level)))
                sizes[name] = (root / "copy.zst").stat().st_size >> 20
            times["backup"].append(await seconds(bench.back_up(DATA)))
            archive = max((root / "shared/dump").glob(f"vzdump-qemu-{DATA}-*.zst"))
            sizes["backup"] = archive.stat().st_size >> 20
            times["unzstd"].append(await seconds(run(_UNPACK, str(archive), str(root / "copy"))))
            for format in ("raw", "qcow2"):
                times[format].append(await seconds(bench.restore(archive, format)))
            archive.unlink()
        await bench.back_up(LARGE)
        guests = {name: await bench.guest(vmid, rounds) for name, vmid in GUESTS.items()}
        first = await first_writes(bench.disk(DATA), data_mib * MIB, rounds)
    finally:
        await world.close()
        if group is not None:
            Scopes(group).close()
    show(
        "backup", rounds=rounds, data_mib=data_mib, threads=THREADS,
        backup=_compare(times["backup"], times["nbdcopy"]),
        same_level=_compare(times["backup"], times["same_level"]), archive_mib=sizes,
        restore={format: _compare(times[format], times["unzstd"]) for format in ("raw", "qcow2")},
        guests=guests, first_write_ms=first,
        memory_mib=bench.memory,
    )  # fmt: skip


def _compare(ours: list[float], baseline: list[float]) -> dict[str, float | None]:
    our_s, baseline_s = median(ours), median(baseline)
    return {"s": our_s, "baseline_s": baseline_s, "ratio": ratio(our_s, baseline_s)}


def main() -> None:
    """Measure in a directory that is removed afterwards."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--data", type=int, default=1024, help="MiB of data on the disk")
    parser.add_argument("--large", type=int, default=64, help="GiB of the empty disk")
    parser.add_argument("--group", type=Path, help="a control group without others, with the controller cpu")
    parser.add_argument("--only", choices=GUESTS, help="measure only this guest's writes")
    parser.add_argument("--slow-disk", action="store_true", help="use a disk with a fixed speed")
    options = parser.parse_args()
    if not shutil.which("nbdcopy"):
        sys.exit("nbdcopy is missing: install libnbd-bin")
    size_bytes = 10 * options.data * MIB
    disk = slow_disk.mounted(size_bytes) if options.slow_disk else contextlib.nullcontext("/var/tmp")
    with disk as top, tempfile.TemporaryDirectory(dir=top) as folder:
        asyncio.run(
            measure(Path(folder), options.rounds, options.data, options.large, options.group, options.only)
        )


if __name__ == "__main__":
    main()
