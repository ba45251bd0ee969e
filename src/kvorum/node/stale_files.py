"""Removes the logs, caches and temporary files that no feature needs any more, but no users' data."""

from __future__ import annotations

import asyncio
import contextlib
import re
import shutil
import time
from collections.abc import Container, Iterator
from pathlib import Path

from kvorum.core.paths import Paths
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.snapshots import memory_file

INTERVAL_S = 3600.0
GUEST_LOG_S = 86400.0
"""How long a guest's last log stays after the guest has left this node, counted from the log's last line."""
UNUSED_S = 30 * 86400.0
"""How long an unchanged cache or temporary file stays."""
_GUEST_LOG = re.compile(r"(?:qemu-)?([0-9]{1,9})\.log")


def remove(paths: Paths, vmids: Container[int], now: float) -> None:
    """Remove the stale files. ``vmids`` are the guests of this node. This call blocks."""
    for path, max_age_s in _candidates(paths, vmids):
        with contextlib.suppress(OSError):
            if now - path.lstat().st_mtime > max_age_s:
                _delete(path)


def remove_transfers(paths: Paths) -> None:
    """Remove the keys, sockets and VMs' memory of the transfers that have ended with a killed daemon.

    Call this before the first transfer.
    """
    memory = paths.state.glob(f"{memory_file.TEMPORARY_PREFIX}*")
    for path in [*paths.replication_run.glob("*"), *paths.exports_run.glob("*"), *memory]:
        if path != paths.sync_sessions:
            with contextlib.suppress(OSError):
                _delete(path)


def _delete(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink()


def _candidates(paths: Paths, vmids: Container[int]) -> Iterator[tuple[Path, float]]:
    for folder in (paths.guests_run, paths.state / "restic", paths.state / "pbs"):
        for path in folder.glob("*.log"):
            if (match := _GUEST_LOG.fullmatch(path.name)) and int(match[1]) not in vmids:
                yield path, GUEST_LOG_S
    for folder, pattern in (
        # restic touches a repository's cache at each use, and fetches what the cache lacks.
        (paths.state / "restic", "*cache/" + "[0-9a-f]" * 64),
        # Older versions of restic keep the snapshots that another node has removed.
        (paths.state / "restic", "*cache/*/snapshots/*/*"),
        # A killed daemon leaves its temporary files.
        (paths.state / "scratch", "tmp*"),
    ):
        yield from ((path, UNUSED_S) for path in list(folder.glob(pattern)))


async def remove_now(paths: Paths, manager: GuestManager) -> None:
    """Remove the stale files in a thread."""
    vmids = {*manager.registry.vmids(), *(guest.vmid for guest in manager.all_running())}
    await asyncio.to_thread(remove, paths, vmids, time.time())
