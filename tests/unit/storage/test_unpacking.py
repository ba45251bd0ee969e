"""Tests the decompression of downloads."""

from __future__ import annotations

import bz2
import gzip
import lzma
import random
from collections.abc import AsyncIterator

import pytest
import zstandard

from kvorum.storage import StorageError
from kvorum.storage.unpacking import FORMATS, PIECE_BYTES, unpacked

PACK = {"gz": gzip.compress, "bz2": bz2.compress, "xz": lzma.compress, "zst": zstandard.compress}
DATA = random.Random(1).randbytes(200_000) + bytes(100_000)
every_format = pytest.mark.parametrize("format", FORMATS)


async def pieces(file: bytes, format: str, size: int = 1 << 20) -> list[bytes]:
    async def batches() -> AsyncIterator[bytes]:
        for start in range(0, len(file), size):
            yield file[start : start + size]

    return [piece async for piece in unpacked(batches(), format)]


@every_format
@pytest.mark.parametrize("size", [997, 1 << 20])
async def test_a_file_may_have_several_streams_and_padding(format: str, size: int) -> None:
    pack = PACK[format]
    file = pack(DATA) + bytes(4) + pack(b"") + pack(b"end") + bytes(512)
    assert b"".join(await pieces(file, format, size)) == DATA + b"end"


@every_format
async def test_a_tiny_file_of_many_zeros_comes_in_small_pieces(format: str) -> None:
    sizes = [len(piece) for piece in await pieces(PACK[format](bytes(8 * PIECE_BYTES)), format)]
    assert sum(sizes) == 8 * PIECE_BYTES and max(sizes) <= 5 * PIECE_BYTES


@every_format
async def test_a_short_or_foreign_file_is_refused(format: str) -> None:
    whole = PACK[format](DATA)
    for file in (b"", whole[:-1], whole[:1000], whole + whole[:20]):
        with pytest.raises(StorageError, match="ends in the middle"):
            await pieces(file, format)
    for file in (b"<html>404</html>" * 9, whole + b"<html>404</html>" * 9):
        with pytest.raises(StorageError, match=f"can't be decompressed as '{format}'"):
            await pieces(file, format)
