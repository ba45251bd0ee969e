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
def mount_dir(tmp_path: Path) -> Iterator[Path]:
    mount_dir = tmp_path / "pve"
    yield mount_dir
    ctypes.CDLL(None).umount2(bytes(mount_dir), 2)
    if mount_dir.exists() and os.geteuid() == 0:
        mount_point._set_immutable(mount_dir, False)


def without_flags(mount_dir: Path, immutable: bool) -> None:
    raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))


@needs_root
@pytest.mark.parametrize("flags", [True, False], ids=["immutable", "a file system without flags"])
def test_the_folder_is_unwritable_and_its_old_content_is_kept_and_reported(
    mount_dir: Path,
    tmp_path: Path,
    flags: bool,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    if not flags:
        monkeypatch.setattr(mount_point, "_set_immutable", without_flags)
    (mount_dir / "nodes/n1").mkdir(parents=True)
    (mount_dir / "nodes/n1/100.conf").write_text("memory: 64\n")
    (mount_dir / "test.cfg").write_text("x\n")
    for _ in range(2):  # the second start changes nothing
        mount_point.guard(mount_dir, tmp_path / "aside")
        assert list(mount_dir.iterdir()) == []
        for write in (lambda: (mount_dir / "test.cfg").write_text("x"), (mount_dir / "folder").mkdir):
            with pytest.raises(OSError) as refused:
                write()
            assert refused.value.errno in (errno.EPERM, errno.EROFS)
    mount_point.free(mount_dir)
    (mount_dir / "test.cfg").write_text("the package is removed")
    (moved,) = (tmp_path / "aside").iterdir()
    assert (moved / "test.cfg").read_text() == "x\n"
    assert (moved / "nodes/n1/100.conf").read_text() == "memory: 64\n"
    (warning,) = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
    assert "test.cfg, nodes/n1/100.conf" in warning and str(moved) in warning


@needs_root
def test_files_in_a_folder_that_is_immutable_already_are_kept_too(mount_dir: Path, tmp_path: Path) -> None:
    mount_dir.mkdir()
    (mount_dir / "a").write_text("x")
    mount_point._set_immutable(mount_dir, True)
    mount_point.guard(mount_dir, tmp_path)
    assert list(mount_dir.iterdir()) == [] and len(list(tmp_path.glob("written-without-store-*/a"))) == 1


def test_a_folder_that_cannot_be_protected_is_named_and_the_store_starts(
    mount_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refused(_: Path) -> None:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(mount_point, "_set_immutable", without_flags)
    monkeypatch.setattr(mount_point, "_mount_empty", refused)
    mount_point.guard(mount_dir, tmp_path)
    assert f"'{mount_dir}' is not protected against writes while the store is not running" in caplog.text
