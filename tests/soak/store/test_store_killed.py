"""Tests killing the store's daemon while the kernel waits for its answer to a FUSE request.

The waiting requests must fail, and the daemon must be able to start again.
"""

from __future__ import annotations

import contextlib
import ctypes
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import store_face

from kvorum.core.paths import Paths

pytestmark = pytest.mark.skipif(bool(store_face.unavailable()), reason=store_face.unavailable() or "-")

Process = subprocess.Popen[str]
_MNT_FORCE, _MNT_DETACH = 1, 2
_DEADLINE_S = 20.0
_DAEMON = """
import asyncio, functools, pyfuse3, sys
from pathlib import Path
from kvorum.core.paths import Paths
from kvorum.store.daemon import run_store
from kvorum.store.fuse import invalidation
from kvorum.store.fuse.filesystem import Filesystem

async def rename(self, parent, name, *_):
    # The kernel holds the directory until this is answered; the notification waits for the directory.
    self._cache._invalidation.put(functools.partial(pyfuse3.invalidate_entry, parent, b"other"))
    while self._cache._invalidation._started_at is None:
        await asyncio.sleep(0.01)
    await asyncio.sleep(0.2)
    print("held", flush=True)
    await asyncio.get_running_loop().create_future()

Filesystem.rename = rename
invalidation.STALL_SECONDS = float(sys.argv[2])
asyncio.run(run_store(Paths.under(Path(sys.argv[1])), node="n1", fuse=True, corosync=False))
"""
_RENAME = "import os, sys; os.rename(sys.argv[1] + '/one', sys.argv[1] + '/two')"
_READY = "import os, sys, time\nwhile not os.path.ismount(sys.argv[1]): time.sleep(0.05)\n"
_WRITE = "open(sys.argv[1] + '/one', 'w').write('x')\nopen(sys.argv[1] + '/other', 'w').write('x')"


@pytest.fixture
def paths(tmp_path: Path) -> Iterator[Paths]:
    paths = Paths.under(tmp_path)
    yield paths
    while ctypes.CDLL(None).umount2(bytes(paths.etc_pve), _MNT_FORCE | _MNT_DETACH) == 0:
        pass


@contextlib.contextmanager
def deadlocked(tmp_path: Path, paths: Paths, stall_s: float) -> Iterator[tuple[Process, Process]]:
    """Deadlock the store's daemon with a process that calls rename(), and yield both processes."""
    argv = [sys.executable, "-c", _DAEMON, str(tmp_path), str(stall_s)]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as daemon:
        assert daemon.stdout is not None
        prepare = [sys.executable, "-c", _READY + _WRITE, str(paths.etc_pve)]
        subprocess.run(prepare, check=True, timeout=_DEADLINE_S)
        renaming = [sys.executable, "-c", _RENAME, str(paths.etc_pve)]
        with subprocess.Popen(renaming, stderr=subprocess.PIPE, text=True) as renamer:
            try:
                assert daemon.stdout.readline() == "held\n"
                yield daemon, renamer
            finally:  # otherwise the blocked processes would hang forever
                ctypes.CDLL(None).umount2(bytes(paths.etc_pve), _MNT_FORCE)
            assert renamer.stderr is not None
            assert "ConnectionAborted" in renamer.stderr.read()


@pytest.mark.timeout(120)
def test_killing_the_daemon_aborts_the_waiting_requests(paths: Paths, tmp_path: Path) -> None:
    with deadlocked(tmp_path, paths, stall_s=60) as (daemon, renamer):
        daemon.kill()
        assert daemon.wait(_DEADLINE_S) == -signal.SIGKILL
        assert renamer.wait(_DEADLINE_S) == 1
    restart = [sys.executable, "-m", "kvorum.store.daemon", "--root", str(tmp_path), "--node", "n1"]
    with subprocess.Popen(restart) as daemon:
        read_file = [
            sys.executable,
            "-c",
            _READY + "print(open(sys.argv[1] + '/one').read())",
            str(paths.etc_pve),
        ]
        result = subprocess.run(read_file, check=True, timeout=_DEADLINE_S, stdout=subprocess.PIPE, text=True)
        assert result.stdout == "x\n"
        daemon.terminate()
        assert daemon.wait(_DEADLINE_S) == 0


@pytest.mark.timeout(120)
def test_a_daemon_with_a_stalled_invalidation_aborts_its_requests(paths: Paths, tmp_path: Path) -> None:
    with deadlocked(tmp_path, paths, stall_s=0.5) as (daemon, renamer):
        assert renamer.wait(_DEADLINE_S) == 1
        assert daemon.wait(_DEADLINE_S) == -signal.SIGTERM
