"""Tests the removal of a disk's file and folder: when it is interrupted, and beside other work."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from kvorum.core import durable
from kvorum.storage.config import entry_of
from kvorum.storage.images import disk_files
from kvorum.storage.kinds.directory.disk_names import DiskName
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.own_mounts import OwnMounts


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


@pytest.mark.parametrize("look", ["list", "owners", "clones", "mount"])
def test_a_guests_folder_may_vanish_during_a_look_at_all_of_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, look: str
) -> None:
    entry = entry_of("dir", "local", {"path": str(tmp_path), "content": "images"})
    storage, scandir = DirectoryStorage(entry), os.scandir
    (vanishing := tmp_path / "images/100").mkdir(parents=True)
    if look != "mount":  # that look ends at the first file
        (tmp_path / "images/101").mkdir()
        (tmp_path / "images/101/vm-101-disk-0.raw").touch()

    def removing(path: Path) -> object:
        if Path(path) == vanishing:
            vanishing.rmdir()
        return scandir(path)

    monkeypatch.setattr(os, "scandir", removing)
    if sys.version_info < (3, 14):  # its glob has bound the function at its import
        monkeypatch.setattr("glob._StringGlobber.scandir", staticmethod(removing))
    if look == "list":
        assert [each.vmid for each in storage.list_blocking()] == [101]
    elif look == "owners":
        assert storage.owners_blocking() == {101}
    elif look == "clones":
        assert storage._find_linked_clones(DiskName.parse("102/base-102-disk-0.qcow2")) == []
    else:
        OwnMounts(tmp_path / "state").check(entry, tmp_path)
    assert not vanishing.exists()
