"""Writes uploaded and downloaded files to a storage.

A file is written under a hidden name in its destination folder, and its checksum is calculated along the way.
The file gets its final name when it is complete.

Partial files are cleaned up in two ways. ``IncompleteVolumes`` keeps a record of each partial file, and
removes the file after a crash. In addition, each new transfer searches its destination folder for partial
files older than a day, and removes them even if they have no record.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import hashlib
import os
import re
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from enum import Enum, auto
from pathlib import Path
from typing import Any, Protocol

from kvorum.core import durable
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent
from kvorum.storage.errors import NoSpace, StorageError
from kvorum.storage.half_made import IncompleteVolumes, Note
from kvorum.storage.kind import StorageKind

Check = Callable[[], Awaitable[None]]
BATCH_BYTES = 1 << 20
"""The number of incoming bytes that are collected in memory before they are written to the file."""

_PREFIX = ".arriving-"
_STALE_AFTER_S = 86400.0
_NAME_RULES = {
    "iso": (re.compile(r".+\.(iso|img)", re.IGNORECASE), ".iso or .img"),
    "vztmpl": (
        re.compile(r".+\.tar(\.(gz|xz|zst|bz2))?", re.IGNORECASE),
        ".tar, .tar.gz, .tar.xz, .tar.zst or .tar.bz2",
    ),
    "import": (
        re.compile(r".+\.(ova|ovf|qcow2|raw|vmdk)", re.IGNORECASE),
        ".ova, .ovf, .qcow2, .raw or .vmdk",
    ),
}


def file_name(content: str, filename: str) -> str:
    """Returns a safe file name for an upload or download, based on the user's ``filename``.

    Directories are stripped from the name, and special characters are replaced by ``_``. Raises
    ``ParameterError`` if the result is not a valid name for this type of content.
    """
    basename = re.split(r"[/\\]", filename)[-1]
    name = re.sub(r"[^A-Za-z0-9._-]", "_", basename)
    pattern, extensions = _NAME_RULES[content]
    if name.startswith((".", "-")) or not pattern.fullmatch(name):
        raise ParameterError(
            {
                "filename": (
                    f"'{filename[:80]}' is not a file name for content '{content}'; "
                    f"it must end with {extensions}"
                )
            }
        )
    return name


def destination_of(kind: StorageKind, content: str, filename: str) -> tuple[VolumeId, Path]:
    """Returns the volume id and the path under which a received file will be stored.

    Raises ``ParameterError`` for an invalid name, and ``StorageError`` if the storage does not allow this
    content.
    """
    if content not in kind.entry.content:
        allowed = ", ".join(kind.entry.content) or "nothing"
        raise StorageError(
            f"storage '{kind.id}' does not allow content '{content}'; it allows: {allowed}"
        ).because(ErrorCode.CONTENT_NOT_ALLOWED, storage=kind.id, content=content)
    volume = VolumeId(kind.id, f"{content}/{file_name(content, filename)}")
    return volume, kind.file(volume)


class Access(Protocol):
    """The signature of ``StorageKind.access``, which runs a blocking function on a storage's files."""

    def __call__[T](self, function: Callable[..., T], /, *arguments: Any) -> Coroutine[Any, Any, T]: ...


class Outcome(Enum):
    """What ``IncomingFile.commit`` has done with the destination."""

    NEW = auto()
    REPLACED = auto()
    UNCHANGED = auto()


async def has_checksum(path: Path, algorithm: str, checksum: str, access: Access) -> bool:
    """Returns whether a file on a storage has this checksum. Raises ``StorageError``."""
    hash, offset = hashlib.new(algorithm, usedforsecurity=False), 0
    while data := await access(_read, path, offset):
        await asyncio.to_thread(hash.update, data)
        offset += len(data)
    return hash.hexdigest() == checksum.strip().lower()


class IncomingFile:
    """An upload or download in progress, whose destination is ``path``."""

    def __init__(
        self,
        path: Path,
        incomplete: IncompleteVolumes,
        algorithm: str | None = None,
        access: Access = asyncio.to_thread,
    ) -> None:
        self._path = path
        self._incomplete = incomplete
        self._intent: Intent[Note] | None = None
        self._partial_path = path.with_name(f"{_PREFIX}{secrets.token_hex(8)}")
        self._hash = hashlib.new(algorithm, usedforsecurity=False) if algorithm else None
        self._algorithm = algorithm
        self._access = access

    async def receive(self, chunks: AsyncIterator[bytes], compression: str = "") -> int:
        """Write the incoming data to the partial file, and return the file's length in bytes.

        The checksum is that of the data before it is decompressed. On any error, the partial file is removed.
        Raises ``NoSpace``, ``StorageError``, and whatever ``chunks`` raises.
        """
        length, batches = 0, self._batches(chunks)
        if compression:
            from kvorum.storage.unpacking import unpacked

            batches = unpacked(batches, compression)
        try:
            await self._access(_prepare, self._path)
            await durable.in_thread(self._begin_intent)
            await self._access(_create, self._partial_path, self._path)
            async for batch in batches:
                length += len(batch)
                await self._access(_append, self._partial_path, self._path, batch)
        except BaseException:
            await self.drop()
            raise
        return length

    async def commit(self, checksum: str = "", check_replacing: Check | None = None) -> Outcome:
        """Verify the checksum, and give the file its final name. On any error, the partial file is removed.

        An existing file with the same content stays, so its readers are not disturbed. Another one is
        replaced atomically, unless ``check_replacing`` is missing or raises. Raises ``StorageError`` for a
        wrong checksum or a name conflict.
        """
        try:
            if self._hash is not None and (digest := self._hash.hexdigest()) != checksum.strip().lower():
                raise StorageError(
                    f"checksum mismatch: {self._algorithm} is '{digest}', expected '{checksum[:128]}'"
                ).because(ErrorCode.CHECKSUM_MISMATCH)
            exists = await self._access(os.path.lexists, self._path)
            if exists and await self._equals_existing():
                await self.drop()
                return Outcome.UNCHANGED
            if exists and check_replacing is not None:
                await check_replacing()
            await self._access(_rename, self._partial_path, self._path, exists and bool(check_replacing))
            await durable.in_thread(self._end_intent)
        except BaseException:
            await self.drop()
            raise
        return Outcome.REPLACED if exists else Outcome.NEW

    async def _equals_existing(self) -> bool:
        offset = 0
        while (count := await self._access(_equal_bytes, self._partial_path, self._path, offset)) > 0:
            offset += count
        return count == 0

    async def drop(self) -> None:
        """Remove the partial file, if there is one.

        If the storage does not answer, ``IncompleteVolumes`` removes the file later.
        """
        await asyncio.shield(self._drop())

    async def _drop(self) -> None:
        try:
            await self._access(_remove, self._partial_path)
        except StorageError:
            if self._intent is not None:
                self._incomplete.defer_removal(self._intent)
        else:
            await durable.in_thread(self._end_intent)

    def _begin_intent(self) -> None:
        try:
            self._intent = self._incomplete.begin_record(file=self._partial_path)
        except OSError as error:
            raise _write_error(self._path, error) from error

    def _end_intent(self) -> None:
        if self._intent is not None:
            self._incomplete.delete_record(self._intent)

    async def _batches(self, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        batch = bytearray()
        async for chunk in chunks:
            batch += chunk
            if len(batch) >= BATCH_BYTES:
                yield await self._hashed(bytes(batch))
                batch.clear()
        yield await self._hashed(bytes(batch))

    async def _hashed(self, data: bytes) -> bytes:
        if self._hash is not None:
            await asyncio.to_thread(self._hash.update, data)
        return data


# These functions access the storage, and may run in another process.


def _prepare(path: Path) -> None:
    """Create the destination folder, and remove the partial files in it that are older than a day."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        for partial_path in path.parent.glob(f"{_PREFIX}*"):
            with contextlib.suppress(FileNotFoundError):
                if time.time() - partial_path.stat().st_mtime > _STALE_AFTER_S:
                    partial_path.unlink()
    except OSError as error:
        raise _write_error(path, error) from error


def _create(partial_path: Path, path: Path) -> None:
    try:
        os.close(os.open(partial_path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644))
    except OSError as error:
        raise _write_error(path, error) from error


def _append(partial_path: Path, path: Path, data: bytes) -> None:
    try:
        with partial_path.open("ab") as file:
            file.write(data)
    except OSError as error:
        raise _write_error(path, error) from error


def _read(path: Path, offset: int) -> bytes:
    """Read one batch. A single call for a large file would look like a storage that does not answer."""
    try:
        with path.open("rb") as file:
            return os.pread(file.fileno(), BATCH_BYTES, offset)
    except OSError as error:
        raise StorageError(f"can't read '{path.name}' in '{path.parent}': {error.strerror}") from error


def _equal_bytes(partial_path: Path, path: Path, offset: int) -> int:
    """Compare one batch of both files. Returns its length, which is 0 at their end, or -1 if they differ."""
    try:
        if not path.is_file() or path.stat().st_size != partial_path.stat().st_size:
            return -1
    except OSError as error:
        raise _write_error(path, error) from error
    data = _read(path, offset)
    return len(data) if data == _read(partial_path, offset) else -1


def _rename(partial_path: Path, path: Path, replace: bool) -> None:
    try:
        with partial_path.open("rb") as file:
            os.fsync(file.fileno())
        if replace:
            partial_path.replace(path)
        else:
            _rename_if_free(partial_path, path)
    except FileExistsError:
        raise StorageError(f"'{path.name}' already exists; remove it first, or choose another name").because(
            ErrorCode.FILE_EXISTS, name=path.name
        ) from None
    except OSError as error:
        raise _write_error(path, error) from error


def _rename_if_free(partial_path: Path, path: Path) -> None:
    """Rename a file without replacing an existing one. Raises ``FileExistsError``."""
    try:
        path.hardlink_to(partial_path)
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EOPNOTSUPP, errno.EMLINK):
            raise
        # Some SMB servers have no hard links, so fall back to a check and a rename. This is not atomic: if
        # another program creates the file between the two steps, its file is overwritten.
        if path.exists():
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(path)) from None
        partial_path.replace(path)
    else:
        partial_path.unlink()


def _remove(partial_path: Path) -> None:
    partial_path.unlink(missing_ok=True)


def _write_error(path: Path, error: OSError) -> StorageError:
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return NoSpace(
            f"there is not enough space for '{path.name}' in '{path.parent}'; free some "
            "space, or choose another storage"
        )
    return StorageError(f"can't write '{path.name}' in '{path.parent}': {error.strerror}")
