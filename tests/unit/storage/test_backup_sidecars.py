"""Tests that the small files beside a backup outlast a power cut and a full disk."""

import errno
import os
from pathlib import Path

import pytest

from kvorum.core.ids import VolumeId
from kvorum.storage import StorageError
from kvorum.storage.images import disk_files
from kvorum.storage.kinds.directory import attributes
from kvorum.storage.model import Verification

VOLUME = VolumeId("local", "backup/vzdump-qemu-100-2026_03_01-21_00_00.vma")
FAILED = Verification(state="failed", time=1, text="")
WRITES = {
    "pin": lambda path: attributes.write(path, VOLUME, None, True),
    "notes": lambda path: attributes.write(path, VOLUME, "new", None),
    "test": lambda path: attributes.write_verification(
        path, VOLUME, Verification(state="ok", time=2, text="")
    ),
}


@pytest.fixture
def backup(tmp_path):
    (path := tmp_path / Path(VOLUME.name).name).write_text("data")
    attributes.write(path, VOLUME, "old", None)
    attributes.write_verification(path, VOLUME, FAILED)
    return path


def read(path):
    return attributes.read(path, "backup", path.stat())


def failing(code):
    def fail(*_):
        raise OSError(code, os.strerror(code))

    return fail


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_change_is_on_the_disk_when_it_is_confirmed(backup, monkeypatch, write):
    synced = []
    monkeypatch.setattr(os, "fsync", lambda file: synced.append(os.fstat(file).st_ino))
    write(backup)
    assert len(synced) == 2 and synced[1] == backup.parent.stat().st_ino


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_change_that_does_not_fit_leaves_the_old_value(backup, monkeypatch, write):
    before = read(backup)
    monkeypatch.setattr(os, "fsync", failing(errno.ENOSPC))
    with pytest.raises(StorageError, match="No space"):
        write(backup)
    assert read(backup) == before


def test_a_backup_that_cannot_be_removed_keeps_its_failed_test(backup, monkeypatch):
    with monkeypatch.context() as patch, pytest.raises(OSError):
        patch.setattr(disk_files, "remove", failing(errno.EIO))
        attributes.remove_backup(backup, VOLUME)
    assert read(backup)["verification"] == FAILED
    assert attributes.remove_backup(backup, VOLUME) and not list(backup.parent.iterdir())
