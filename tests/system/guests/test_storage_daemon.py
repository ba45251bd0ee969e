"""Tests the daemon that serves disk images without a guest."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from child_processes import children_with
from skips import needs_qemu

from kvorum.core.sandbox_launcher import SERVERS, may_confine
from kvorum.storage import Source
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.nbd import NbdClient

SCRIPT = """
import asyncio, os, signal, sys
from pathlib import Path
from kvorum.guests.operations.point_in_time import NbdClient
from kvorum.storage.blocks import storage_daemon
from kvorum.storage import Source

async def main(folder: Path) -> None:
    node = storage_daemon.node(Source(folder / "disk", "qcow2"), read_only=False)
    with storage_daemon.listening(folder / "nbd") as server:
        async with storage_daemon.serving(server, {"disk": node}):
            await asyncio.to_thread(NbdClient, folder / "nbd", "disk")
            os.kill(os.getpid(), signal.SIGKILL)

asyncio.run(main(Path(sys.argv[1])))
"""


@needs_qemu
async def test_a_killed_daemon_leaves_no_image_locked(tmp_path: Path) -> None:
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", tmp_path / "disk", "1M"], check=True)
    ended = await asyncio.create_subprocess_exec(sys.executable, "-c", SCRIPT, str(tmp_path))
    assert await ended.wait() == -9
    async with asyncio.timeout(60):
        while subprocess.run(["qemu-io", "-c", "write 0 1k", tmp_path / "disk"], check=False).returncode:
            await asyncio.sleep(0.02)


@pytest.mark.skipif(not (shutil.which("qemu-storage-daemon") and may_confine()), reason="needs QEMU and root")
async def test_the_daemon_is_unprivileged_and_sees_only_its_disk_and_that_disks_base(tmp_path: Path) -> None:
    base, clone, other = (tmp_path / name for name in ("9/base-9-disk-0.qcow2", "100/a.qcow2", "100/b"))
    for path in (base, other):
        path.parent.mkdir()
        subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", path, "1M"], check=True)
    subprocess.run(["qemu-io", "-c", "write -q -P 7 0 4k", base], check=True)
    backing = ["-b", f"../9/{base.name}", "-F", "qcow2"]
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", *backing, clone], check=True)
    nodes = {"disk": storage_daemon.node(Source(clone, "qcow2"), read_only=False)}

    def use() -> None:
        with NbdClient(tmp_path / "nbd", "disk") as disk:
            disk.write(512, b"new")
            assert bytes(disk.read(511, 5)) == b"\7new\7"

    with storage_daemon.listening(tmp_path / "nbd") as server:
        async with storage_daemon.serving(server, nodes):
            await asyncio.to_thread(use)
            (process,) = children_with(str(clone))
            root = Path(f"/proc/{process.pid}/root")
            assert set(process.uids()) == {SERVERS + process.pid}
            assert not Path(f"{root}{other}").exists() and not (root / "etc/shadow").exists()
            with pytest.raises(OSError, match="Read-only"):
                Path(f"{root}{base}").write_bytes(b"")
