"""Tests the choice of a backup's second place, the retention in both places, and the check of a copy."""

from __future__ import annotations

import datetime
import gzip
import os
from pathlib import Path
from typing import Any

import pytest

from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.twins.debts import age_order
from kvorum.backup.twins.places import Place, check, other_node
from kvorum.backup.twins.retention import Held, expired
from kvorum.backup.vzdump.options import Second
from kvorum.backup.worker import copying
from kvorum.backup.worker.jobs import CopyFile
from kvorum.core.errors import ParameterError
from kvorum.storage import StorageConfig, Volume
from kvorum.storage.model import Verification

NODES = ("n1", "n2", "n3")
FAILED, PASSED = (Verification(state=state, time=1, text="") for state in ("failed", "ok"))
STORAGES = StorageConfig.parse(
    "dir: local\n\tpath /a\n\tcontent backup\n\ndir: nas\n\tpath /b\n\tcontent backup\n\tshared 1\n\n"
    "dir: isos\n\tpath /c\n\tcontent iso\n\nrestic: usb\n\trepository /d\n"
)


def held(node: str, *days: int, **attributes: Any) -> list[Held]:
    def volume(day: int) -> Volume:
        at = datetime.datetime(2026, 1, 1, 12) + datetime.timedelta(day)
        volid = f"local:backup/vzdump-qemu-100-{at:%Y_%m_%d-%H_%M_%S}.vma"
        return Volume(volid=volid, content="backup", format="vma", size=1, ctime=day, **attributes)

    return [Held(Place("local", node), volume(day)) for day in days]


@pytest.mark.parametrize(
    ("first", "second", "removed"),
    [
        (held("n1", 1, 2), held("n2", 1, 2), "n1:1 n2:1"),
        (held("n1", 1, 2), held("n2", 1), "n1:1"),
        (held("n1", 1), held("n2", 1, 2), "n2:1"),
        (held("n3", 2), held("n1", 1, 2) + held("n2", 1), "n1:1 n2:1"),
        (held("n1", 1, 2), held("n2", 1, protected=True) + held("n2", 2), ""),
        (held("n1", 1) + held("n1", 2, verification=FAILED), held("n2", 1, 2), ""),
        (
            held("n1", 1) + held("n1", 2, verification=FAILED),
            held("n2", 1) + held("n2", 2, verification=PASSED),
            "n2:1",
        ),
        (held("n1", 1) + held("n1", 2, 3, verification=FAILED), [], "n1:2"),
        (held("n1", 1) + held("n1", 2, verification=FAILED), held("n2", 1, verification=FAILED), "n1:1"),
    ],
    ids=[
        "both",
        "not copied",
        "deleted",
        "moved",
        "protected",
        "damaged",
        "twin passed",
        "always damaged",
        "doubted",
    ],
)
def test_only_a_good_backup_on_the_same_side_displaces_another(
    first: list[Held], second: list[Held], removed: str
) -> None:
    found = expired([first, second], {"keep-last": 1})
    assert " ".join(f"{each.place.node}:{each.volume.ctime}" for each in found) == removed


def test_a_failed_backup_stays_as_long_as_its_twin_which_would_pass_for_a_good_one() -> None:
    sides = [held("n1", 1) + held("n1", 2, 3, verification=FAILED), held("n2", 1, 2, 3)]
    for side, node in enumerate(("n1", "n2")):
        sides[side] += held(node, 4)
        gone = expired(sides, {"keep-last": 2})
        sides = [[each for each in backups if each not in gone] for backups in sides]
    assert [[each.volume.ctime for each in side] for side in sides] == [[1, 3, 4]] * 2


def test_owed_copies_are_ordered_by_time_and_not_by_guest() -> None:
    names = [
        f"local:backup/vzdump-qemu-{id}-2026_01_0{day}-02_00_00.vma" for day in (1, 2) for id in (100, 101)
    ]
    assert sorted({*names}, key=age_order) == names


def test_a_year_of_runs_with_a_moving_guest_leaves_the_same_backups_on_both_nodes() -> None:
    kept: list[Held] = []
    for day in range(365):
        order = ("n1", "n2") if day // 30 % 2 else ("n2", "n1")
        for node in order:
            kept += held(node, day)
            sides = [[each for each in kept if each.place.node == side] for side in order]
            for each in expired(sides, {"keep-daily": 7, "keep-weekly": 4}):
                kept.remove(each)
    assert (len(kept), len({each.moment for each in kept})) == (22, 11)


@pytest.mark.parametrize(
    ("own", "wanted", "ready", "chosen"),
    [("n1", "auto", NODES, "n2"), ("n3", "auto", NODES, "n1"), ("n1", "auto", ["n3"], "n3"),
     ("n1", "auto", [], "n2"), ("n1", "n3", ["n2"], "n3"), ("n2", "n2", NODES, "n3")],
)  # fmt: skip
def test_the_second_node_is_never_the_guests(own: str, wanted: str, ready: list[str], chosen: str) -> None:
    assert other_node(own, wanted, NODES, ready) == chosen


@pytest.mark.parametrize(
    ("first", "second", "words"),
    [
        ("local", Second("local"), "the first place already"),
        ("local", Second("isos"), "does not allow backups"),
        ("local", Second("usb"), "compress with zstd"),
        ("local", Second("local", "n9"), "no node 'n9'"),
        ("nas", Second("nas", "auto"), "the same on all nodes"),
        ("usb", Second("usb", "auto"), "only files"),
    ],
)
def test_a_second_place_that_could_never_work_is_refused(first: str, second: Second, words: str) -> None:
    with pytest.raises(ParameterError) as refusal:
        check(STORAGES, NODES, first, second, "gzip")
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
