"""Defines the worker's jobs and reports."""

from __future__ import annotations

from typing import Literal

import msgspec

from kvorum.guests.nbd import ALLOCATION, NbdClient
from kvorum.storage.restic.repository import Repository, Snapshot

Archive = str | Snapshot
"""A backup: the path of its file, or its snapshot in a repository."""


class Disk(msgspec.Struct, frozen=True, kw_only=True, tag="nbd"):
    """A disk that is served over NBD."""

    device: str
    """The disk's name in the archive."""
    socket: str
    export: str
    image: str = ""
    """The path of the image that the server writes. Only for ``Extract``."""
    bitmap: str = ""
    """The NBD context that tells what has changed since the base. Only for ``Save``."""
    by_blocks: bool = False

    def open(self, context: str = ALLOCATION) -> NbdClient:
        """Connect to the disk. Blocks. Raises ``NbdError``."""
        return NbdClient(self.socket, self.export, context, by_blocks=self.by_blocks)


class RawDisk(msgspec.Struct, frozen=True, kw_only=True, tag="raw"):
    """A disk in raw format: a file or a block device."""

    device: str
    path: str


class Inspect(msgspec.Struct, frozen=True, kw_only=True, tag="look"):
    """Return an archive's content."""

    archive: Archive


class Extract(msgspec.Struct, frozen=True, kw_only=True, tag="extract"):
    """Write an archive's disks to new disks that read as zeros. Those not in ``disks`` are skipped."""

    archive: Archive
    disks: list[Disk | RawDisk]
    rate_bytes_s: int = 0


class Serve(msgspec.Struct, frozen=True, kw_only=True, tag="serve"):
    """Serve an archive's disks by NBD until the worker is ended. Each export has the name of its device."""

    archive: Archive
    socket: str


class _Writing(msgspec.Struct, frozen=True, kw_only=True):
    configs: dict[str, str]
    disks: list[Disk]
    threads: int = 1
    rate_bytes_s: int = 0
    ionice: int = 7
    """The best-effort I/O priority from 0 to 7, or 8 to use the disk only when it is idle."""


class Pack(_Writing, frozen=True, kw_only=True, tag="pack"):
    """Write an archive, read it back to check it, and rename it to its final name."""

    archive: str
    compress: Literal["", "zst", "gz", "lzo"] = "zst"

    @property
    def unfinished(self) -> str:
        """The path of the file until it is complete."""
        return f"{self.archive}.part"


class Save(_Writing, frozen=True, kw_only=True, tag="save"):
    """Write a data snapshot to a repository, and read it back to check it."""

    repository: Repository
    volume: str
    tags: list[str]
    base: str = ""
    """The restic snapshot since which the disks' dirty bitmaps track changes."""


Job = Inspect | Extract | Serve | Pack | Save


class Content(msgspec.Struct, frozen=True, kw_only=True, tag="content"):
    """An archive's content."""

    configs: dict[str, str]
    devices: dict[str, int]
    """The disks' names with their sizes in bytes."""
    created: int
    random_access: bool = False
    """Whether ``Serve`` can probably serve the archive."""


class Progress(msgspec.Struct, frozen=True, kw_only=True, tag="progress"):
    """The progress in bytes of the disks."""

    done: int
    total: int
    zero: int = 0
    """The bytes that are zero."""
    reused: int = 0
    """The bytes that were not read, because the last backup has them."""


class Notice(msgspec.Struct, frozen=True, kw_only=True, tag="notice"):
    """A line for the task's log."""

    text: str


class Extracted(msgspec.Struct, frozen=True, kw_only=True, tag="extracted"):
    """The disks were written."""

    total: int
    zero: int
    missing: dict[str, int]
    """The number of bytes of each disk that the archive lacks. They are zero on the new disk."""


class Serving(msgspec.Struct, frozen=True, kw_only=True, tag="serving"):
    """The archive's disks are served now."""


class Packed(msgspec.Struct, frozen=True, kw_only=True, tag="packed"):
    """The archive is complete, and was read back."""

    total: int
    zero: int
    file_bytes: int
    """The size of the file, or what was added to the repository."""
    reused: int = 0


class Failed(msgspec.Struct, frozen=True, kw_only=True, tag="failed"):
    """The job failed."""

    cause: str
    disk: bool = False
    """Whether the error concerns a disk, and not the archive."""


Result = Content | Extracted | Serving | Packed
Report = Progress | Notice | Failed | Result
