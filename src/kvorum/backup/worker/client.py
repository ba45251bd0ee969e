"""Starts the worker, and ends it together with all processes that it has started."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TypeVar, cast

import msgspec

from kvorum.backup.errors import BackupError
from kvorum.backup.worker.jobs import (
    Archive,
    Content,
    Extract,
    Extracted,
    Failed,
    Inspect,
    Job,
    Notice,
    Pack,
    Packed,
    Progress,
    Report,
    Save,
    Serve,
    Serving,
)
from kvorum.guests.nbd import NbdError

LOOK_DEADLINE_S = 30.0
END_S = 5.0
_ENVIRONMENT = {
    "LC_ALL": "C",
    # glibc keeps freed memory for the next part of an archive. Otherwise it returns each part to the kernel,
    # which must fill new memory with zeros. mallopt(3) explains these variables.
    "MALLOC_MMAP_THRESHOLD_": str(32 << 20),
    "MALLOC_TRIM_THRESHOLD_": str(128 << 20),
}
_MOST_LINE_BYTES = 64 << 20
"""The limit for a line from the worker. One line may contain all configurations of an archive."""
OnReport = Callable[[Progress | Notice], None]
R = TypeVar("R", Content, Extracted, Packed, Serving)


async def look(archive: Archive) -> Content:
    """Read a backup's configuration files and disk sizes. Raises ``BackupError``, also on a timeout."""
    try:
        async with asyncio.timeout(LOOK_DEADLINE_S):
            return await _run(Inspect(archive=archive), Content, lambda progress: None)
    except TimeoutError:
        raise BackupError(
            f"can't read '{archive}' within {LOOK_DEADLINE_S:g} s; check whether its storage answers"
        ) from None


async def extract(job: Extract, said: OnReport) -> Extracted:
    """Have a worker restore an archive's disks to the job's new disks. Raises ``BackupError``."""
    return await _run(job, Extracted, said)


async def pack(job: Pack | Save, said: OnReport, started: Callable[[int], Awaitable[None]]) -> Packed:
    """Write an archive. Raises ``BackupError``, and ``NbdError`` if a disk can't be read.

    ``started`` is called with the worker's pid before the worker gets its job.
    """
    async with _worker(job) as process:
        await started(process.pid)
        return await _ask(process, job, Packed, said)


@contextlib.asynccontextmanager
async def served(job: Serve) -> AsyncIterator[None]:
    """Serve an archive's disks while the context is open. Raises ``BackupError``."""
    async with _worker(job) as process:
        await _ask(process, job, Serving, lambda progress: None)
        yield


async def _run(job: Job, wanted: type[R], said: OnReport) -> R:
    async with _worker(job) as process:
        return await _ask(process, job, wanted, said)


async def _ask(process: asyncio.subprocess.Process, job: Job, wanted: type[R], said: OnReport) -> R:
    """Send a job to a worker, and return its first report of type ``wanted``. Raises ``BackupError``."""
    assert process.stdin is not None and process.stdout is not None
    process.stdin.write(msgspec.json.encode(job) + b"\n")
    while line := await process.stdout.readline():
        report = cast(Report, msgspec.json.decode(line, type=Report))
        if isinstance(report, Failed):
            raise NbdError(report.cause) if report.disk else BackupError(report.cause)
        if isinstance(report, Progress | Notice):
            said(report)
        if isinstance(report, wanted):
            return report
    status = await process.wait()
    raise BackupError(f"the process that reads and writes backups ended unexpectedly (status {status})")


@contextlib.asynccontextmanager
async def _worker(job: Job) -> AsyncIterator[asyncio.subprocess.Process]:
    """Start a worker, and kill it with its children at the end of the context."""
    process = await asyncio.create_subprocess_exec(
        *_isolation(job),
        *("setpriv", "--pdeathsig=CONT"),  # a paused worker could not notice the end of the daemon
        sys.executable,
        "-m",
        "kvorum.backup.worker",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        start_new_session=True,
        limit=_MOST_LINE_BYTES,
        env={**os.environ, **_ENVIRONMENT},
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        with contextlib.suppress(TimeoutError):
            # A process that is blocked by a dead storage can't end before the storage returns.
            async with asyncio.timeout(END_S):
                await process.wait()


def _isolation(job: Job) -> tuple[str, ...]:
    """Returns the command prefix that runs a restic job in its own mount namespace; empty for other jobs.

    No process outside the namespace sees the mounted guest data, and the mounts vanish however the worker
    ends.
    """
    if not isinstance(job, Save) and isinstance(job.archive, str):
        return ()
    return ("unshare", "--mount", "--propagation=slave", *(("--map-root-user",) if os.geteuid() else ()))
