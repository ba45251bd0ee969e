"""Starts the processes that copy a disk from an ESXi host: a ``worker``, and the target's NBD server."""

from __future__ import annotations

import asyncio
import contextlib
import os
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec

from kvorum.core import programs
from kvorum.core.guest_errors import GuestError
from kvorum.core.programs import PIPE, Process
from kvorum.guests.vm.vmware.worker import EXPORT, Job, Report
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.errors import NoSpace, StorageError
from kvorum.storage.images.direct_io import supports_direct_io
from kvorum.storage.images.protocol import has_file
from kvorum.storage.imports.vmware import vmdk
from kvorum.storage.imports.vmware.sources import HostSource
from kvorum.storage.kinds.esxi.https import HostAway
from kvorum.storage.opened import OpenVolume

CopyPart = Callable[[range, Callable[[int], None]], Awaitable[None]]
"""Copies a part of the work, and reports the positions that it reaches. Raises ``StorageError``."""


@contextlib.asynccontextmanager
async def copying(
    source: HostSource, disk: vmdk.Disk, target: OpenVolume, rate_bytes_s: int
) -> AsyncIterator[CopyPart]:
    """Yields a function that copies parts of ``worker.steps``, in order. Raises ``StorageError``."""
    node = storage_daemon.node(target.source, read_only=False)
    if has_file(target.path) and await asyncio.to_thread(supports_direct_io, target.path, target.format):
        node["cache"] = {"direct": True}
    try:
        with (
            tempfile.TemporaryDirectory(prefix="kvorum-import-") as folder,
            storage_daemon.listening(address := Path(folder, "target")) as server,
        ):
            job = Job(source.host.address, source.host.cookie, disk, str(address), rate_bytes_s)
            async with storage_daemon.serving(server, {EXPORT: node}), _worker(job, target) as copy:
                yield copy
    except GuestError as error:
        raise StorageError(f"could not copy '{source.name_of(disk)}': {error}") from None


@contextlib.asynccontextmanager
async def _worker(job: Job, target: OpenVolume) -> AsyncIterator[CopyPart]:
    async def copy(part: range, progress: Callable[[int], None]) -> None:
        process.stdin.write(msgspec.json.encode((part.start, part.stop)) + b"\n")
        reached = part.start
        while line := await process.stdout.readline():
            report = msgspec.json.decode(line, type=Report)
            if report.state == "done":
                return
            if report.state == "full":
                raise NoSpace(f"the storage of '{target.path}' is full; make room, or choose another one")
            if report.state != "running":
                raise (HostAway if report.state == "away" else GuestError)(report.error)
            if reached < report.position < part.stop:  # grain tables lie anywhere in their file
                progress(reached := report.position)
        raise GuestError(f"the process that reads from {job.address} has ended; import the VM again")

    command = ["setpriv", "--pdeathsig", "KILL", *programs.worker("kvorum.guests.vm.vmware.worker")]
    async with Process(command, stdin=PIPE, env=os.environ | programs.reusing_memory(8, 32)) as process:
        process.stdin.write(msgspec.json.encode(job) + b"\n")
        yield copy
