"""Reads a VMA archive's header (the job ``Inspect``), and restores its disks (the job ``Extract``).

All functions do blocking I/O, and raise ``BackupError`` if they fail.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from kvorum.backup.archive.compression import unpacked
from kvorum.backup.archive.reader import ArchiveReader
from kvorum.backup.archive.windows import has_random_access
from kvorum.backup.errors import BackupError
from kvorum.backup.worker.jobs import Content, Disk, Extract, Extracted, Notice, Progress, RawDisk, Serving
from kvorum.backup.worker.raw_disk import RawWriter
from kvorum.backup.worker.writeback import Writeback
from kvorum.guests.qemu.transport.file import ServedFile
from kvorum.storage.blocks.nbd import NbdClient, NbdError

REPORT_EVERY_S = 1.0
SendReport = Callable[[Progress | Notice | Serving], None]


def inspect_backup(path: str) -> Content:
    """Read an archive's header."""
    with opened(path) as archive:
        header, file_bytes = archive.header, Path(path).stat().st_size
    return Content(
        configs={name: content.decode(errors="replace") for name, content in header.configs.items()},
        devices={device.name: device.size_bytes for device in header.devices},
        created=header.created,
        random_access=has_random_access(Path(path)),
        file_bytes=file_bytes,
    )


def extract(job: Extract, path: str, report: SendReport) -> Extracted:
    """Restore an archive's disks to the target disks in ``job``."""
    with opened(path, job.source) as archive, new_disks(job) as clients:
        devices = archive.header.devices
        targets = {device.number: clients[device.name] for device in devices if device.name in clients}
        pace = Pace(sum(device.size_bytes for device in devices), job.rate_bytes_s, report)
        for extent in archive.extents():
            for run in extent.runs:
                target = targets.get(run.device)
                if target is not None and (data := run.data[: max(0, target.size - run.offset)]):
                    target.write(run.offset, data)
            pace.step(extent.size, extent.size - sum(len(run.data) for run in extent.runs))
        return Extracted(total=pace.total, zero=min(pace.zero, pace.total), missing=archive.missing())


@contextlib.contextmanager
def new_disks(job: Extract) -> Iterator[dict[str, NewDisk]]:
    """Open the job's target disks, and yield them keyed by their device names in the archive.

    The disks are flushed when the context ends without an error.
    """
    with contextlib.ExitStack() as stack:
        disks = {disk.device: stack.enter_context(contextlib.closing(NewDisk(disk))) for disk in job.disks}
        yield disks
        for disk in disks.values():
            disk.flush()


class NewDisk:
    """Writes to the target disk of a restore, directly or over NBD. Its methods raise ``NbdError``."""

    def __init__(self, disk: Disk | RawDisk) -> None:
        self._writer: RawWriter | NbdClient
        if isinstance(disk, RawDisk):
            self._writer, path = RawWriter(disk.path), disk.path
        else:
            self._writer, path = disk.open(), disk.image
        self.size = self._writer.size
        try:
            self._writeback = Writeback(path) if path else None
        except OSError as error:
            self._writer.close()
            raise NbdError(f"the disk '{path}' can't be opened: {error.strerror}", path) from error

    def write(self, offset: int, data: memoryview) -> None:
        """Write data at an offset. If the write fails, the error may surface only in a later ``flush``."""
        self._writer.write_behind(offset, data)
        if self._writeback is not None:
            self._writeback.add(len(data))

    def flush(self) -> None:
        """Make all written data durable."""
        self._writer.flush()

    def close(self) -> None:
        """Close the disk."""
        if self._writeback is not None:
            self._writeback.close()
        self._writer.close()


@contextlib.contextmanager
def opened(path: str, source: ServedFile | None = None) -> Iterator[ArchiveReader]:
    """Open an archive for reading. Error messages from reading it include the archive's path."""
    with (
        named_errors(path),
        source.open() if source else Path(path).open("rb") as file,
        unpacked(file) as stream,
    ):
        yield ArchiveReader(stream)


@contextlib.contextmanager
def named_errors(path: str) -> Iterator[None]:
    """Catch errors about an archive, and raise them again with the archive's path in the message."""
    try:
        yield
    except OSError as error:
        raise BackupError(f"can't read '{path}': {error.strerror}") from None
    except BackupError as error:
        if str(error).startswith(("is ", "has ", "ends ", "can't ")):
            raise type(error)(f"'{path}' {error}") from None
        raise


class Step:
    """Reports a step besides the copying when it begins, and its progress at intervals."""

    def __init__(self, text: str, total: int, report: SendReport) -> None:
        self._text, self._total, self._report = text, total, report
        self._done, self._last_report_at = 0, time.monotonic()
        report(Notice(text=text, fraction=0.0))

    def advance(self, size: int) -> None:
        """Count ``size`` of the ``total`` bytes as done."""
        self._done += size
        if (now := time.monotonic()) - self._last_report_at >= REPORT_EVERY_S:
            self._last_report_at = now
            self._report(Notice(text=self._text, fraction=min(1.0, self._done / (self._total or 1))))


def announce_search(disk: Disk, fraction: float, report: SendReport) -> None:
    """Say that the search for a disk's data begins, if it will take long. ``fraction`` is the progress."""
    if disk.by_blocks:
        text = f"looking for the data on {disk.export}, which is slow with QEMU before version 9"
        report(Notice(text=text, fraction=fraction))


class Pace:
    """Limits the data rate of a backup or restore, and reports its progress at intervals."""

    def __init__(self, total: int, rate_bytes_s: int, report: SendReport) -> None:
        self.total = total
        self.zero = 0
        self._done_bytes = 0
        self._data_bytes = 0
        self._reused = 0
        self._rate = rate_bytes_s
        self._report = report
        self._started_at = self._last_report_at = time.monotonic()

    @property
    def fraction(self) -> float:
        """The progress from 0 to 1."""
        return min(1.0, self._done_bytes / (self.total or 1))

    def skip(self, *, zero: int, reused: int = 0) -> None:
        """Count bytes as done without reading them, because they are zeros or unchanged (``reused``)."""
        self._done_bytes += zero + reused
        self.zero += zero
        self._reused += reused

    def take_back(self, size: int) -> None:
        """Count bytes as not done, because they must be processed again."""
        self._done_bytes -= size

    def step(self, size: int, zero: int) -> None:
        """Count ``size`` processed bytes, and sleep if the rate limit is exceeded.

        ``zero`` says how many of these bytes are zeros. Zeros don't count towards the limit.
        """
        self._done_bytes, self.zero, self._data_bytes = (
            self._done_bytes + size,
            self.zero + zero,
            self._data_bytes + size - zero,
        )
        now = time.monotonic()
        if self._rate and (ahead_s := self._data_bytes / self._rate - (now - self._started_at)) > 0:
            time.sleep(ahead_s)
        if now - self._last_report_at >= REPORT_EVERY_S:
            self._last_report_at = now
            done = min(self._done_bytes, self.total)
            self._report(Progress(done=done, total=self.total, zero=self.zero, reused=self._reused))
