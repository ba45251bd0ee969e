"""Runs jobs in a worker process. After each job, the worker and all its child processes are killed."""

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
    Packed,
    Progress,
    Report,
    Save,
    Send,
    Serve,
    Serving,
    Writing,
)
from kvorum.blocks.nbd import NbdError
from kvorum.core.errors import KvorumError
from kvorum.storage.kinds.restic.repository import Snapshot

INSPECT_DEADLINE_S = 30.0
EXIT_TIMEOUT_S = 5.0
_ENVIRONMENT = {
    "LC_ALL": "C",
    # Make glibc keep freed memory, and reuse it for the next extent of an archive. By default, glibc returns
    # the memory to the kernel, which must then zero new pages for every extent. See mallopt(3).
    "MALLOC_MMAP_THRESHOLD_": str(32 << 20),
    "MALLOC_TRIM_THRESHOLD_": str(128 << 20),
}
_MAX_LINE_BYTES = 64 << 20
"""The size limit for a line from the worker. One line may hold all configuration files of an archive."""
OnReport = Callable[[Progress | Notice], None]
R = TypeVar("R", Content, Extracted, Packed, Serving)


async def inspect_backup(archive: Archive, *, measures: bool = False) -> Content:
    """Read a backup's configuration files and disk sizes. Raises ``BackupError``, also on a timeout."""
    try:
        async with asyncio.timeout(INSPECT_DEADLINE_S):
            return await _run(Inspect(archive=archive, measures=measures), Content, lambda progress: None)
    except TimeoutError:
        raise BackupError(
            f"can't read '{archive}' within {INSPECT_DEADLINE_S:g} s; check whether its storage answers"
        ) from None


async def extract(job: Extract, on_report: OnReport) -> Extracted:
    """Have a worker restore an archive's disks to the target disks in ``job``. Raises ``BackupError``."""
    return await _run(job, Extracted, on_report)


async def pack(job: Writing, on_report: OnReport, on_start: Callable[[int], Awaitable[None]]) -> Packed:
    """Have a worker write a backup to its target.

    ``on_start`` is called with the worker's pid before the worker gets its job. Raises ``NbdError`` if a disk
    can't be read, and ``BackupError`` for other failures.
    """
    async with _worker(job) as process:
        await on_start(process.pid)
        return await _send_job(process, job, Packed, on_report)


@contextlib.asynccontextmanager
async def served(job: Serve) -> AsyncIterator[None]:
    """Have a worker export an archive's disks over NBD while the context is open. Raises ``BackupError``."""
    async with _worker(job) as process:
        await _send_job(process, job, Serving, lambda progress: None)
        assert process.stdout is not None
        failed_read = asyncio.create_task(process.stdout.readline())
        try:
            yield
        except KvorumError as error:
            # QEMU knows only that a read has failed. The worker has reported the reason before.
            await asyncio.wait({failed_read}, timeout=0.1)
            line = failed_read.result() if failed_read.done() else b""
            if line and isinstance(report := msgspec.json.decode(line, type=Report), Notice):
                raise BackupError(report.text) from error
            raise
        finally:
            failed_read.cancel()


async def _run(job: Job, result_type: type[R], on_report: OnReport) -> R:
    async with _worker(job) as process:
        return await _send_job(process, job, result_type, on_report)


async def _send_job(
    process: asyncio.subprocess.Process, job: Job, result_type: type[R], on_report: OnReport
) -> R:
    """Send a job to a worker, and wait for a report of type ``result_type``.

    Raises ``NbdError`` if the worker reports a disk failure, and ``BackupError`` for any other failure.
    """
    assert process.stdin is not None and process.stdout is not None
    process.stdin.write(msgspec.json.encode(job) + b"\n")
    while line := await process.stdout.readline():
        report = cast(Report, msgspec.json.decode(line, type=Report))
        if isinstance(report, Failed):
            raise (
                NbdError(report.cause, report.path, report.code) if report.disk else BackupError(report.cause)
            )
        if isinstance(report, Progress | Notice):
            on_report(report)
        if isinstance(report, result_type):
            return report
    status = await process.wait()
    raise BackupError(f"the process that reads and writes backups ended unexpectedly (status {status})")


@contextlib.asynccontextmanager
async def _worker(job: Job) -> AsyncIterator[asyncio.subprocess.Process]:
    """Start a worker. When the context ends, kill the worker and its children."""
    process = await asyncio.create_subprocess_exec(
        *_namespace_prefix(job),
        # If the daemon dies while the worker is paused, resume the worker so that it notices and exits.
        *("setpriv", "--pdeathsig=CONT"),
        sys.executable,
        "-m",
        "kvorum.backup.worker",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        start_new_session=True,
        limit=_MAX_LINE_BYTES,
        env={**os.environ, **_ENVIRONMENT},
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        with contextlib.suppress(TimeoutError):
            # Limit the wait: a process that hangs on a storage can't exit until the storage answers again.
            async with asyncio.timeout(EXIT_TIMEOUT_S):
                await process.wait()


def _namespace_prefix(job: Job) -> tuple[str, ...]:
    """Returns the command prefix that gives a worker its own mount namespace.

    Only jobs that use restic need a namespace, so the prefix is empty for other jobs. A restic job mounts the
    guest's data, and the namespace hides that mount from other processes. The mount also vanishes when the
    worker ends, even after a crash.
    """
    if not isinstance(job, Save) and (isinstance(job, Send) or not isinstance(job.archive, Snapshot)):
        return ()
    return ("unshare", "--mount", "--propagation=slave", *(("--map-root-user",) if os.geteuid() else ()))
