"""Tests the end of the mount from which restic reads a backup."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pyfuse3
import pyfuse3.asyncio
import pytest

from kvorum.backup.errors import BackupError
from kvorum.backup.restic.filesystem import mounted


def has_request() -> bool:
    return any(future.done() for futures in pyfuse3.asyncio._read_futures.values() for future in futures)


async def fail_beside_a_request(folder: Path) -> None:
    with pytest.raises(BackupError, match="the disk is gone"):
        async with mounted(pyfuse3.Operations(), folder):
            while not has_request():  # the kernel sends the first one by itself
                await asyncio.sleep(0)
            raise BackupError("the disk is gone")
    assert f" {folder} " not in Path("/proc/mounts").read_text()


@pytest.mark.skipif(os.geteuid() != 0, reason="the mount needs root")
def test_a_backup_keeps_its_error_if_a_request_arrives_at_the_same_moment(tmp_path: Path) -> None:
    """pyfuse3 has global state, so the mount gets a process of its own, as in a real backup."""
    subprocess.run(["unshare", "--mount", sys.executable, __file__, tmp_path], check=True, timeout=120)


if __name__ == "__main__":
    asyncio.run(fail_beside_a_request(Path(sys.argv[1])))
