"""Restores and serves a backup that keeps its disks in pieces, whatever its storage is. Blocks."""

from __future__ import annotations

import contextlib
import functools
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor

from kvorum.backup.archive.extents import CLUSTER_BYTES
from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.pieces import PIECE_BYTES, data_bytes, piece_count, piece_size
from kvorum.backup.worker import nbd_server
from kvorum.backup.worker.archives import NewDisk, Pace, SendReport, new_disks
from kvorum.backup.worker.jobs import SUMS_EXPORT, Extract, Extracted, Notice, Serve, Serving
from kvorum.backup.worker.serving import serve_disks

READERS = 4
CACHED_PIECES = 8
_ZEROS = bytes(CLUSTER_BYTES)


class PiecedBackup(ABC):
    """A backup whose pieces can be read in any order. Its methods raise ``BackupError``."""

    sizes: Mapping[str, int]
    """The size of each disk, by its device name."""

    @abstractmethod
    def has_data(self, device: str, number: int) -> bool:
        """Returns false if a piece is known to contain only zeros."""

    @abstractmethod
    def read_piece(self, device: str, number: int) -> bytes:
        """Returns a piece, after checking its hash. Several threads may call this at once."""

    def in_bulk(self, devices: Collection[str]) -> Generator[tuple[str, int, bytes]]:
        """Yields the device, number and data of checked pieces, in any order, if that is the cheaper way.

        It may leave out any piece of the ``devices``. The caller reads those with ``read_piece``.
        """
        yield from ()

    def packed_sums(self) -> bytes:
        """Returns the result of ``Sums.pack``, or nothing if the backup has no checksums."""
        return b""


def in_order[T, R](
    function: Callable[[T], R], items: Iterable[T], threads: int = READERS
) -> Iterator[tuple[T, R]]:
    """Yields each item with the result of ``function``. Threads work on the next few items meanwhile."""
    pending = deque[tuple[T, Future[R]]]()

    def oldest() -> tuple[T, R]:
        item, future = pending.popleft()
        return item, future.result()

    with ThreadPoolExecutor(threads) as pool:
        for item in items:
            pending.append((item, pool.submit(function, item)))
            if len(pending) > threads:
                yield oldest()
        while pending:
            yield oldest()


def extract(job: Extract, backup: PiecedBackup, report: SendReport) -> Extracted:
    """Restore the disks of a backup to the target disks in ``job``. Raises ``KvorumError``."""
    pace = Pace(sum(backup.sizes.values()), job.rate_bytes_s, report)
    skipped: dict[str, list[int]] = {}

    def read(device: str, number: int) -> bytes:
        try:
            return backup.read_piece(device, number)
        except DamagedArchive:
            if not job.skips_damage:
                raise
            skipped.setdefault(device, []).append(number)
            return bytes(piece_size(backup.sizes[device], number))

    def write(disk: NewDisk, number: int, data: bytes) -> None:
        offset = number * PIECE_BYTES
        runs = list(_data_ranges(data[: max(0, disk.size - offset)]))  # an EFI disk may be shorter
        for start, end in runs:
            disk.write(offset + start, memoryview(data)[start:end])
        pace.step(len(data), len(data) - sum(end - start for start, end in runs))

    with new_disks(job) as disks:
        is_left = {}
        for device in disks:
            size, has_data = backup.sizes[device], functools.partial(backup.has_data, device)
            is_left[device] = bytearray(map(has_data, range(piece_count(size))))
            pace.skip(zero=size - data_bytes(size, has_data))
        with contextlib.closing(backup.in_bulk(disks)) as pieces:
            for device, number, data in pieces:
                is_left[device][number] = False
                write(disks[device], number, data)
        for device, disk in disks.items():
            numbers = (number for number, flag in enumerate(is_left[device]) if flag)
            for number, data in in_order(functools.partial(read, device), numbers):
                write(disk, number, data)
    return Extracted(total=pace.total, zero=pace.zero, missing={}, skipped=skipped)


def serve(job: Serve, backup: PiecedBackup, report: SendReport) -> Serving:
    """Serve the disks of a backup until the process is ended. The first failure of each piece is reported."""
    failed: set[tuple[str, int]] = set()

    @functools.lru_cache(maxsize=job.cached_pieces or CACHED_PIECES)
    def read(device: str, number: int) -> bytes:
        try:
            return backup.read_piece(device, number)
        except BackupError as error:
            damaged = error.piece if isinstance(error, DamagedArchive) else None
            if (device, number) not in failed:
                failed.add((device, number))
                report(Notice(text=str(error), damaged=damaged))
            if damaged is None or not job.skips_damage:
                raise
            return bytes(piece_size(backup.sizes[device], number))

    disks: dict[str, nbd_server.ReadOnlyDisk] = {
        name: _ServedDisk(backup, name, read) for name in backup.sizes
    }
    return serve_disks(job, disks | {SUMS_EXPORT: _Bytes(backup.packed_sums())}, report)


class _Bytes(nbd_server.ReadOnlyDisk):
    """Some bytes, with zeros up to the end of the next sector."""

    def __init__(self, data: bytes) -> None:
        self._data = data + bytes(512 - len(data) % 512)
        self.size = len(self._data)

    def read(self, offset: int, length: int) -> bytes:
        return self._data[offset : offset + length]

    def ranges(self, offset: int, length: int) -> Iterator[tuple[int, bool]]:
        yield length, True


class _ServedDisk(nbd_server.ReadOnlyDisk):
    def __init__(self, backup: PiecedBackup, device: str, read: Callable[[str, int], bytes]) -> None:
        self._has_data = functools.partial(backup.has_data, device)
        self._read = functools.partial(read, device)
        self.size = backup.sizes[device]

    def read(self, offset: int, length: int) -> bytes:
        return b"".join(
            self._read(number)[start:end] if self._has_data(number) else bytes(end - start)
            for number, start, end in _parts(offset, length)
        )

    def ranges(self, offset: int, length: int) -> Iterator[tuple[int, bool]]:
        return ((end - start, self._has_data(number)) for number, start, end in _parts(offset, length))


def _parts(offset: int, length: int) -> Iterator[tuple[int, int, int]]:
    """Yields the number of each piece in a range of a disk, with the range's start and end in that piece."""
    for number in range(offset // PIECE_BYTES, piece_count(offset + length)):
        start = offset - number * PIECE_BYTES
        yield number, max(start, 0), min(start + length, PIECE_BYTES)


def _data_ranges(data: bytes) -> Iterator[tuple[int, int]]:
    """Yields (start, end) for each range of non-zero clusters in ``data``.

    A restore writes only these ranges, so that the new disk stays sparse.
    """
    start = 0
    for offset in range(0, len(data), CLUSTER_BYTES):
        if data.startswith(_ZEROS, offset):
            if start < offset:
                yield start, offset
            start = offset + CLUSTER_BYTES
    if start < len(data):
        yield start, len(data)
