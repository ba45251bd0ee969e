"""Serves an archive's disks over NBD for a live restore, in which the VM runs from the archive.

The functions block.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping
from pathlib import Path

from kvorum.backup.archive.extents import CLUSTER_BYTES
from kvorum.backup.archive.header import Device
from kvorum.backup.archive.windows import WINDOW_BYTES, ArchiveWindows, Range
from kvorum.backup.errors import DamagedArchive
from kvorum.backup.worker import nbd_server
from kvorum.backup.worker.archives import SendReport, named_errors
from kvorum.backup.worker.jobs import Notice, Serve, Serving


class ArchivedDisk(nbd_server.ReadOnlyDisk):
    """A disk in an archive. With ``report``, a damaged part is reported once, and reads as zeros."""

    def __init__(self, archive: ArchiveWindows, device: Device, report: SendReport | None = None) -> None:
        self._archive = archive
        self._name, self._report = device.name, report
        self._damaged = set[int]()
        self._number = device.number
        self.size = device.size_bytes

    def read(self, offset: int, length: int) -> bytes:
        try:
            return self._archive.read(self._number, offset, length)
        except DamagedArchive:
            if self._report is None:
                raise
        # No cluster crosses the border of a window, so the intact windows lose nothing.
        first, end = offset - offset % CLUSTER_BYTES, offset + length
        data = b"".join(self._cluster(start, self._report) for start in range(first, end, CLUSTER_BYTES))
        return data[offset - first : end - first]

    def _cluster(self, start: int, report: SendReport) -> bytes:
        try:
            return self._archive.read(self._number, start, CLUSTER_BYTES)
        except DamagedArchive:
            if (mib := start >> 20) not in self._damaged:
                self._damaged.add(mib)
                report(Notice(text=f"'{self._name}' is damaged within the MiB that begins at {mib} MiB"))
            return bytes(CLUSTER_BYTES)

    def ranges(self, offset: int, length: int) -> Iterator[Range]:
        """Split a range into parts with data and parts of zeros.

        The result covers at most the first ``WINDOW_BYTES`` of the range. NBD allows such a partial answer,
        and the client asks again for the rest.
        """
        length = min(length, WINDOW_BYTES)
        try:
            return iter([*self._archive.ranges(self._number, offset, length)])
        except DamagedArchive:
            if self._report is None:
                raise
            return iter([Range(length, True)])


def serve(job: Serve, path: str, report: SendReport) -> Serving:
    """Serve the archive's disks until the process is ended. Raises ``BackupError``."""
    with named_errors(path):
        archive = ArchiveWindows(Path(path), job.cached_pieces)
    skipped = report if job.skips_damage else None
    disks = {device.name: ArchivedDisk(archive, device, skipped) for device in archive.header.devices}
    return serve_disks(job, disks, report)


def serve_disks(job: Serve, disks: Mapping[str, nbd_server.ReadOnlyDisk], report: SendReport) -> Serving:
    """Serve disks at the job's socket until the process is ended."""
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(job.socket)
        server.listen()
        report(Serving())
        nbd_server.serve(server, disks)
    return Serving()
