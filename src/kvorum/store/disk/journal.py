"""Implements the store's journal, a file that keeps records on disk until SQLite has them.

Invariant: all records that were appended and synced can be read back, complete and in order, until
``applied`` reports that the database has them.

The file has two halves. When one half is full, appending continues in the other. A half is reused once the
database has all of its records. Each record starts at a block boundary, so appending never rewrites synced
data.

The file is allocated at its full size in advance. So a sync writes no metadata, and it succeeds even on a
full disk, except on a copy-on-write file system.

A record's header has these fields:

- the magic number, which must change whenever the format changes
- the journal's generation
- the record's sequence number
- the highest sequence number that was already synced when the record was written
- the length of the data
- the CRC-32 of the whole record

The *generation* changes each time the store starts. The database keeps the current generation under the key
``life``. Records of older generations are ignored.

Sequence numbers have no gaps, so damage can be detected. For example, if a header says that all records up to
7 were synced, but record 6 is missing, the journal is damaged. An incomplete record at the end is dropped if
it was never synced.
"""

from __future__ import annotations

import errno
import os
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path

_MAGIC = b"KvJ1"
_HEADER = struct.Struct("<4sIQQI")
_CRC = struct.Struct("<I")
_OVERHEAD = _HEADER.size + _CRC.size
BLOCK_BYTES = 4096
HALF_BYTES = 2 << 20


class DamagedJournal(Exception):
    """The journal lacks records that were synced. The message names the first missing one."""


class Journal:
    """Appends records to the journal file. This class is not thread-safe.

    ``append`` only writes to the page cache, so it does not block.
    """

    def __init__(self, path: Path, generation: int) -> None:
        """Open the journal file, which ``allocate`` must have created, and treat it as empty.

        Each new record is marked with ``generation``. Raises ``FileNotFoundError`` if the file is missing or
        has the wrong size, and ``OSError`` for other failures.
        """
        self.generation = generation
        self.descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        if os.fstat(self.descriptor).st_size != 2 * HALF_BYTES:
            self.close()
            raise FileNotFoundError(errno.ENOENT, "not allocated yet", str(path))
        self._used_bytes = [0, 0]
        """The number of bytes used in each half of the journal file."""
        self._last_sequences = [0, 0]
        """The sequence number of the last record in each half of the journal file."""
        self._active_half = 0

    def append(self, sequence: int, synced: int, data: bytes) -> bool:
        """Append a record without syncing it. Returns ``False`` if there is no room for it now.

        ``synced`` is the sequence number of the last record that is already synced. Raises ``OSError`` if the
        write fails; the journal remains usable afterwards.
        """
        header = _HEADER.pack(_MAGIC, self.generation, sequence, synced, len(data))
        record = b"".join((header, _CRC.pack(zlib.crc32(data, zlib.crc32(header))), data))
        padded_size = -(-len(record) // BLOCK_BYTES) * BLOCK_BYTES
        if self._used_bytes[self._active_half] + padded_size > HALF_BYTES:
            if self._used_bytes[1 - self._active_half] or padded_size > HALF_BYTES:
                return False
            self._active_half = 1 - self._active_half
        half = self._active_half
        offset = half * HALF_BYTES + self._used_bytes[half]
        if os.pwrite(self.descriptor, record, offset) != len(record):
            raise OSError(errno.ENOSPC, "a write to the journal was cut short")
        self._used_bytes[half] += padded_size
        self._last_sequences[half] = sequence
        return True

    @property
    def both_halves_used(self) -> bool:
        """Whether both halves of the journal file contain records that the database may lack."""
        return all(self._used_bytes)

    def applied(self, sequence: int) -> None:
        """Tell the journal that the database has saved all records up to ``sequence`` to disk.

        The journal file has two halves. A half can be reused once all records in that half are saved.
        """
        for half in (0, 1):
            if self._last_sequences[half] <= sequence:
                self._used_bytes[half] = 0

    def close(self) -> None:
        """Close the file."""
        os.close(self.descriptor)


def allocate(path: Path) -> None:
    """Create the journal file if necessary, and pad it with zeros to its full size. This call blocks.

    If writing fails, as on a full disk, this function empties the file and raises ``OSError``.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        size = os.fstat(descriptor).st_size
        # A sparse file would not do, because writing into a hole needs free space and changes metadata.
        while size < 2 * HALF_BYTES:
            size += os.pwrite(descriptor, bytes(2 * HALF_BYTES - size), size)
        os.fsync(descriptor)
    except OSError:
        os.ftruncate(descriptor, 0)
        raise
    finally:
        os.close(descriptor)


class Scan:
    """The intact records of a journal file. A missing file has no records."""

    def __init__(self, path: Path) -> None:
        """Read the whole file. Raises ``OSError`` if it can't be read."""
        self._path = path
        self._records = list(_records(path))

    @property
    def newest_generation(self) -> int:
        """The highest generation number among the journal's records, or 0 if there are no records."""
        return max((generation for generation, _, _, _ in self._records), default=0)

    def waiting(self, generation: int, applied: int) -> list[tuple[int, bytes]]:
        """Returns the records that the database lacks, as (sequence number, data) pairs in order.

        Each run of the store marks its records with a new generation number. Only the records marked with
        ``generation`` count. ``applied`` is the sequence number of the last record in the database.

        Raises ``DamagedJournal`` if a record is missing although it had been synced to disk.
        """
        by_sequence = {
            sequence: (synced, data)
            for record_generation, sequence, synced, data in self._records
            if record_generation == generation
        }
        highest_synced = max((synced for synced, _ in by_sequence.values()), default=0)
        records: list[tuple[int, bytes]] = []
        sequence = applied + 1
        while sequence in by_sequence:
            records.append((sequence, by_sequence[sequence][1]))
            sequence += 1
        if sequence <= highest_synced:
            raise DamagedJournal(f"record {sequence} of '{self._path}' is missing or damaged")
        return records


def _records(path: Path) -> Iterator[tuple[int, int, int, bytes]]:
    """Yields each intact record in the journal file, even if the database already has that record.

    A record is a tuple of four parts:

    - the generation, a number that identifies the run of the store that wrote the record
    - the record's sequence number
    - the highest sequence number that was already synced to disk when the record was written
    - the record's data
    """
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return
    for start in range(0, len(content), HALF_BYTES):
        offset, end = start, min(start + HALF_BYTES, len(content))
        while offset + _OVERHEAD <= end:
            header = content[offset : offset + _HEADER.size]
            magic, generation, sequence, synced, length = _HEADER.unpack(header)
            (crc,) = _CRC.unpack_from(content, offset + _HEADER.size)
            data = content[offset + _OVERHEAD : offset + _OVERHEAD + length]
            complete = magic == _MAGIC and offset + _OVERHEAD + length <= end
            if complete and zlib.crc32(data, zlib.crc32(header)) == crc:
                yield generation, sequence, synced, data
                offset += -(-(_OVERHEAD + length) // BLOCK_BYTES) * BLOCK_BYTES
            else:
                offset += BLOCK_BYTES
