"""Copies a file or a folder from a source on any node into a new folder on this node.

The source's node sends a tar stream. Only tar in the jail writes it, so no name or link leads elsewhere.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import errno
import io
import shutil
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from kvorum.api.declaration import Peers, TaskLog
from kvorum.backup.errors import BackupError
from kvorum.core import plain_text, programs
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import until
from kvorum.guests.container import inside
from kvorum.guests.model.container_config import ContainerConfig, Mount
from kvorum.guests.operations.container.restore import Backup
from kvorum.workflows.file_restore.reader.protocol import PIECE_BYTES
from kvorum.workflows.file_restore.sessions import ANSWER_S, Transfer
from kvorum.workflows.file_restore.sources import Name

TRANSFERS = "/kvorum/nodes/{node}/file-restore/transfers"
FILES = "files"
"""The source decides the mode of the folder that it is unpacked into. So a private folder is above that."""
RESERVE_BYTES = 256 << 20
"""What stays free in the folder's file system; on a small one, a twentieth."""


class Piece(msgspec.Struct, frozen=True):
    """A part of a transfer, in Base64. Nodes exchange it, so fields may only be added."""

    data: str
    is_last: bool
    warnings: list[str] = []


@contextlib.asynccontextmanager
async def new_target(folder: Path) -> AsyncIterator[Path]:
    """Create ``folder``, and yield the place for the files. After an error, an empty folder is removed."""
    files = folder / FILES
    try:
        for each in (folder, files):
            await asyncio.to_thread(each.mkdir, 0o700)
    except OSError as error:
        raise BackupError(
            f"can't create the folder '{folder}': {error.strerror}; name a new folder"
        ) from None
    try:
        yield files
    except BaseException:
        await asyncio.shield(asyncio.to_thread(_remove_if_empty, files, folder))
        raise


def _remove_if_empty(*folders: Path) -> None:
    for folder in folders:
        with contextlib.suppress(OSError):
            folder.rmdir()


async def from_container_backup(backup: Backup, path: Path, files: Path, log: TaskLog) -> None:
    """Copy as a restore does, with ACLs and extended attributes. Raises ``KvorumError``."""
    for mount in _left_out(ContainerConfig.parse(0, backup.saved.config), path):
        log.warn(f"the backup lacks the files of the {mount.source.value} {mount.key} ('{mount.path}')")
    selection = inside.Selection(only=f".{path}".removesuffix("/"))
    await backup.unpack(inside.Tree(inside.Volume(files)), log, selection)


def _left_out(config: ContainerConfig, path: Path) -> list[Mount]:
    """Returns the mount points that hold ``path`` or lie below it, and whose files are in no backup."""
    mounts = sorted(config.mounts.values(), key=lambda mount: mount.path)
    above = [mount for mount in mounts if path.is_relative_to(mount.path)]
    below = [mount for mount in mounts if path in Path(mount.path).parents]
    return [mount for mount in (*above[-1:], *below) if not mount.is_archived]


async def from_source(peers: Peers, node: str, name: Name, path: Path, files: Path, log: TaskLog) -> None:
    """Copy from any source on ``node``. Raises ``KvorumError``, and then leaves no file."""
    log.progress(0.0, "opening the files")
    transfer = await until(lambda: _begin(peers, node, name, path), every_s=0.1)
    address = f"{TRANSFERS.format(node=node)}/{transfer.id}"

    async def fetch() -> Piece:
        piece = msgspec.convert(
            await peers.call(node, "POST", address, timeout=ANSWER_S), Piece, strict=False
        )
        for warning in piece.warnings:
            log.warn(warning)
        return piece

    pulled = _Pulled(fetch, files)
    try:
        for warning in transfer.warnings:
            log.warn(warning)
        stream = inside.Stream(str(path), 0, lambda: io.BufferedReader(pulled, PIECE_BYTES))
        await inside.unpack(inside.Tree(inside.Volume(files)), stream, _Progress(log, pulled, transfer.size))
    except BaseException as error:
        await asyncio.shield(programs.run(["rm", "-rf", "--one-file-system", "--", files], None))
        if pulled.failure is not None and isinstance(error, KvorumError):
            raise pulled.failure from None
        raise
    finally:
        with contextlib.suppress(KvorumError):  # then the transfer ends with its session
            await peers.call(node, "DELETE", address)


async def _begin(peers: Peers, node: str, name: Name, path: Path) -> Transfer | None:
    """Returns ``None`` while the source is being opened."""
    request = {**name._asdict(), "filepath": base64.b64encode(bytes(path)).decode()}
    try:
        answer = await peers.call(node, "POST", TRANSFERS.format(node=node), request, timeout=ANSWER_S)
    except KvorumError as error:
        if error.cause == ErrorCode.FILES_OPENING.cause():
            return None
        raise
    return msgspec.convert(answer, Transfer, strict=False)


class _Pulled(io.RawIOBase):
    """A transfer as a file, for a thread. It fails before the file system of ``folder`` is full."""

    def __init__(self, fetch: Callable[[], Coroutine[None, None, Piece]], folder: Path) -> None:
        self._fetch, self._folder, self._loop = fetch, folder, asyncio.get_running_loop()
        self._piece, self._is_last = io.BytesIO(), False
        self.done_bytes = 0
        self.failure: KvorumError | None = None

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not (count := self._piece.readinto(buffer)) and not self._is_last:
            try:
                self._next()
            except KvorumError as error:
                self.failure = error
                raise OSError(errno.EIO, str(error)) from None
        self.done_bytes += count
        return count

    def _next(self) -> None:
        space = shutil.disk_usage(self._folder)
        if space.free < min(RESERVE_BYTES, space.total // 20):
            raise BackupError(
                f"the files don't fit into '{self._folder.parent}'; name a folder with more space"
            )
        piece = asyncio.run_coroutine_threadsafe(self._fetch(), self._loop).result()
        self._piece, self._is_last = io.BytesIO(base64.b64decode(piece.data)), piece.is_last


@dataclass(frozen=True, slots=True)
class _Progress:
    """Shows the bytes so far, because a folder's size is not known beforehand."""

    log: TaskLog
    pulled: _Pulled
    size: int | None

    def line(self, text: str) -> None:
        self.log.line(text)

    def warn(self, text: str) -> None:
        self.log.warn(text)

    def progress(self, fraction: float, text: str = "") -> None:
        done = self.pulled.done_bytes
        self.log.progress(min(1.0, done / self.size) if self.size else 0.0, f"{plain_text.mib(done)} copied")
