"""A process that copies a disk's files from an ESXi host to an NBD export.

QEMU's own HTTPS driver can't pin a certificate, and would read a snapshot's file out of order.

Each line on standard input and output is JSON. The first is the ``Job``. Each further one is a part, as a
pair of positions in ``steps``. The process answers with a ``Report`` about every second, and when the part is
durable or has failed. It ends with its input.
"""

from __future__ import annotations

import errno
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from kvorum.storage.blocks.copier import Export, Progress, Writer
from kvorum.storage.blocks.nbd import NbdError
from kvorum.storage.errors import StorageError
from kvorum.storage.imports.vmware.sparse import Piece, SparseFile
from kvorum.storage.imports.vmware.vmdk import SECTOR, Disk, Extent
from kvorum.storage.kinds.esxi.https import Address, Connection, HostAway, RemoteFile

EXPORT = "import"
_BLOCK_BYTES = 1 << 20
_ZEROES, _EMPTY_BLOCK = bytes(4096), bytes(_BLOCK_BYTES)


class Job(msgspec.Struct, frozen=True):
    address: Address
    cookie: str
    disk: Disk
    socket: str
    rate_bytes_s: int


class Report(msgspec.Struct, frozen=True):
    """``state`` is ``away`` if the host may come back, and ``full`` if the target is."""

    state: Literal["running", "done", "away", "full", "failed"]
    position: int = 0
    error: str = ""


class Step(NamedTuple):
    """The copy of one file. ``positions`` is its share of the whole work, in bytes."""

    extent: Extent
    disk_offset: int
    positions: range
    is_base: bool


def steps(disk: Disk) -> list[Step]:
    """Returns the work for a disk: the base's files first, and then each snapshot's on top of them."""
    result, position = [], 0
    for number, layer in enumerate(reversed(disk.layers)):
        offset = 0
        for extent in layer:
            length = SECTOR * (extent.sectors if extent.type == "FLAT" else -(-extent.file_bytes // SECTOR))
            result.append(Step(extent, offset, range(position, position + length), number == 0))
            offset, position = offset + extent.sectors * SECTOR, position + length
    return result


def split_at_zeroes(offset: int, data: bytes) -> Iterator[tuple[int, memoryview, bool]]:
    """Yields the stretches of data and of zeroes, each with its offset and with whether it is data."""
    view, start, is_data = memoryview(data), 0, not data.startswith(_ZEROES)
    for at in range(len(_ZEROES), 0 if data == _EMPTY_BLOCK else len(data), len(_ZEROES)):
        if data.startswith(_ZEROES, at) == is_data:
            yield offset + start, view[start:at], is_data
            start, is_data = at, not is_data
    yield offset + start, view[start:], is_data


class _Copy:
    def __init__(self, job: Job, target: Writer) -> None:
        self._job, self._target = job, target
        self._connection = Connection(job.address, job.cookie)
        self._sparse: SparseFile | None = None
        self._step = steps(job.disk)[0]
        self._file = RemoteFile(self._connection, self._step.extent.path)
        self._reported_at = self._allowed_at = time.monotonic()

    def check_headers(self) -> None:
        """Refuse an unreadable snapshot before its base is copied, which may take hours."""
        for step in steps(self._job.disk):
            if step.extent.type != "FLAT":
                SparseFile(step.extent, RemoteFile(self._connection, step.extent.path).read).check_header()

    def run(self, start: int, stop: int) -> None:
        for step in steps(self._job.disk):
            first = step.positions.start
            if not (part := range(max(start, first) - first, min(stop, step.positions.stop) - first)):
                continue
            if step != self._step:
                self._step, self._file = step, RemoteFile(self._connection, step.extent.path)
                self._sparse = None
            for piece in self._pieces(part):
                self._write(piece)
            self._target.flush()  # the next step may write to the same places

    def _pieces(self, part: range) -> Iterator[Piece]:
        if (extent := self._step.extent).type != "FLAT":
            self._sparse = self._sparse or SparseFile(extent, self._read)
            yield from self._sparse.pieces(part)
            return
        skipped = extent.offset * SECTOR
        for at in part[::_BLOCK_BYTES]:
            length = min(_BLOCK_BYTES, part.stop - at)
            yield Piece(at, length, self._read(skipped + at, length, skipped + part.stop))

    def _read(self, offset: int, length: int, until: int) -> bytes:
        now = time.monotonic()
        if rate := self._job.rate_bytes_s:
            time.sleep(max(0.0, self._allowed_at - now))
            self._allowed_at = max(self._allowed_at, now - 1) + length / rate
        if now - self._reported_at >= 1:
            self._reported_at, skipped = now, self._step.extent.offset * SECTOR
            _report(Report("running", self._step.positions.start + offset - skipped))
        return self._file.read(offset, length, until)

    def _write(self, piece: Piece) -> None:
        offset, is_base = self._step.disk_offset + piece.offset, self._step.is_base
        if (length := min(piece.length, self._job.disk.size - offset)) <= 0:
            return  # a parent may be larger than its snapshot
        if piece.data is None:
            if not is_base:  # the target is new, and so has zeroes already
                self._target.zero(offset, length)
            return
        for at, stretch, is_data in split_at_zeroes(offset, piece.data[:length]):
            if is_data:
                self._target.write(at, stretch)
            elif not is_base:
                self._target.zero(at, len(stretch))
        self._target.advance(offset + length)


def _report(report: Report) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(report) + b"\n")
    sys.stdout.buffer.flush()


def main() -> None:
    job = msgspec.json.decode(sys.stdin.buffer.readline(), type=Job)
    try:
        with Export(Path(job.socket), EXPORT).open() as target:
            copy = _Copy(job, Writer(target, Progress()))
            copy.check_headers()
            for line in sys.stdin.buffer:
                copy.run(*msgspec.json.decode(line, type=tuple[int, int]))
                _report(Report("done"))
    except StorageError as error:
        _report(Report("away" if isinstance(error, HostAway) else "failed", error=str(error)))
    except NbdError as error:
        _report(Report("full" if error.code == errno.ENOSPC else "failed", error=str(error)))


if __name__ == "__main__":
    main()
