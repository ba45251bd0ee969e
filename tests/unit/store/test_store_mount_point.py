"""Tests that the folder hidden by the /etc/pve mount is write-protected.

Files written to this folder would never reach the store. Some of the tests need root.
"""

from __future__ import annotations

import ctypes
import errno
import logging
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum.store.fuse import mount_point

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root protects a folder")


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Path]:
    place = tmp_path / "pve"
    yield place
    ctypes.CDLL(None).umount2(bytes(place), 2)
    if place.exists() and os.geteuid() == 0:
        mount_point._set_immutable(place, False)


def without_flags(place: Path, immutable: bool) -> None:
    raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))


@needs_root
@pytest.mark.parametrize("flags", [True, False], ids=["immutable", "a file system without flags"])
def test_the_folder_is_unwritable_and_its_old_content_is_kept_and_reported(
    place: Path,
    tmp_path: Path,
    flags: bool,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    if not flags:
        monkeypatch.setattr(mount_point, "_set_immutable", without_flags)
    (place / "nodes/n1").mkdir(parents=True)
    (place / "nodes/n1/100.conf").write_text("memory: 64\n")
    (place / "test.cfg").write_text("x\n")
    for _ in range(2):  # the second start changes nothing
        mount_point.guard(place, tmp_path / "aside")
        assert list(place.iterdir()) == []
        for write in (lambda: (place / "test.cfg").write_text("x"), (place / "folder").mkdir):
            with pytest.raises(OSError) as refused:
                write()
            assert refused.value.errno in (errno.EPERM, errno.EROFS)
    mount_point.free(place)
    (place / "test.cfg").write_text("the package is removed")
    (kept,) = (tmp_path / "aside").iterdir()
    assert (kept / "test.cfg").read_text() == "x\n"
    assert (kept / "nodes/n1/100.conf").read_text() == "memory: 64\n"
    (told,) = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
    assert "test.cfg, nodes/n1/100.conf" in told and str(kept) in told


@needs_root
def test_files_in_a_folder_that_is_immutable_already_are_kept_too(place: Path, tmp_path: Path) -> None:
    place.mkdir()
    (place / "a").write_text("x")
    mount_point._set_immutable(place, True)
    mount_point.guard(place, tmp_path)
    assert list(place.iterdir()) == [] and len(list(tmp_path.glob("written-without-store-*/a"))) == 1


def test_a_folder_that_cannot_be_protected_is_named_and_the_store_starts(
    place: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refused(_: Path) -> None:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(mount_point, "_set_immutable", without_flags)
    monkeypatch.setattr(mount_point, "_mount_empty", refused)
    mount_point.guard(place, tmp_path)
    assert f"'{place}' is not protected against writes while the store is not running" in caplog.text
