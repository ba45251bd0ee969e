"""Tests the choice of a backup's second place, and the check of a copy."""

from __future__ import annotations

import gzip
import os
from pathlib import Path

import pytest

from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.places.choice import check, other_node
from kvorum.backup.places.debts import age_order
from kvorum.backup.worker import copying
from kvorum.backup.worker.jobs import CopyFile
from kvorum.core.errors import ParameterError
from kvorum.storage import StorageConfig

NODES = ("n1", "n2", "n3")
STORAGES = StorageConfig.parse(
    "dir: local\n\tpath /a\n\tcontent backup\n\ndir: nas\n\tpath /b\n\tcontent backup\n\tshared 1\n\n"
    "dir: isos\n\tpath /c\n\tcontent iso\n\nrestic: usb\n\trepository /d\n"
)


def test_owed_copies_are_ordered_by_time_and_not_by_guest() -> None:
    names = [
        f"local:backup/vzdump-qemu-{id}-2026_01_0{day}-02_00_00.vma" for day in (1, 2) for id in (100, 101)
    ]
    assert sorted({*names}, key=age_order) == names


@pytest.mark.parametrize(
    ("own", "wanted", "ready", "chosen"),
    [("n1", "auto", NODES, "n2"), ("n3", "auto", NODES, "n1"), ("n1", "auto", ["n3"], "n3"),
     ("n1", "auto", [], "n2"), ("n1", "n3", ["n2"], "n3"), ("n2", "n2", NODES, "n3")],
)  # fmt: skip
def test_the_second_node_is_never_the_guests(own: str, wanted: str, ready: list[str], chosen: str) -> None:
    assert other_node(own, wanted, NODES, ready) == chosen


@pytest.mark.parametrize(
    ("first", "options", "words"),
    [
        ("local", {"second-storage": "local"}, "the first place already"),
        ("local", {"second-storage": "isos"}, "does not allow backups"),
        ("local", {"second-storage": "usb"}, "compress with zstd"),
        ("local", {"second-node": "n9"}, "no node 'n9'"),
        ("nas", {"second-node": "auto"}, "the same on all nodes"),
        ("local", {"second-storage": "usb", "second-node": "auto"}, "let the job write to restic"),
        ("usb", {"second-node": "auto", "second-prune-backups": "keep-last=1"}, "needs a 'second-storage'"),
        ("usb", {"second-storage": "nas", "offsite-storage": "nas"}, "the second place already"),
        ("usb", {"offsite-storage": "usb"}, "the first place already"),
    ],
)
def test_a_place_that_could_never_work_is_refused(first: str, options: dict[str, str], words: str) -> None:
    with pytest.raises(ParameterError) as refusal:
        check(STORAGES, NODES, {"storage": first, "compress": "gzip", **options})
    assert words in "".join(refusal.value.errors.values())


@pytest.mark.parametrize("fault", ["", "original", "copy"])
@pytest.mark.parametrize("ending", ["tar", "tar.gz"])
def test_a_copy_appears_only_if_it_is_whole_and_a_bad_target_does_not_blame_the_original(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str, ending: str
) -> None:
    monkeypatch.setattr(copying, "yield_to_guests", lambda ionice: None)
    data = b"x" * (3 << 20) + bytes(1024)
    data = (gzip.compress(data) if "gz" in ending else data)[: -20 if fault == "original" else None]
    original, copy = tmp_path / f"a.{ending}", tmp_path / f"b.{ending}"
    original.write_bytes(data)
    job = CopyFile(archive=str(copy), original=str(original), size_bytes=len(data), configs={}, disks=[])

    def report(notice: object) -> None:
        if fault == "copy":
            os.truncate(job.unfinished, 100)

    if not fault:
        copying.copy(job, report)
        assert copy.read_bytes() == data
        return
    with pytest.raises(BackupError) as failure:
        copying.copy(job, report)
    assert isinstance(failure.value, DamagedArchive) == (fault == "original")
    assert list(tmp_path.iterdir()) == [original]
