"""Defines the jobs that the backup worker process receives, and the reports that it sends back."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Literal

import msgspec

from kvorum.guests.qemu.transport.file import ServedFile
from kvorum.storage.blocks.block_set import BlockSet
from kvorum.storage.blocks.nbd import Extent, NbdClient
from kvorum.storage.blocks.nbd_handshake import ALLOCATION
from kvorum.storage.kinds.pbs import catalog as pbs
from kvorum.storage.kinds.pbs.keys import Key
from kvorum.storage.kinds.restic.repository import Repository, Snapshot
from kvorum.storage.model import Made

Archive = str | Snapshot | pbs.Snapshot
"""A backup: the path of its file, or its snapshot in a repository or on a backup server."""
SUMS_EXPORT = "sums"
"""The NBD export with the packed ``restic.sums`` of a served backup. A file has no such export."""


class Exported(msgspec.Struct, frozen=True, kw_only=True, tag="exported"):
    """A backup on another node, whose disks are the exports of a local NBD socket."""

    name: str
    socket: str
    devices: dict[str, int]

    def __str__(self) -> str:
        return self.name


class Disk(msgspec.Struct, frozen=True, kw_only=True, tag="nbd"):
    """A disk that is served over NBD."""

    device: str
    """The disk's name in the archive."""
    socket: str
    export: str
    image: str = ""
    """The path of the image file behind the NBD export, if there is one. Only ``Extract`` uses it."""
    bitmap: str = ""
    """The NBD metadata context of the dirty bitmap, if there is one. ``Pack`` ignores it."""
    by_blocks: bool = False
    allocated: str | None = None
    """The packed ``BlockSet`` of the disk's data, if its storage knows holes that QEMU can't see."""

    def open(self, context: str = ALLOCATION) -> NbdClient:
        """Connect to the disk. This call blocks. Raises ``NbdError``."""
        return NbdClient(self.socket, self.export, context, by_blocks=self.by_blocks)

    def data(self, client: NbdClient, within: Iterable[tuple[int, int]] | None = None) -> Iterator[Extent]:
        """Yields the ranges that may have data: all, or at least those ``within`` some ranges."""
        if self.allocated is not None:
            yield from (Extent(*each, True) for each in BlockSet.unpack(self.allocated).ranges(client.size))
            return
        for offset, length in [(0, client.size)] if within is None else within:
            yield from (each for each in client.extents(offset, offset + length) if each.data)


class RawDisk(msgspec.Struct, frozen=True, kw_only=True, tag="raw"):
    """A disk in raw format: a file or a block device."""

    device: str
    path: str


class Inspect(msgspec.Struct, frozen=True, kw_only=True, tag="look"):
    """The job of reading a backup's configuration files and disk sizes. The result is ``Content``."""

    archive: Archive
    measures: bool = False
    """Whether to find out ``Content.data_bytes``, for which a backup server must send the disks' indexes."""


class Extract(msgspec.Struct, frozen=True, kw_only=True, tag="extract"):
    """The job of restoring an archive's disks to new disks.

    The new disks must contain only zeros, because the job does not write the archive's zero blocks. A disk in
    the archive is skipped if ``disks`` has no target for it.
    """

    archive: Archive | Exported
    disks: list[Disk | RawDisk]
    rate_bytes_s: int = 0
    skips_damage: bool = False
    """Whether a piece that can't be read is left as zeros. A file has no pieces."""
    source: ServedFile | None = None
    """The archive's file, if it is on another node. ``archive`` is then only its name in messages."""


class Serve(msgspec.Struct, frozen=True, kw_only=True, tag="serve"):
    """The job of serving an archive's disks over NBD until the worker is killed.

    Each export is named after the disk's device name in the archive.
    """

    archive: Archive
    socket: str
    cached_pieces: int = 0
    """How many pieces to keep in memory, if not the usual number."""
    skips_damage: bool = False
    """Whether a piece that can't be read is served as zeros, with a ``Notice``."""


class _Writing(msgspec.Struct, frozen=True, kw_only=True):
    configs: dict[str, str]
    disks: list[Disk]
    threads: int = 1
    rate_bytes_s: int = 0
    ionice: int = 7
    """The best-effort I/O priority from 0 to 7, or 8 to use the disk only when it is idle."""


class Pack(_Writing, frozen=True, kw_only=True, tag="pack"):
    """The job that writes a VMA archive, reads it back as a check, and gives it its final name."""

    archive: str
    compress: Literal["", "zst", "gz", "lzo"] = "zst"
    sidecars: dict[str, str] = {}
    """The text of each file that must exist as soon as the archive does, by its path."""

    @property
    def unfinished(self) -> str:
        """The path that the archive has while it is being written."""
        return f"{self.archive}.part"


class PackFiles(Pack, frozen=True, kw_only=True, tag="pack-files"):
    """Like ``Pack``, for a container's tar archive. It has no ``disks``."""

    command: list[str]
    """The program that writes the container's files as a tar stream."""
    expected_bytes: int


class CopyFile(Pack, frozen=True, kw_only=True, tag="copy"):
    """Like ``Pack``, for a copy of another archive. It has no ``disks`` and no ``configs``."""

    original: str
    size_bytes: int
    source: ServedFile | None = None
    """The original's file, if it is on another node. ``original`` is then only its name in messages."""


class Copying(msgspec.Struct, frozen=True, kw_only=True):
    """What a ``Save`` needs to copy another backup."""

    origin: str
    """The mark of the original's storage."""
    sums: Disk | None = None
    """The checksums of the original's pieces."""
    part: str = ""
    """The snapshot at which an earlier attempt has stopped."""
    least_part_bytes: int = 1 << 30


class Save(_Writing, frozen=True, kw_only=True, tag="save"):
    """The job of writing a backup's data to a restic snapshot, and reading it back to check it."""

    repository: Repository
    volume: str
    tags: list[str]
    time: int = 0
    """The time in the backup's name, in Unix seconds. The snapshot gets it."""
    base: str = ""
    """The restic snapshot id of the guest's previous backup.

    The dirty bitmaps show what has changed since that backup.
    """
    now: int = 0
    """The present time in Unix seconds."""
    damage: list[str] = []
    """``Verification.damaged`` of the guest's backups. If there is any, all pieces are read back."""
    copy: Copying | None = None
    """Set if the disks are those of another backup."""


class Send(_Writing, frozen=True, kw_only=True, tag="send"):
    """The job of writing a backup to a Proxmox Backup Server, and reading it back to check it."""

    snapshot: pbs.Snapshot
    label: pbs.Label
    made: Made | None = None
    base: str = ""
    """The id of the point in time since which the dirty bitmaps show the changes."""
    trusts_chunks: bool = True
    """False if the previous backup has failed a check, so that its chunks are sent again."""
    key: Key | None = None
    wrapped_key: bytes = b""
    """The key's file, encrypted with the storage's master key. It is stored in the backup."""


Writing = Pack | PackFiles | CopyFile | Save | Send
Job = Inspect | Extract | Serve | Writing


class Content(msgspec.Struct, frozen=True, kw_only=True, tag="content"):
    """The result of ``Inspect``: a backup's configuration files, disk sizes and creation time."""

    configs: dict[str, str]
    devices: dict[str, int]
    """The disks' names with their sizes in bytes."""
    created: int
    random_access: bool = False
    """Whether the backup seems to allow random access, which the job ``Serve`` needs."""
    data_bytes: dict[str, int] = {}
    """The size of each disk's pieces with data, for a backup that is stored in pieces."""
    file_bytes: int = 0
    """The size of an archive's file. Its disks together hold at least as much data."""


class Progress(msgspec.Struct, frozen=True, kw_only=True, tag="progress"):
    """A progress report: ``done`` of ``total`` bytes of disk data have been processed."""

    done: int
    total: int
    zero: int = 0
    """The number of processed bytes that are zeros."""
    reused: int = 0
    """The number of bytes that were skipped because they have not changed since the previous backup."""


class Notice(msgspec.Struct, frozen=True, kw_only=True, tag="notice"):
    """A line for the task's log."""

    text: str
    fraction: float | None = None
    """Set if ``text`` names a step besides the copying: how far that step is, from 0 to 1.

    The worker repeats such a notice as the step goes on.
    """
    damaged: str | None = None
    """Set if ``text`` is about a damaged piece of a served backup: that piece's path, or else ""."""


class Extracted(msgspec.Struct, frozen=True, kw_only=True, tag="extracted"):
    """The result of ``Extract``: all disks were restored."""

    total: int
    zero: int
    missing: dict[str, int]
    """Maps each incomplete disk to the number of its bytes that are missing from the archive.

    The missing bytes are restored as zeros.
    """
    skipped: dict[str, list[int]] = {}
    """The numbers of each disk's pieces that could not be read, and are zeros now."""


class Serving(msgspec.Struct, frozen=True, kw_only=True, tag="serving"):
    """Reports that the NBD server of a ``Serve`` job is ready for connections."""


class Packed(msgspec.Struct, frozen=True, kw_only=True, tag="packed"):
    """The result of a ``Writing`` job: the backup was written and read back."""

    total: int
    zero: int
    file_bytes: int
    """The size of the archive file, or how many bytes were added to a repository or sent to a server."""
    reused: int = 0


class Failed(msgspec.Struct, frozen=True, kw_only=True, tag="failed"):
    """The job failed."""

    cause: str
    is_damaged: bool = False
    lacks_random_access: bool = False
    piece: str = ""
    disk: bool = False
    """Whether the error concerns a disk, and not the archive."""
    path: str = ""
    code: int = 0
    """For an error of a disk, ``path`` and ``code`` are those of the ``NbdError``."""


Result = Content | Extracted | Serving | Packed
Report = Progress | Notice | Failed | Result
