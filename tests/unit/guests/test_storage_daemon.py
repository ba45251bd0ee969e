"""Tests the daemon that serves disk images without a guest."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = """
import asyncio, os, signal, sys
from pathlib import Path
from kvorum.guests.point_in_time import NbdClient
from kvorum.guests import storage_daemon
from kvorum.storage import Source

async def main(folder: Path) -> None:
    node = storage_daemon.node(Source(folder / "disk", "qcow2"), read_only=False)
    with storage_daemon.listening(folder / "nbd") as server:
        async with storage_daemon.serving(server, {"disk": node}):
            await asyncio.to_thread(NbdClient, folder / "nbd", "disk")
            os.kill(os.getpid(), signal.SIGKILL)

asyncio.run(main(Path(sys.argv[1])))
"""


@pytest.mark.skipif(not shutil.which("qemu-storage-daemon"), reason="no qemu-storage-daemon here")
async def test_a_killed_daemon_leaves_no_image_locked(tmp_path: Path) -> None:
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", tmp_path / "disk", "1M"], check=True)
    ended = await asyncio.create_subprocess_exec(sys.executable, "-c", SCRIPT, str(tmp_path))
    assert await ended.wait() == -9
    async with asyncio.timeout(60):
        while subprocess.run(["qemu-io", "-c", "write 0 1k", tmp_path / "disk"], check=False).returncode:
            await asyncio.sleep(0.02)
