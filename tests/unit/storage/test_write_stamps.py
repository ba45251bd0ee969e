"""Tests how a storage notices that another tool has written to a stopped guest's disk."""

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import fake_zfs
import pytest

from kvorum.core.ids import VolumeId
from kvorum.storage.errors import NoVolume, StorageError
from kvorum.storage.host import device_stamps, programs
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.lvm.thin_devices import parse_ranges
from kvorum.storage.kinds.registry import entry_of
from kvorum.storage.kinds.zfspool import zfs, zvols
from kvorum.storage.kinds.zfspool.storage import ZfsPoolStorage

DISK = VolumeId("local", "100/vm-100-disk-0.raw")


@pytest.fixture
def storage(tmp_path: Path) -> DirectoryStorage:
    made = DirectoryStorage(entry_of("dir", "local", {"path": str(tmp_path), "content": "images"}))
    made.path(DISK).parent.mkdir(parents=True)
    made.path(DISK).write_bytes(b"old!")
    return made


def overwrite(path: Path) -> None:
    with path.open("r+b") as file:
        file.write(b"new!")


def replace_by_a_copy(path: Path) -> None:
    Path(shutil.copy2(path, path.with_name("copy"))).replace(path)


@pytest.mark.parametrize("change", [overwrite, replace_by_a_copy, lambda path: os.truncate(path, 2)])
async def test_a_change_right_after_the_stamp_is_noticed(
    storage: DirectoryStorage, change: Callable[[Path], None]
) -> None:
    stamp = await storage.write_stamp(DISK)
    change(storage.path(DISK))
    assert not await storage.is_unwritten(DISK, stamp)


async def test_a_stamp_survives_a_read_a_new_owner_and_a_new_name(storage: DirectoryStorage) -> None:
    stamp = await storage.write_stamp(DISK)
    storage.path(DISK).read_bytes()
    os.chown(storage.path(DISK), os.getuid(), os.getgid())
    assert await storage.is_unwritten(await storage.hand_over(DISK, 101), stamp)
    with pytest.raises(NoVolume):
        await storage.is_unwritten(DISK, stamp)


@pytest.mark.parametrize("stamp", ["", "thin:abc"])
async def test_an_empty_or_foreign_stamp_proves_nothing(storage: DirectoryStorage, stamp: str) -> None:
    assert not await storage.is_unwritten(DISK, stamp)


@pytest.mark.parametrize(
    ("now", "is_unwritten"),
    [
        ("a|boot1|8", True),
        ("a|boot2|0", True),
        ("a|boot1|16", False),
        ("a|boot2|8", False),
        ("b|boot2|0", False),
        ("", False),
    ],
)
def test_a_devices_count_of_writes_begins_anew_at_a_boot(now: str, is_unwritten: bool) -> None:
    assert device_stamps.shows_no_write("a|boot1|8", now) is is_unwritten


async def test_zfs_notices_writes_to_a_file_and_to_a_zvol(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pools, disk = fake_zfs.install(tmp_path / "zfs", monkeypatch, "tank"), VolumeId("z", "vm-100-disk-0")
    kind = ZfsPoolStorage(entry_of("zfspool", "z", {"pool": "tank", "mountpoint": str(pools / "tank")}))
    monkeypatch.setattr(ZfsPoolStorage, "zvols", False)
    zfs.run("create", "tank/vm-100-disk-0")
    (file := kind.path(disk)).write_bytes(b"old!")
    assert await kind.is_unwritten(disk, stamp := await kind.write_stamp(disk))
    overwrite(file)
    assert not await kind.is_unwritten(disk, stamp)

    sysfs = {"queue/iostats": "1", "diskseq": "7", "stat": "0 " * 17}
    monkeypatch.setattr(ZfsPoolStorage, "zvols", True)
    monkeypatch.setattr(kind, "path", lambda volume: file)
    monkeypatch.setattr(zvols, "await_device", lambda path: None)
    monkeypatch.setattr(programs, "run", lambda command, deadline_s: "")
    monkeypatch.setattr(device_stamps, "attribute", lambda device, name: sysfs[name])
    assert await kind.is_unwritten(disk, stamp := await kind.write_stamp(disk))
    zfs.run("set", "referenced=4096", "tank/vm-100-disk-0")
    assert not await kind.is_unwritten(disk, stamp)
    sysfs["queue/iostats"] = "0"
    assert await kind.write_stamp(disk) == ""


def test_unknown_output_of_thin_delta_never_passes_for_holes() -> None:
    output = '<diff left="1" right="1"><same begin="1" length="2"/><same begin="9" length="1"/></diff>'
    assert parse_ranges(output, 100, 250) == [(100, 150)]
    for damaged in ("", output[:-7], output.replace("same", "range", 1)):
        with pytest.raises(StorageError):
            parse_ranges(damaged, 100, 250)
