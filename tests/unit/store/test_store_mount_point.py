"""Tests that the folder hidden by the /etc/pve mount is write-protected.

Files written to this folder would never reach the store. Some of the tests need root.
"""

from __future__ import annotations

import ctypes
import errno
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum.store.fuse import mount_point


@pytest.fixture
def mount_dir(tmp_path: Path) -> Iterator[Path]:
    mount_dir = tmp_path / "pve"
    yield mount_dir
    ctypes.CDLL(None).umount2(bytes(mount_dir), 2)
    if mount_dir.exists() and os.geteuid() == 0:
        mount_point._set_immutable(mount_dir, False)


def without_flags(mount_dir: Path, immutable: bool) -> None:
    raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))


def test_a_folder_that_cannot_be_protected_is_named_and_the_store_starts(
    mount_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refused(_: Path) -> None:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(mount_point, "_set_immutable", without_flags)
    monkeypatch.setattr(mount_point, "_mount_empty", refused)
    mount_point.guard(mount_dir, tmp_path)
    assert f"'{mount_dir}' is not protected against writes while the store is not running" in caplog.text
