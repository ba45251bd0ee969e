"""Tests which logs, caches and temporary files a node removes."""

import os
from pathlib import Path

from built import daemon_in
from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.node import stale_files

DAY, NOW = 86400, 1_800_000_000
USED, UNUSED = f"state/restic/cache/{'a' * 64}", f"state/restic/cache/{'b' * 64}"
STALE = {
    "run/qemu/101.log": 2,
    "state/restic/qemu-101.log": 2,
    "state/pbs/qemu-101.log": 2,
    f"{USED}/snapshots/00/old": 31,
    f"{UNUSED}/data/00/pack": 31,
    f"state/restic/check-cache/{'b' * 64}/index/00/index": 31,
    "state/scratch/tmpabc/scsi0.qcow2": 31,
}
NEEDED = {
    "run/qemu/100.log": 999,
    "run/qemu/102.log": 0,
    "run/qemu/101.pid": 999,
    "state/restic/qemu-100.log": 999,
    "state/restic/cache/CACHEDIR.TAG": 999,
    f"{USED}/data/00/pack": 999,
    f"{USED}/snapshots/00/new": 29,
    "state/scratch/tmpnew": 29,
    "state/states/101.json": 999,
    "state/vz/dump/vzdump-qemu-101-2020_01_01-00_00_00.log": 999,
}


def test_only_what_nothing_needs_is_removed(tmp_path: Path) -> None:
    for name, days in (STALE | NEEDED).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
        for path in (name, *Path(name).parents):
            os.utime(tmp_path / path, (0, NOW - days * DAY))
    os.utime(tmp_path / USED, (0, NOW))
    link = tmp_path / "state/scratch/tmplink"
    link.symlink_to(tmp_path / "state/vz")
    os.utime(link, (0, 0), follow_symlinks=False)
    stale_files.remove(Paths.under(tmp_path), {100}, NOW)
    assert {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()} == set(NEEDED)
    assert not (tmp_path / UNUSED).exists()


async def test_a_new_daemon_removes_the_keys_and_sockets_of_its_predecessors_runs(tmp_path: Path) -> None:
    folder, kept = Paths.under(tmp_path).run / "replication", "sessions/100-0/server.tls/keys.psk"
    for name in (
        "100-0.tls/keys.psk",
        "100-0.out",
        "100.back",
        "tmpa/nbd",
        "../exports/a.tls/keys.psk",
        kept,
    ):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
    daemon_in(tmp_path, MemoryStore("n1"))
    assert list(folder.iterdir()) == [folder / "sessions"] and (folder / kept).exists()
    assert not list(folder.glob("../exports/*"))
