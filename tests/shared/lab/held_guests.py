"""Runs the real pvedaemon, but can pause it at each write and each command of a guest operation.

``held.hold_daemons`` installs this script in a lab node as the daemon's entry point. The daemon logs each
pause point that it reaches in /run/walk/passed. The entries are numbered, because a point may occur more than
once. After an uninterrupted run, this file lists all points at which the operation can be interrupted.
"""

from __future__ import annotations

import inspect
import runpy
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parent))  # Python runs in isolated mode (-I)

from held_daemon import CONTROL_DIR, reach

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.clone import clone, running
from kvorum.guests.operations.disk_move import mirror, move
from kvorum.guests.operations.snapshots import memory
from kvorum.guests.operations.snapshots.disks import Disks
from kvorum.guests.operations.vm.hibernate import hibernation
from kvorum.guests.operations.volumes.unfinished import Unfinished, VolumeOperation
from kvorum.guests.qemu import mirror_jobs
from kvorum.storage.images import disk_files, operations
from kvorum.store import Delete, Rename, Write
from kvorum.store.ipc.client import StoreClient

PATCHED: Sequence[tuple[Any, str, str]] = (
    (VolumeOperation, "write", "the note is written"),
    (Unfinished, "_clean_up", "what is noted is settled"),
    (operations, "create", "an image is made"),
    (operations, "overlay", "an image is made on a base"),
    (operations, "make_snapshot", "an image keeps a snapshot"),
    (operations, "apply_snapshot", "an image goes back"),
    (operations, "delete_snapshot", "an image loses a snapshot"),
    (disk_files, "rename", "an image is renamed"),
    (disk_files, "remove", "an image is removed"),
    (clone, "convert", "a disk is copied"),
    (move, "convert", "a disk is copied"),
    (move, "make_durable", "the copy is on disk"),
    (operations, "make_durable", "the new volume is on disk"),
    (hibernation, "start_incoming_qemu", "QEMU waits for the memory"),
    (running, "mirror_disks", "the copies are in step"),
    (running, "finish_disks", "the copies are of one instant"),
    (mirror_jobs, "until_in_sync", "the mirror has read all"),
    (mirror, "mirror_until_synced", "the mirror is in step"),
    (mirror, "complete", "the guest goes over"),
    (memory.MemorySaver, "save_until_paused", "the memory is saved and the guest stands still"),
    (memory.MemorySaver, "finish", "the last of the memory is saved"),
    (memory, "load", "the memory is loaded"),
    (Disks, "take", "the disks keep it"),
    (GuestManager, "end", "QEMU ends"),
)


def log_and_reach(point: str) -> None:
    """Logs the point, and pauses if the test chose it."""
    if not CONTROL_DIR.is_dir():
        return
    with (CONTROL_DIR / "passed").open("a+") as file:
        file.seek(0)
        count = sum(line.rpartition(" #")[0] == point for line in file.read().splitlines())
        numbered = f"{point} #{count + 1}"
        file.write(f"{numbered}\n")
    reach(numbered)


def add_pause_points(owner: Any, name: str, event: str) -> None:
    """Patch a function so that the daemon can pause before and after it runs."""
    original: Callable[..., Any] = getattr(owner, name)

    def sync_wrapper(*arguments: Any, **options: Any) -> Any:
        log_and_reach(f"before {event}")
        result = original(*arguments, **options)
        log_and_reach(f"after {event}")
        return result

    async def async_wrapper(*arguments: Any, **options: Any) -> Any:
        log_and_reach(f"before {event}")
        if name == "convert":
            options["progress"] = _pause_midway(options["progress"])
        result = await original(*arguments, **options)
        log_and_reach(f"after {event}")
        return result

    setattr(owner, name, async_wrapper if inspect.iscoroutinefunction(original) else sync_wrapper)


def _pause_midway(on_progress: Callable[[float], None]) -> Callable[[float], None]:
    """Wrap a progress callback so that the daemon can pause in the middle of a disk copy."""
    seen: list[float] = []

    def progress(fraction: float) -> None:
        if 0.1 < fraction < 1 and not seen:
            seen.append(fraction)
            log_and_reach("before a disk is copied whole")
        on_progress(fraction)

    return progress


_transact = StoreClient.transact


async def transact(self: StoreClient, operations: Any, *args: Any, **kwargs: Any) -> int:
    """Call ``StoreClient.transact``, with pause points around a write to a guest's configuration."""
    paths = {operation.path for operation in operations if isinstance(operation, Write | Delete)}
    paths |= {operation.source for operation in operations if isinstance(operation, Rename)}
    if not any("/qemu-server/" in path for path in paths):
        return await _transact(self, operations, *args, **kwargs)
    log_and_reach("before the configuration is written")
    result = await _transact(self, operations, *args, **kwargs)
    log_and_reach("after the configuration is written")
    return result


if __name__ == "__main__":
    StoreClient.transact = transact  # type: ignore[method-assign]
    for owner, name, words in PATCHED:
        add_pause_points(owner, name, words)
    runpy.run_module("kvorum.server.pvedaemon", run_name="__main__", alter_sys=True)
