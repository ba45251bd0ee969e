"""Tests the end of the mount from which restic reads a backup."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from pathlib import Path

import pyfuse3
import pyfuse3.asyncio
import pytest

from kvorum.backup.errors import BackupError
from kvorum.backup.restic.filesystem import mounted


def has_request() -> bool:
    return any(future.done() for futures in pyfuse3.asyncio._read_futures.values() for future in futures)


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    yield tmp_path
    if f" {tmp_path} " in Path("/proc/mounts").read_text():
        pyfuse3.close(unmount=True)  # any access to a mount without its server would hang
        pytest.fail("the mount remains")


@pytest.mark.skipif(os.geteuid() != 0, reason="the mount needs root")
async def test_a_backup_keeps_its_error_if_a_request_arrives_at_the_same_moment(folder: Path) -> None:
    with pytest.raises(BackupError, match="the disk is gone"):
        async with mounted(pyfuse3.Operations(), folder):
            while not has_request():  # the kernel sends the first one by itself
                await asyncio.sleep(0)
            raise BackupError("the disk is gone")
