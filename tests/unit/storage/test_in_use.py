"""Tests the check for a QEMU that has a disk open, and that a cancelled removal ends before its caller."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from kvorum.storage.errors import StorageError
from kvorum.storage.host.in_use import check_not_in_use
from kvorum.storage.kinds.zfspool import storage as zfspool


def test_a_process_name_that_ends_within_a_character_is_skipped(tmp_path: Path) -> None:
    disk = tmp_path / "disk.raw"
    disk.touch()
    (tmp_path / "1/fd").mkdir(parents=True)
    (tmp_path / "1/fd/3").symlink_to(disk)
    (tmp_path / "1/comm").write_bytes("резервная.sh".encode()[:15])
    check_not_in_use("disk", disk, tmp_path)
    (tmp_path / "1/comm").write_text("qemu-system-x86\n")
    with pytest.raises(StorageError, match="in use by QEMU"):
        check_not_in_use("disk", disk, tmp_path)


async def test_a_cancelled_removal_waits_for_zfs(tmp_path: Path) -> None:
    began, may_end = threading.Event(), threading.Event()
    pool = Mock(clones=AsyncMock(return_value=()), path=lambda volume: tmp_path / "none")
    pool._datasets.destroy = lambda dataset: (began.set(), may_end.wait(60))
    removal = asyncio.create_task(zfspool.ZfsPoolStorage._free(pool, Mock()))
    await asyncio.to_thread(began.wait, 60)
    removal.cancel()
    ended, _ = await asyncio.wait([removal], timeout=0.1)
    may_end.set()
    with pytest.raises(asyncio.CancelledError):
        await removal
    assert not ended
