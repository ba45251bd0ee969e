"""Provides a file system on a disk with a fixed speed, for machines whose own disk is too unsteady.

The disk is a file in memory behind QEMU's throttle filter. Reads and writes share the same limits, as on a
real disk. Needs root, a loop device and nbdfuse. nbdfuse is used because QEMU 7.2's own FUSE export corrupts
data behind the throttle filter.
"""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

LIMITS = {"iops-total": 400, "bps-total": 150 << 20}
"""About the speed of a hard disk with a write cache."""
START_S = 30.0


@contextmanager
def mounted(size_bytes: int) -> Iterator[Path]:
    """Mounts a new slow disk with ext4 during the block, and yields the mount point."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        data, socket, disk, top = (folder / name for name in ("data", "socket", "disk", "top"))
        for file in (data, disk):
            file.touch()
        top.mkdir()
        os.truncate(data, size_bytes)
        _run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", data)
        server = stack.enter_context(
            _started(folder / "server", "qemu-storage-daemon", *_export(data, socket))
        )
        stack.callback(server.terminate)
        stack.enter_context(_started(folder / "client", "nbdfuse", disk, f"nbd+unix:///disk?socket={socket}"))
        stack.callback(_run, "umount", "--lazy", disk)
        device = _run("losetup", "--find", "--show", "--direct-io=on", disk)
        stack.callback(_run, "losetup", "--detach", device)
        _run("mount", device, top)
        stack.callback(_run, "umount", top)
        yield top


def _export(data: Path, socket: Path) -> list[str]:
    """Returns the arguments that make qemu-storage-daemon serve ``data`` at ``socket``, within ``LIMITS``."""
    file = {"driver": "file", "filename": str(data)}
    options = {
        "--object": {"qom-type": "throttle-group", "id": "limits", "limits": LIMITS},
        "--blockdev": {"driver": "throttle", "node-name": "disk", "throttle-group": "limits", "file": file},
        "--nbd-server": {"addr": {"type": "unix", "path": str(socket)}},
        "--export": {"type": "nbd", "id": "disk", "node-name": "disk", "writable": True},
    }
    return [word for name, value in options.items() for word in (name, json.dumps(value))]


def _started(pid_file: Path, program: str, *words: str | Path) -> subprocess.Popen[bytes]:
    """Starts a program and waits for its pid file, which the program writes when it is ready."""
    process = subprocess.Popen([program, "--pidfile", pid_file, *words])
    end = time.monotonic() + START_S
    while not pid_file.exists():
        if process.poll() is not None or time.monotonic() > end:
            process.kill()
            raise SystemExit(f"{program} did not start")
        time.sleep(0.05)
    return process


def _run(*words: str | Path) -> str:
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
