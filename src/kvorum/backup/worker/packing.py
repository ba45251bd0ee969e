"""Writes an archive from disks that are served over NBD, and reads it back to check it.

All functions in this module are blocking.

Until the file is complete, its name ends with ``.part``. Other programs recognize backups by their names, and
would otherwise mistake the partial file for a backup.
"""

from __future__ import annotations

import contextlib
import os
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from kvorum.backup.archive import header
from kvorum.backup.archive.compression import PartWriter, writer_of
from kvorum.backup.archive.extents import CLUSTER_BYTES, ExtentWriter
from kvorum.backup.archive.header import Device, Header
from kvorum.backup.errors import BackupError
from kvorum.backup.worker.archives import Pace, SendReport, Step, announce_search, opened
from kvorum.backup.worker.jobs import Disk, Pack, Packed
from kvorum.backup.worker.priority import yield_to_guests
from kvorum.backup.worker.writeback import Writeback
from kvorum.core import durable
from kvorum.storage.blocks.nbd import NbdClient

_READ_BYTES = 16 * CLUSTER_BYTES


def pack(job: Pack, report: SendReport) -> Packed:
    """Write the archive, and read it back to check it.

    After a failure, this removes the partial file, and raises ``BackupError`` or ``NbdError``.
    """
    yield_to_guests(job.ionice)
    partial, archive = Path(job.unfinished), Path(job.archive)
    try:
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(disk.open()) for disk in job.disks]
            with create_private_file(partial) as file:
                pace = _write(job, clients, file, report)
                check = Step("reading the archive back to check it", pace.total, report)
                file.flush()
                os.fsync(file.fileno())
                # Drop the file from the page cache, so that ``_read_back`` reads it from the disk.
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        _read_back(partial, check)
        size = partial.stat().st_size
        publish(job)
    except OSError as error:
        with contextlib.suppress(OSError):  # it would hide the cause, such as a read-only storage
            partial.unlink()
        raise BackupError(f"can't write '{archive}': {error.strerror}") from None
    except BaseException:
        partial.unlink(missing_ok=True)
        raise
    return Packed(total=pace.total, zero=min(pace.zero, pace.total), file_bytes=size)


def publish(job: Pack) -> None:
    """Write the archive's sidecars, and only then give the archive its name."""
    archive = Path(job.archive)
    try:
        for path, text in job.sidecars.items():
            with Path(path).open("w", encoding="utf-8") as file:
                file.write(text)
                file.flush()
                os.fsync(file.fileno())
        Path(job.unfinished).rename(archive)
    except OSError:
        for path in () if archive.exists() else job.sidecars:
            Path(path).unlink(missing_ok=True)
        raise
    durable.sync_folder(archive.parent)


def _write(job: Pack, clients: list[NbdClient], file: BinaryIO, report: SendReport) -> Pace:
    devices = tuple(
        Device(number, disk.device, client.size)
        for number, (disk, client) in enumerate(zip(job.disks, clients, strict=True), 1)
    )
    configs = {name: text.encode() for name, text in job.configs.items()}
    archive = Header(uuid.uuid4().bytes, int(time.time()), configs, devices)
    pace = Pace(sum(device.size_bytes for device in devices), job.rate_bytes_s, report)
    extents = ExtentWriter(archive.uuid)
    with (
        contextlib.closing(Writeback(job.unfinished)) as writeback,
        writer_of(job.compress, file, job.threads) as writer,
    ):
        parts = _Parts(writer, writeback)
        parts.write(header.render(archive))
        for disk, device, client in zip(job.disks, devices, clients, strict=True):
            announce_search(disk, pace.fraction, report)
            _write_disk(device.number, disk, client, extents, parts, pace)
        if extent := extents.finish():
            parts.write(extent)
    return pace


class _Parts:
    """Writes the header and the extents of an archive, and starts their writeback to disk early."""

    def __init__(self, writer: PartWriter, writeback: Writeback) -> None:
        self._writer = writer
        self._writeback = writeback

    def write(self, part: bytes) -> None:
        self._writer.write(part)
        self._writeback.add(len(part))


def _write_disk(
    number: int, disk: Disk, client: NbdClient, extents: ExtentWriter, parts: PartWriter, pace: Pace
) -> None:
    for index, data in enumerate(_clusters(disk, client)):
        before = extents.zero_bytes
        if extent := extents.add(number, index, data):
            parts.write(extent)
        size = min(CLUSTER_BYTES, client.size - index * CLUSTER_BYTES)
        pace.step(size, min(size, extents.zero_bytes - before))


def _clusters(disk: Disk, client: NbdClient) -> Iterator[bytes | None]:
    """Yield a disk's data in order, in clusters of ``CLUSTER_BYTES``. An empty cluster yields ``None``.

    During a backup, QEMU copies a block to a scratch file before the guest overwrites the block. To avoid
    needless copies, this function tells QEMU as early as possible which ranges the backup no longer needs
    (``NbdClient.forget``).
    """
    offset = 0
    for start, end in _parts_with_data(disk, client):
        yield from (None for _ in range(offset, start, CLUSTER_BYTES))
        for offset in range(start, end, _READ_BYTES):
            data = client.read(offset, min(_READ_BYTES, end - offset))
            client.forget(offset, len(data))
            yield from (data[part : part + CLUSTER_BYTES] for part in range(0, len(data), CLUSTER_BYTES))
        offset = end
    yield from (None for _ in range(offset, client.size, CLUSTER_BYTES))


def _parts_with_data(disk: Disk, client: NbdClient) -> list[tuple[int, int]]:
    """Returns the ranges of a disk that contain data, as (start, end) offsets.

    Each range is rounded outwards to multiples of ``CLUSTER_BYTES``. This function also tells QEMU that the
    backup does not need the rest of the disk (``NbdClient.forget``).
    """
    parts: list[tuple[int, int]] = []
    for extent in disk.data(client):
        start = extent.offset // CLUSTER_BYTES * CLUSTER_BYTES
        end = min(-(-(extent.offset + extent.length) // CLUSTER_BYTES) * CLUSTER_BYTES, client.size)
        if parts and start <= parts[-1][1]:
            parts[-1] = parts[-1][0], end
        else:
            parts.append((start, end))
    offset = 0
    for start, end in (*parts, (client.size, client.size)):
        client.forget(offset, start - offset)
        offset = end
    return parts


def _read_back(path: Path, step: Step) -> None:
    """Read the new archive to its end, and check that no disk data is missing."""
    with opened(str(path)) as archive:
        for extent in archive.extents():
            step.advance(extent.size)
        if missing := archive.missing():
            raise BackupError(f"'{path}' was written, but data of {', '.join(missing)} is missing")


def create_private_file(path: Path) -> BinaryIO:
    """Open a new file that only root can read, because a backup contains the guest's secrets."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600), "wb")
