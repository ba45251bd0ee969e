"""Decompresses a file while it arrives, in pieces of a limited size."""

from __future__ import annotations

import asyncio
import bz2
import lzma
import zlib
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Protocol

import zstandard

from kvorum.storage.errors import StorageError

PIECE_BYTES = 4 << 20
MAX_WINDOW_BYTES = 128 << 20
"""The memory that a file may ask of its decompressor. ``xz -9`` needs 65 MiB, and ``zstd --long`` 128."""
_ZSTD_SLICE_BYTES = 512
"""zstandard can't limit its output, but this much input gives at most 16 MiB."""


class _Stream(Protocol):
    """The decompressor of one stream. A file may consist of several."""

    @property
    def eof(self) -> bool: ...

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Yields the output for ``data``."""

    @property
    def rest(self) -> bytes:
        """The input after the stream's end."""


class _Buffered:
    def __init__(self, inner: lzma.LZMADecompressor | bz2.BZ2Decompressor) -> None:
        self._inner, self.eof, self.rest = inner, False, b""

    def feed(self, data: bytes) -> Iterator[bytes]:
        yield self._inner.decompress(data, PIECE_BYTES)
        while not (self._inner.eof or self._inner.needs_input):
            yield self._inner.decompress(b"", PIECE_BYTES)
        self.eof, self.rest = self._inner.eof, self._inner.unused_data


class _Gzip:
    def __init__(self) -> None:
        self._inner, self.eof, self.rest = zlib.decompressobj(zlib.MAX_WBITS | 16), False, b""

    def feed(self, data: bytes) -> Iterator[bytes]:
        while not self._inner.eof and (piece := self._inner.decompress(data, PIECE_BYTES)):
            yield piece
            data = self._inner.unconsumed_tail
        self.eof, self.rest = self._inner.eof, self._inner.unused_data


class _Zstd:
    def __init__(self) -> None:
        self._inner = zstandard.ZstdDecompressor(max_window_size=MAX_WINDOW_BYTES).decompressobj()
        self.eof, self.rest = False, b""

    def feed(self, data: bytes) -> Iterator[bytes]:
        for start in range(0, len(data), _ZSTD_SLICE_BYTES):
            end = start + _ZSTD_SLICE_BYTES
            yield self._inner.decompress(data[start:end])
            if self._inner.eof:
                self.eof, self.rest = True, self._inner.unused_data + data[end:]
                return


FORMATS: dict[str, Callable[[], _Stream]] = {
    "gz": _Gzip,
    "bz2": lambda: _Buffered(bz2.BZ2Decompressor()),
    "xz": lambda: _Buffered(lzma.LZMADecompressor(lzma.FORMAT_XZ, MAX_WINDOW_BYTES)),
    "zst": _Zstd,
}
_FEED_BYTES = 64 << 10
"""Each stream's end copies the rest of its input. Short inputs keep a file of many tiny streams linear."""


class _Unpacker:
    def __init__(self, format: str) -> None:
        self._new = FORMATS[format]
        self.stream = self._new()

    def pieces(self, data: bytes) -> Iterator[bytes]:
        output = bytearray()
        for start in range(0, len(data), _FEED_BYTES):
            for piece in self._feed(data[start : start + _FEED_BYTES]):
                output += piece
                if len(output) >= PIECE_BYTES:
                    yield bytes(output)
                    output.clear()
        yield bytes(output)

    def _feed(self, data: bytes) -> Iterator[bytes]:
        while data := data.lstrip(b"\0") if self.stream.eof else data:  # zeros may pad a stream
            if self.stream.eof:
                self.stream = self._new()
            yield from self.stream.feed(data)
            data = self.stream.rest


async def unpacked(batches: AsyncIterator[bytes], format: str) -> AsyncIterator[bytes]:
    """Yields the content of a file in one of the ``FORMATS``. Raises ``StorageError``."""
    unpacker = _Unpacker(format)
    async for batch in batches:
        pieces = unpacker.pieces(batch)
        while True:
            try:
                piece = await asyncio.to_thread(next, pieces, None)
            except (zlib.error, lzma.LZMAError, zstandard.ZstdError, OSError) as error:
                raise StorageError(
                    f"the file can't be decompressed as '{format}' ({error}); check the URL and 'compression'"
                ) from error
            if piece is None:
                break
            yield piece
    if not unpacker.stream.eof:
        raise StorageError(f"the file ends in the middle of its '{format}' data; download it again")
