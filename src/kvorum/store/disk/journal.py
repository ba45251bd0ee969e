"""The store's journal, a file with two halves that keeps records on disk until SQLite has them.

Invariant: what was appended and synced can be read back, complete and in order, until ``applied`` reports
that the database has it. Each record begins at a block of its own, so appending never rewrites synced data.
The file has its full size from the start. So a sync writes only data, and a full disk can't stop it, unless
the file system copies on write.

A record's header contains the magic, the generation, the sequence number, the last sequence number that was
synced when the record was written, the length, and the CRC-32 of the whole record. A new format needs a new
magic.

Each start of the store begins a new generation of the journal (``life`` in the code). The database stores the
current generation, and records of older generations are ignored.

Sequence numbers have no gaps. If a record is missing although a later record says that it was synced, the
journal is damaged. An incomplete record at the end that was never synced is dropped.
"""

from __future__ import annotations

import errno
import os
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path

_MAGIC = b"KvJ1"
_HEAD = struct.Struct("<4sIQQI")
_CRC = struct.Struct("<I")
_OVERHEAD = _HEAD.size + _CRC.size
BLOCK_BYTES = 4096
HALF_BYTES = 2 << 20


class DamagedJournal(Exception):
    """The journal lacks records that were synced. The message names the first missing one."""


class Journal:
    """Appends records. Not thread-safe. ``append`` only writes to the page cache, so it does not block."""

    def __init__(self, path: Path, life: int) -> None:
        """Open the file that ``allocate`` has created, as an empty journal of the generation ``life``.

        Raises ``FileNotFoundError`` if the file is missing or lacks its full size, and ``OSError`` for other
        failures.
        """
        self.life = life
        self.descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
        if os.fstat(self.descriptor).st_size != 2 * HALF_BYTES:
            self.close()
            raise FileNotFoundError(errno.ENOENT, "not allocated yet", str(path))
        self._ends = [0, 0]
        """The bytes used in each half."""
        self._last = [0, 0]
        """The last sequence in each half."""
        self._active = 0

    def append(self, sequence: int, synced: int, data: bytes) -> bool:
        """Append a record for the next sync; returns ``False`` if there is no room for it now.

        ``synced`` is the sequence number of the last record that is already synced. Raises ``OSError`` if the
        write fails; the journal remains usable afterwards.
        """
        head = _HEAD.pack(_MAGIC, self.life, sequence, synced, len(data))
        record = b"".join((head, _CRC.pack(zlib.crc32(data, zlib.crc32(head))), data))
        taken = -(-len(record) // BLOCK_BYTES) * BLOCK_BYTES
        if self._ends[self._active] + taken > HALF_BYTES:
            if self._ends[1 - self._active] or taken > HALF_BYTES:
                return False
            self._active = 1 - self._active
        half = self._active
        place = half * HALF_BYTES + self._ends[half]
        if os.pwrite(self.descriptor, record, place) != len(record):
            raise OSError(errno.ENOSPC, "a write to the journal was cut short")
        self._ends[half] += taken
        self._last[half] = sequence
        return True

    @property
    def crowded(self) -> bool:
        """Whether both halves contain records that the database may lack."""
        return all(self._ends)

    def applied(self, sequence: int) -> None:
        """Free the space of all records up to ``sequence``, which the database has on disk."""
        for half in (0, 1):
            if self._last[half] <= sequence:
                self._ends[half] = 0

    def close(self) -> None:
        """Close the file."""
        os.close(self.descriptor)


def allocate(path: Path) -> None:
    """Extend the file to its full size with zeros: writing into a hole would need free space and metadata.

    Blocks on the disk. Raises ``OSError`` if there is not enough space, after freeing the space that it has
    allocated.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        size = os.fstat(descriptor).st_size
        while size < 2 * HALF_BYTES:
            size += os.pwrite(descriptor, bytes(2 * HALF_BYTES - size), size)
        os.fsync(descriptor)
    except OSError:
        os.ftruncate(descriptor, 0)
        raise
    finally:
        os.close(descriptor)


def read(path: Path, life: int, applied: int) -> list[tuple[int, bytes]]:
    """Returns (sequence, data) for each record of generation ``life`` after ``applied``, in order.

    Returns an empty list if there is no journal. Raises ``DamagedJournal`` if a synced record is missing, and
    ``OSError`` if the file can't be read.
    """
    found = {sequence: (synced, data) for lived, sequence, synced, data in _records(path) if lived == life}
    promised = max((synced for synced, _ in found.values()), default=0)
    records: list[tuple[int, bytes]] = []
    sequence = applied + 1
    while sequence in found:
        records.append((sequence, found[sequence][1]))
        sequence += 1
    if sequence <= promised:
        raise DamagedJournal(f"record {sequence} of '{path}' is missing or damaged")
    return records


def newest_life(path: Path) -> int:
    """Returns the highest generation of the journal's records, or 0 if it has none. Raises ``OSError``."""
    return max((life for life, _, _, _ in _records(path)), default=0)


def _records(path: Path) -> Iterator[tuple[int, int, int, bytes]]:
    """Yields (generation, sequence, synced, data) for each intact record, from both halves.

    This includes records that the database already has; their sequences are lower.
    """
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return
    for start in range(0, len(content), HALF_BYTES):
        place, end = start, min(start + HALF_BYTES, len(content))
        while place + _OVERHEAD <= end:
            head = content[place : place + _HEAD.size]
            magic, lived, sequence, synced, length = _HEAD.unpack(head)
            (crc,) = _CRC.unpack_from(content, place + _HEAD.size)
            data = content[place + _OVERHEAD : place + _OVERHEAD + length]
            whole = magic == _MAGIC and place + _OVERHEAD + length <= end
            if whole and zlib.crc32(data, zlib.crc32(head)) == crc:
                yield lived, sequence, synced, data
                place += -(-(_OVERHEAD + length) // BLOCK_BYTES) * BLOCK_BYTES
            else:
                place += BLOCK_BYTES
