"""Tests how root protects the folder below /etc/pve."""

from __future__ import annotations

import errno
import logging
import os
from pathlib import Path

import pytest
from unit.store.test_store_mount_point import (
    mount_dir,  # noqa: F401
    without_flags,
)

from kvorum.store.fuse import mount_point

# ruff: noqa: F811

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root protects a folder")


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
