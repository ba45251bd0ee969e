"""Serves an archive's disks over NBD for a live restore, in which the VM runs from the archive.

The functions block.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping
from pathlib import Path

from kvorum.backup.archive.header import Device
from kvorum.backup.archive.windows import WINDOW_BYTES, ArchiveWindows, Range
from kvorum.backup.worker import nbd_server
from kvorum.backup.worker.archives import SendReport, named_errors
from kvorum.backup.worker.jobs import Serve, Serving


class ArchivedDisk(nbd_server.ReadOnlyDisk):
    """A disk in an archive."""

    def __init__(self, archive: ArchiveWindows, device: Device) -> None:
        self._archive = archive
        self._number = device.number
        self.size = device.size_bytes

    def read(self, offset: int, length: int) -> bytes:
        return self._archive.read(self._number, offset, length)

    def ranges(self, offset: int, length: int) -> Iterator[Range]:
        """Split a range into parts with data and parts of zeros.

        The result covers at most the first ``WINDOW_BYTES`` of the range. NBD allows such a partial answer,
        and the client asks again for the rest.
        """
        return self._archive.ranges(self._number, offset, min(length, WINDOW_BYTES))


def serve(job: Serve, path: str, report: SendReport) -> Serving:
    """Serve the archive's disks until the process is ended. Raises ``BackupError``."""
    with named_errors(path):
        archive = ArchiveWindows(Path(path), job.cached_pieces)
    disks = {device.name: ArchivedDisk(archive, device) for device in archive.header.devices}
    return serve_disks(job, disks, report)


def serve_disks(job: Serve, disks: Mapping[str, nbd_server.ReadOnlyDisk], report: SendReport) -> Serving:
    """Serve disks at the job's socket until the process is ended."""
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(job.socket)
        server.listen()
        report(Serving())
        nbd_server.serve(server, disks)
    return Serving()
