"""Compresses and decompresses Zstandard files with several threads.

Each part of an archive (the header or an extent) is written as an independent frame, so that a reader can
start at any frame. A seek table at the end lists the frames' sizes. To other programs, the result is an
ordinary Zstandard file. RFC 8878 defines the layout of frames.
"""

from __future__ import annotations

import contextlib
from array import array
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import BinaryIO, NamedTuple

import zstandard

from kvorum.backup.archive.seek_table import SeekTable

MAGIC = b"\x28\xb5\x2f\xfd"
THREADS = 2
_LEVEL = 1
"""The compression level. Level 1 is twice as fast as zstd's default of 3, and its output is 10 % larger."""
_BLOCK_BYTES = 128 << 10
"""The maximum size of a decompressed block."""
_MAX_BLOCKS = 32
"""A long frame is decompressed in steps of this many blocks.

A frame is long if its decompressed size is unknown or exceeds ``_MAX_BYTES``.
"""
_MAX_BYTES = _MAX_BLOCKS * _BLOCK_BYTES
_SKIPPABLE = b"\x2a\x4d\x18"
_SIZE_BYTES, _DICTIONARY_BYTES = (0, 2, 4, 8), (0, 1, 2, 4)
_RLE_BLOCK = 1


class _Piece(NamedTuple):
    """Consecutive compressed blocks of one frame.

    ``first`` is true if the piece begins its frame, and ``last`` is true if the piece ends its frame.
    """

    packed: bytes
    first: bool
    last: bool


@contextlib.contextmanager
def reader_of(file: BinaryIO, threads: int = THREADS) -> Iterator[ZstdReader]:
    """Yield a reader that decompresses a file from its current position.

    The reader uses threads to decompress data before it is requested.
    """
    with ThreadPoolExecutor(threads, "unzstd") as pool, ThreadPoolExecutor(1, "unzstd-long") as serial_pool:
        reader = ZstdReader(file, pool, serial_pool, threads + 1)
        try:
            yield reader
        finally:
            reader.cancel()


class ZstdReader:
    """Decompresses a Zstandard file.

    Frames that declare a decompressed size of at most ``_MAX_BYTES`` are decompressed in parallel. Any other
    frame is split into pieces, which one thread decompresses in order.
    """

    def __init__(
        self, file: BinaryIO, pool: ThreadPoolExecutor, serial_pool: ThreadPoolExecutor, max_pending: int
    ) -> None:
        self._pieces = _pieces(file)
        self._pool = pool
        self._serial_pool = serial_pool
        self._max_pending = max_pending
        self._pending: deque[Future[bytes]] = deque()
        self._long_frame_decompressor = zstandard.ZstdDecompressor().decompressobj()
        self._buffer = memoryview(b"")

    def read(self, size: int, /) -> memoryview:
        """Returns up to ``size`` bytes. An empty result means the end of the file.

        Raises ``EOFError`` if the file ends within a frame, ``ZstdError`` if the data is damaged, and
        ``OSError`` if the file can't be read.
        """
        while not self._buffer:
            while len(self._pending) < self._max_pending and (future := self._submit_next()):
                self._pending.append(future)
            if not self._pending:
                break
            self._buffer = memoryview(self._pending.popleft().result())
        data, self._buffer = self._buffer[:size], self._buffer[size:]
        return data

    def cancel(self) -> None:
        """Cancel the remaining work."""
        for future in self._pending:
            future.cancel()

    def _submit_next(self) -> Future[bytes] | None:
        """Start to decompress the file's next ``_Piece``, and return a future for the decompressed data.

        Returns ``None`` at the end of the file. If the file can't be read, the error is stored in the future
        instead of being raised here.
        """
        try:
            piece = next(self._pieces, None)
        except (EOFError, OSError, zstandard.ZstdError) as error:
            failed: Future[bytes] = Future()
            failed.set_exception(error)
            return failed
        if piece is None:
            return None
        if piece.first and piece.last:
            return self._pool.submit(unpack_frame, piece.packed)
        if piece.first:
            self._long_frame_decompressor = zstandard.ZstdDecompressor().decompressobj()
        return self._serial_pool.submit(self._long_frame_decompressor.decompress, piece.packed)


def _pieces(file: BinaryIO) -> Iterator[_Piece]:
    """Split a file into pieces that are each decompressed in one step.

    A frame is one piece if its header declares a decompressed size of at most ``_MAX_BYTES``. Any other frame
    is split after every ``_MAX_BLOCKS`` blocks. Raises ``EOFError`` if the file ends within a frame.
    """
    while start := file.read(1):
        magic = start + _read_exactly(file, len(MAGIC) - 1)
        if magic[1:] == _SKIPPABLE and start[0] >> 4 == 5:
            remaining = int.from_bytes(_read_exactly(file, 4), "little")
            while remaining:
                remaining -= len(_read_exactly(file, min(remaining, _BLOCK_BYTES)))
            continue
        if magic != MAGIC:
            raise zstandard.ZstdError("the data after a frame is not a frame")
        descriptor = _read_exactly(file, 1)
        flags = descriptor[0]
        single_segment = flags >> 5 & 1
        size_field_bytes = _SIZE_BYTES[flags >> 6] or single_segment
        parts = [
            magic,
            descriptor,
            _read_exactly(file, 1 - single_segment + _DICTIONARY_BYTES[flags & 3] + size_field_bytes),
        ]
        is_short = 0 <= zstandard.frame_content_size(b"".join(parts)) <= _MAX_BYTES
        first, last, block_count, frame_bytes = True, False, 0, 0
        while not last:
            head = _read_exactly(file, 3)
            fields = int.from_bytes(head, "little")
            last, kind, size = bool(fields & 1), fields >> 1 & 3, fields >> 3
            if size > _BLOCK_BYTES:
                raise zstandard.ZstdError("a block is too large")
            parts += [head, _read_exactly(file, 1 if kind == _RLE_BLOCK else size)]
            block_count, frame_bytes = block_count + 1, frame_bytes + len(head) + size
            if last:
                parts.append(_read_exactly(file, 4 * (flags >> 2 & 1)))
            if last or (block_count == _MAX_BLOCKS and not is_short):
                yield _Piece(b"".join(parts), first, last)
                parts, first, block_count = [], False, 0
            elif is_short and frame_bytes > _MAX_BYTES:
                raise zstandard.ZstdError("a frame is larger than its header says")


def _read_exactly(file: BinaryIO, size: int) -> bytes:
    data = file.read(size)
    if len(data) < size:
        raise EOFError
    return data


def begins_with_short_frame(file: BinaryIO) -> bool:
    """Returns whether a file's first frame is short enough to decompress in one step.

    This is true of all frames that Kvorum writes.
    """
    try:
        piece = next(_pieces(file), None)
    except (EOFError, zstandard.ZstdError):
        return False
    return piece is not None and piece.first and piece.last


def frame_starts(file: BinaryIO) -> array[int] | None:
    """Returns the file offset of each frame, followed by the end of the last one. Reads the whole file.

    Returns ``None`` if a frame is damaged, or too long to be decompressed in one step.
    """
    starts = array("Q", [0])
    try:
        for piece in _pieces(file):
            if not (piece.first and piece.last):
                return None
            starts.append(starts[-1] + len(piece.packed))
    except (EOFError, zstandard.ZstdError):
        return None
    return starts


def unpack_frame(frame: bytes) -> bytes:
    """Decompress a whole frame. Raises ``ZstdError``."""
    decompressor = zstandard.ZstdDecompressor()
    has_size = zstandard.frame_content_size(frame) > 0
    data: bytes = (
        decompressor.decompress(frame) if has_size else decompressor.decompressobj().decompress(frame)
    )
    return data


class ZstdWriter:
    """Writes each part of an archive as a separate frame. The threads of ``pool`` compress the frames."""

    def __init__(self, file: BinaryIO, pool: ThreadPoolExecutor, max_pending: int) -> None:
        self._file = file
        self._pool = pool
        self._max_pending = max_pending
        self._pending: deque[tuple[int, Future[bytes]]] = deque()
        self._table = SeekTable()

    def write(self, part: bytes, /) -> None:
        """Compress a part in the background. Waits while too many parts are in progress."""
        self._pending.append((len(part), self._pool.submit(_pack, part)))
        while len(self._pending) > self._max_pending:
            self._write_next()

    def finish(self) -> None:
        """Wait until the remaining parts are compressed, write them, and append the seek table."""
        while self._pending:
            self._write_next()
        self._file.write(self._table.render())

    def _write_next(self) -> None:
        size, future = self._pending.popleft()
        packed = future.result()
        self._file.write(packed)
        self._table.add(len(packed), size)


def _pack(part: bytes) -> bytes:
    packed: bytes = zstandard.ZstdCompressor(level=_LEVEL, write_checksum=True).compress(part)
    return packed
