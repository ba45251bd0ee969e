"""Compresses and decompresses archives. The compression of a file is detected by its first bytes."""

from __future__ import annotations

import contextlib
import gzip
import shutil
import threading
import zlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from io import BufferedReader
from typing import BinaryIO, Protocol

import zstandard

from kvorum.backup.archive import zstd
from kvorum.backup.archive.reader import Stream
from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.core import sandbox_launcher
from kvorum.core.programs import PIPE, BlockingProcess
from kvorum.core.sandbox import Sandbox

_GZIP = b"\x1f\x8b"
_LZOP = b"\x89LZO\0\r\n\x1a\n"
_CHUNK_BYTES = 1 << 20
_LZOP_MEMORY_BYTES = 256 << 20


class _CheckedStream:
    """A stream that raises ``BackupError`` if reading fails, and ``DamagedArchive`` for corrupt data."""

    def __init__(self, read: Callable[[int], bytes | memoryview]) -> None:
        self._read = read

    def read(self, size: int, /) -> bytes | memoryview:
        try:
            return self._read(size)
        except EOFError:
            raise DamagedArchive("is incomplete: it was not written or copied completely") from None
        except (zstandard.ZstdError, zlib.error, gzip.BadGzipFile) as error:
            raise DamagedArchive(f"is damaged and can't be decompressed: {error}") from None
        except OSError as error:
            raise BackupError(f"can't be read: {error.strerror or error}") from None


@contextlib.contextmanager
def unpacked(file: BufferedReader) -> Iterator[Stream]:
    """Yield a stream that decompresses a file from its current position. Uncompressed files work too.

    Reading raises ``BackupError`` or ``DamagedArchive``.
    """
    try:
        magic = file.peek(len(_LZOP))
    except OSError as error:
        raise BackupError(f"can't be read: {error.strerror or error}") from None
    if magic.startswith(zstd.MAGIC):
        with zstd.reader_of(file) as frames:
            yield _CheckedStream(frames.read)
    elif magic.startswith(_GZIP):
        with gzip.GzipFile(fileobj=file) as unzipped:
            yield _CheckedStream(unzipped.read)
    elif magic.startswith(_LZOP):
        with _lzop(file) as stream:
            yield stream
    else:
        yield _CheckedStream(file.read)


@contextlib.contextmanager
def _lzop(file: BinaryIO) -> Iterator[Stream]:
    """Yield a stream that decompresses a file with ``lzop -dc``.

    If lzop has failed, reading raises ``DamagedArchive`` at the end of the stream.
    """
    process = _start_lzop("-dc", PIPE)

    def feed() -> None:
        with contextlib.suppress(OSError), process.stdin:
            shutil.copyfileobj(file, process.stdin, _CHUNK_BYTES)

    feeder = threading.Thread(target=feed, name="lzop", daemon=True)
    feeder.start()

    def read(size: int) -> bytes:
        data = process.stdout.read(size)
        if not data and process.wait():
            error = BackupError if process.wait() == sandbox_launcher.FAILED else DamagedArchive
            raise error(f"can't be decompressed: {_lzop_reason(process)}")
        return data

    with process:
        try:
            yield _CheckedStream(read)
        finally:
            process.kill()
            feeder.join()


class PartWriter(Protocol):
    """Writes an archive part by part. A part is either the header or one extent."""

    def write(self, part: bytes, /) -> object:
        """Write a part."""


@contextlib.contextmanager
def writer_of(compress: str, file: BinaryIO, threads: int = 1) -> Iterator[PartWriter]:
    """Yield a writer that compresses the parts of an archive into a file.

    ``compress`` is ``zst``, ``gz``, ``lzo``, or empty for no compression. ``threads`` is the number of
    compression threads, and applies only to ``zst``. The file is complete only after the context has ended
    without an error.
    """
    if compress == "zst":
        with ThreadPoolExecutor(threads, "zstd") as pool:
            frames = zstd.ZstdWriter(file, pool, threads + 1)
            yield frames
            frames.finish()
    elif compress == "gz":
        with gzip.GzipFile(fileobj=file, mode="wb", filename="", compresslevel=6) as zipped:
            yield zipped
    elif compress == "lzo":
        with _lzop_writer(file) as pipe:
            yield pipe
    else:
        yield file


@contextlib.contextmanager
def _lzop_writer(file: BinaryIO) -> Iterator[PartWriter]:
    file.flush()
    with _start_lzop("-c", file) as process:
        yield process.stdin
        process.stdin.close()
        if process.wait():
            raise BackupError(f"lzop could not compress the backup: {_lzop_reason(process)}")


def _lzop_reason(process: BlockingProcess) -> str:
    """Returns why an lzop has failed, after its end."""
    lines = process.stderr.read().decode(errors="replace").strip().splitlines()
    return lines[-1] if lines else f"lzop ended with status {process.wait()}"


def _start_lzop(flag: str, target: int | BinaryIO) -> BlockingProcess:
    try:
        command = Sandbox(memory_bytes=_LZOP_MEMORY_BYTES).command(["lzop", flag])
        return BlockingProcess(command, stdin=PIPE, stdout=target, stderr=PIPE, shares_group=True)
    except FileNotFoundError:
        raise BackupError("the program lzop is not installed; install the package lzop") from None
