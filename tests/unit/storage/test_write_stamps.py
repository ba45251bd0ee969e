"""Tests how a storage notices that another tool has written to a stopped guest's disk."""

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from kvorum.core.ids import VolumeId
from kvorum.storage.errors import NoVolume
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.registry import entry_of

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
