"""Limits what Kvorum's commands leave in LVM's archive.

Before a change, LVM copies the group's whole metadata to /etc/lvm/archive, and keeps the copy for 30 days.
Kvorum allows that only where the copy can bring something back (see ``commands.completed``). The copies of
thin snapshots' commands bring nothing back. Copies from other programs' commands are never removed.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import re
import threading
from collections.abc import Callable
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, Source
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.lvm import commands

log = logging.getLogger(__name__)

LIMIT_BYTES = 256 << 20
EVERY_S = 3600.0
_HEAD_BYTES = 4096
_COMMAND = re.compile(r"^description = \"Created \*before\* executing '(.*)", re.MULTILINE)
_SNAPSHOT = re.compile(
    r"lvcreate --snapshot --permission r --name snap_(?:vm|base)-\d+-\S+ \S+'\"$"
    r"|lvremove --force [\w.+-]+/snap_(?:vm|base)-\d+-\S+'\"$"
)
"""Kvorum's commands for a thin snapshot, as the archive may still have them."""


def trimmer(uses_lvm: Callable[[], bool], settings: Source) -> Reconciler:
    """Returns the reconciler that trims the archive once an hour, if a storage is in LVM."""

    async def step() -> None:
        stop = threading.Event()
        try:
            with contextlib.suppress(KvorumError):  # the list of problems shows a storage that can't work
                if uses_lvm() and (count := await asyncio.to_thread(lambda: trim(folder(), stop))):
                    log.info("removed %d old files from LVM's archive", count)
        finally:
            stop.set()

    return Reconciler("LVM's archive", step, on=[settings], every_s=EVERY_S, while_=uses_lvm)


def folder() -> Path:
    """Returns the archive's folder. This call blocks. Raises ``StorageError``."""
    output = commands.run(("lvmconfig", "--typeconfig", "full", "backup/archive_dir"))
    if (match := re.search(r'^archive_dir="(/.*)"$', output, re.MULTILINE)) is None:
        raise StorageError(f"LVM names no folder for its archive: {output[:100]!r}")
    return Path(match[1])


def trim(archive: Path, stop: threading.Event) -> int:
    """Remove the copies for snapshots, and Kvorum's oldest others beyond the limit. Returns their number.

    This call blocks until it is done or ``stop`` is set. The folder may have millions of files.
    """
    count, kept = 0, list[tuple[int, int, Path]]()
    with contextlib.suppress(OSError), os.scandir(archive) as entries:
        for entry in entries:
            if stop.is_set():
                return count
            with contextlib.suppress(OSError):  # LVM has removed it meanwhile
                command = _command_in(file := Path(entry.path)) if entry.name.endswith(".vg") else ""
                if _SNAPSHOT.match(command):
                    file.unlink()
                    count += 1
                elif commands.SIGNATURE in command:
                    kept.append((entry.stat().st_mtime_ns, entry.stat().st_size, file))
    total = 0
    for _, size, file in sorted(kept, reverse=True):
        if (total := total + size) > LIMIT_BYTES:
            with contextlib.suppress(OSError):
                file.unlink()
                count += 1
    return count


def _command_in(file: Path) -> str:
    with file.open("rb") as copy:
        match = _COMMAND.search(copy.read(_HEAD_BYTES).decode(errors="replace"))
    return match[1] if match else ""
