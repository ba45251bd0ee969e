"""Tests the files and folders that remain if the daemon is killed while it removes a disk."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.core import durable
from kvorum.storage.images import disk_files


class Killed(BaseException):
    """The daemon is killed."""


@pytest.fixture
def killed_at_a_sync(monkeypatch: pytest.MonkeyPatch) -> None:
    def sync_folder(folder: Path) -> None:
        raise Killed

    monkeypatch.setattr(durable, "sync_folder", sync_folder)


@pytest.mark.usefixtures("killed_at_a_sync")
def test_an_interrupted_removal_leaves_no_empty_folder(tmp_path: Path) -> None:
    """A disk's empty folder must be removed before the sync.

    The sync takes milliseconds, and the daemon may be killed during it.
    """
    disk = tmp_path / "images" / "100" / "vm-100-disk-0.raw"
    disk.parent.mkdir(parents=True)
    disk.touch()
    with pytest.raises(Killed):
        disk_files.remove(disk, True)
    assert not disk.parent.exists()


def test_a_removal_keeps_a_folder_that_is_not_empty(tmp_path: Path) -> None:
    disk, other = (tmp_path / "100" / f"vm-100-disk-{number}.raw" for number in (0, 1))
    disk.parent.mkdir()
    disk.touch()
    other.touch()
    assert disk_files.remove(disk, True) and other.exists()
    assert not disk_files.remove(disk, True), "it is gone"
    assert disk_files.remove(other, True) and not other.parent.exists()
    assert not disk_files.remove(other, True), "the folder is gone too"


def test_a_rename_into_a_new_folder_survives_a_power_cut(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new = (tmp_path / str(vmid) / f"vm-{vmid}-disk-0.raw" for vmid in (100, 101))
    old.parent.mkdir()
    old.touch()
    old.with_name("other").touch()
    synced: list[Path] = []
    monkeypatch.setattr(durable, "sync_folder", synced.append)
    disk_files.rename(old, new)
    assert synced[:2] == [new.parent, tmp_path], "the new name must be on the disk before the old one is gone"
