"""Writes a container's tar archive, and reads it back to check it. All functions block."""

from __future__ import annotations

import contextlib
import os
import tempfile
import zlib
from collections.abc import Generator
from pathlib import Path

from kvorum.backup.archive.compression import unpacked, writer_of
from kvorum.backup.errors import BackupError
from kvorum.backup.worker.archives import Pace, SendReport, Step, named_errors
from kvorum.backup.worker.jobs import Notice, Packed, PackFiles
from kvorum.backup.worker.packing import create_private_file, publish
from kvorum.backup.worker.priority import yield_to_guests
from kvorum.backup.worker.writeback import Writeback
from kvorum.core import sandbox
from kvorum.core.programs import BlockingProcess
from kvorum.guests.container.inside import backups
from kvorum.guests.container.inside.tar_messages import Messages

_PART_BYTES = 4 << 20


def pack(job: PackFiles, report: SendReport) -> Packed:
    """Write the archive under its partial name, check it, and rename it. Raises ``BackupError``."""
    yield_to_guests(job.ionice)
    partial = Path(job.unfinished)
    try:
        size, checksum = _write(job, report)
        _read_back(partial, size, checksum, report)
        file_bytes = partial.stat().st_size
        publish(job)
    except OSError as error:
        raise BackupError(f"can't write '{job.archive}': {error.strerror}") from None
    finally:
        with contextlib.suppress(OSError):  # pvedaemon tries again
            partial.unlink()
    return Packed(total=size, zero=0, file_bytes=file_bytes)


def _write(job: PackFiles, report: SendReport) -> tuple[int, int]:
    """Returns the size and the checksum of the tar stream."""
    pace, size, checksum = Pace(job.expected_bytes, job.rate_bytes_s, report), 0, 0
    with create_private_file(Path(job.unfinished)) as file:
        with (
            contextlib.closing(Writeback(job.unfinished)) as writeback,
            writer_of(job.compress, file, job.threads) as writer,
            contextlib.closing(_parts(job, report)) as parts,
        ):
            for part in parts:
                writer.write(part)
                writeback.add(len(part))
                size, checksum = size + len(part), zlib.crc32(part, checksum)
                pace.step(len(part), 0)
        file.flush()
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # the check must read the disk
    return size, checksum


def _parts(job: PackFiles, report: SendReport) -> Generator[bytes]:
    """Yields the tar stream: the configuration files, then the container's files."""
    yield backups.first_members(backups.Saved.of(job.configs))
    with tempfile.TemporaryFile() as errors:
        with BlockingProcess(
            job.command, stderr=errors, env={}, ending=sandbox.ENDING, shares_group=True
        ) as tar:
            while part := tar.stdout.read(_PART_BYTES):
                yield part
            status = tar.wait()
        errors.seek(0)
        messages = Messages()
        for line in errors:
            messages.add(line.decode(errors="replace"))
    for text in messages.shown:
        report(Notice(text=f"tar: {text}"))
    if failure := messages.failure(status):
        raise BackupError(f"the container's files can't be read: {failure}")


def _read_back(path: Path, size: int, checksum: int, report: SendReport) -> None:
    step, found_size, found = Step("reading the archive back to check it", size, report), 0, 0
    with named_errors(str(path)), path.open("rb") as file, unpacked(file) as stream:
        while part := stream.read(_PART_BYTES):
            found_size, found = found_size + len(part), zlib.crc32(part, found)
            step.advance(len(part))
    if (found_size, found) != (size, checksum):
        raise BackupError(f"'{path}' differs from what was written; check its storage")
