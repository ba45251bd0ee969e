"""Runs jobs in a worker process. After each job, the worker and all its child processes are killed."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import AsyncIterator, Awaitable, Callable

import msgspec

from kvorum.backup.errors import BackupError, DamagedSource, NoRandomAccess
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
from kvorum.core import programs
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.programs import PIPE, Process
from kvorum.storage.blocks.nbd import NbdError
from kvorum.storage.kinds.restic.repository import Snapshot

INSPECT_DEADLINE_S = 30.0
UNMOUNT_S = 5.0
_MAX_LINE_BYTES = 64 << 20
"""The size limit for a line from the worker. One line may hold all configuration files of an archive."""
OnReport = Callable[[Progress | Notice], None]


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
async def served(job: Serve) -> AsyncIterator[list[Notice]]:
    """Have a worker export an archive's disks over NBD while the context is open. Raises ``BackupError``.

    Yields a list that gets a notice for each piece that can't be read.
    """
    failures: list[Notice] = []
    async with _worker(job) as process:
        await _send_job(process, job, Serving, lambda progress: None)

        async def collect() -> None:
            async for line in process.stdout:
                if isinstance(report := msgspec.json.decode(line, type=Report), Notice):
                    failures.append(report)

        async with cancelled_on_exit(collecting := asyncio.create_task(collect())):
            try:
                yield failures
            except KvorumError as error:
                # QEMU knows only that a read has failed. The worker has reported the reason before.
                await asyncio.wait({collecting}, timeout=0.1)
                if failures:
                    raise error_of(failures[0]) from error
                raise


def error_of(failure: Notice) -> BackupError:
    """Returns the error for a failed read of a served backup."""
    if failure.damaged is None:
        return BackupError(failure.text)
    return DamagedSource(failure.text, failure.damaged)


async def _run[R: (Content, Extracted, Packed, Serving)](
    job: Job, result_type: type[R], on_report: OnReport
) -> R:
    async with _worker(job) as process:
        return await _send_job(process, job, result_type, on_report)


async def _send_job[R: (Content, Extracted, Packed, Serving)](
    process: Process, job: Job, result_type: type[R], on_report: OnReport
) -> R:
    """Send a job to a worker, and wait for a report of type ``result_type``.

    Raises ``NbdError`` if the worker reports a disk failure, and ``BackupError`` for any other failure.
    """
    process.stdin.write(msgspec.json.encode(job) + b"\n")
    while line := await process.stdout.readline():
        report = msgspec.json.decode(line, type=Report)
        if isinstance(report, Failed):
            if report.disk:
                raise NbdError(report.cause, report.path, report.code)
            if report.lacks_random_access:
                raise NoRandomAccess(report.cause)
            raise (
                DamagedSource(report.cause, report.piece) if report.is_damaged else BackupError(report.cause)
            )
        if isinstance(report, Progress | Notice):
            on_report(report)
        if isinstance(report, result_type):
            return report
    status = await process.wait()
    raise BackupError(f"the process that reads and writes backups ended unexpectedly (status {status})")


@contextlib.asynccontextmanager
async def _worker(job: Job) -> AsyncIterator[Process]:
    """Start a worker. When the context ends, kill the worker and its children."""
    # If the daemon dies while the worker is paused, resume the worker so that it notices and exits.
    command = [
        *_namespace_prefix(job),
        "setpriv",
        "--pdeathsig=CONT",
        *programs.worker("kvorum.backup.worker_main"),
    ]
    environment = programs.in_english(**programs.reusing_memory(32, 128))
    async with Process(command, _MAX_LINE_BYTES, stdin=PIPE, env=environment) as process:
        try:
            yield process
        finally:
            if isinstance(job, Serve) and isinstance(job.archive, Snapshot):
                await _unmount(process)
        process.kill()  # a worker that has ended by itself may have left children


async def _unmount(process: Process) -> None:
    """Let a worker end its restic, which removes its lock. A stale lock keeps space from being freed."""
    process.send_signal(signal.SIGTERM)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(UNMOUNT_S):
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
