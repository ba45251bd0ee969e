"""Copies a backup's file byte for byte, and reads the copy back to check it. All functions block."""

from __future__ import annotations

import contextlib
import io
import os
import zlib
from pathlib import Path
from typing import Any, BinaryIO

from kvorum.backup.archive.compression import unpacked
from kvorum.backup.archive.reader import ArchiveReader, Stream
from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.worker.archives import Pace, SendReport, Step, named_errors
from kvorum.backup.worker.jobs import CopyFile, Packed
from kvorum.backup.worker.packing import create_private_file, publish
from kvorum.backup.worker.priority import yield_to_guests
from kvorum.backup.worker.writeback import Writeback
from kvorum.guests.container.inside.backups import is_tar

_PART_BYTES = 1 << 20
_TAR_END = bytes(1024)


def copy(job: CopyFile, report: SendReport) -> Packed:
    """Write the copy under its partial name, check it, and rename it.

    Raises ``DamagedArchive`` only if the original is damaged, and ``BackupError`` for other failures.
    """
    yield_to_guests(job.ionice)
    try:
        _read_back(job, _write(job, report), report)
        publish(job)
    except OSError as error:
        raise BackupError(f"can't write '{job.archive}': {error.strerror}") from None
    finally:
        with contextlib.suppress(OSError):  # pvedaemon tries again
            Path(job.unfinished).unlink()
    return Packed(total=job.size_bytes, zero=0, file_bytes=job.size_bytes)


def _write(job: CopyFile, report: SendReport) -> int:
    """Returns the checksum of the original."""
    pace, checksum = Pace(job.size_bytes, job.rate_bytes_s, report), 0
    with named_errors(job.original):
        source = job.source.open() if job.source else Path(job.original).open("rb")  # noqa: SIM115

    def read() -> bytes:
        with named_errors(job.original):
            return source.read(_PART_BYTES)

    with (
        source,
        create_private_file(Path(job.unfinished)) as file,
        contextlib.closing(Writeback(job.unfinished)) as writeback,
    ):
        while part := read():
            file.write(part)
            writeback.add(len(part))
            checksum = zlib.crc32(part, checksum)
            pace.step(len(part), 0)
        file.flush()
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # the check must read the disk
    return checksum


class _Summing(io.RawIOBase):
    def __init__(self, file: BinaryIO, step: Step) -> None:
        self._file, self._step, self.checksum = file, step, 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        part = self._file.read(len(buffer))
        buffer[: len(part)], self.checksum = part, zlib.crc32(part, self.checksum)
        self._step.advance(len(part))
        return len(part)


def _read_back(job: CopyFile, checksum: int, report: SendReport) -> None:
    """One pass compares the checksums and unpacks the archive. Damage in a true copy is the original's."""
    step, damage = Step("reading the backup back to check it", job.size_bytes, report), None
    with named_errors(job.unfinished), Path(job.unfinished).open("rb") as file:
        buffered: io.BufferedReader = io.BufferedReader(summing := _Summing(file, step), _PART_BYTES)
        try:
            with unpacked(buffered) as stream:
                if not (_is_whole_tar if is_tar(job.archive) else _is_whole_vma)(stream):
                    raise DamagedArchive("is incomplete: its end is missing")
        except DamagedArchive as error:
            damage = error
        while buffered.read(_PART_BYTES):
            continue
    if summing.checksum != checksum:
        raise BackupError(f"'{job.archive}' differs from what was written; check its storage")
    if damage is not None:
        raise DamagedArchive(f"'{job.original}' {damage}")


def _is_whole_vma(stream: Stream) -> bool:
    archive = ArchiveReader(stream)
    for _ in archive.extents():
        continue
    return not archive.missing()


def _is_whole_tar(stream: Stream) -> bool:
    end = b""
    while part := stream.read(_PART_BYTES):
        end = (end + part[-len(_TAR_END) :])[-len(_TAR_END) :]
    return end == _TAR_END
