"""Presents a guest's disks and configuration to restic as files in a read-only FUSE file system.

Each disk is split into pieces, with one file per piece. A piece is fetched from QEMU only when restic reads
that file.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import stat
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import msgspec
import pyfuse3
import pyfuse3.asyncio
from pyfuse3 import EntryAttributes, FileHandleT, FileInfo, FileNameT, FUSEError, InodeT, RequestContext

from kvorum.backup.errors import BackupError
from kvorum.backup.restic.manifest import EMPTY, FILE, PIECES_PER_FOLDER, Manifest, Piece
from kvorum.backup.restic.sums import FILE as SUMS_FILE
from kvorum.backup.restic.sums import Sums
from kvorum.core.errors import KvorumError

# An inode number encodes the kind of file, the disk, and the file's number. So no table of files is needed,
# even for a large disk.
_ROOT, _TEXT, _DISK, _FOLDER, _PIECE, _SUMS = range(6)


def _inode(kind: int, disk: int, number: int) -> InodeT:
    return InodeT(kind << 48 | disk << 32 | number)


def _split_inode(inode: int) -> tuple[int, int, int]:
    return inode >> 48, inode >> 32 & 0xFFFF, inode & 0xFFFFFFFF


class BackupFiles(pyfuse3.Operations):
    """The FUSE file system with the files of one backup.

    ``fetch`` is the function that reads a piece from the guest's disk. ``sums`` returns the file with the
    checksums, which are known only when the pieces have been read. ``failure`` is a future whose result
    is the first fatal error of the backup.
    """

    supports_dot_lookup = False

    def __init__(
        self, manifest: Manifest, fetch: Callable[[Piece], bytes], sums: Callable[[], bytes]
    ) -> None:
        self._manifest = manifest
        self._fetch, self._sums = fetch, sums
        self._devices = list(manifest.disks)
        configs = [(name, text.encode()) for name, text in manifest.configs.items()]
        self._texts = [(FILE, msgspec.json.encode(manifest)), *configs]
        self._open_files: dict[int, bytes] = {}
        self._children = functools.lru_cache(maxsize=8)(self._list)
        self.failure: asyncio.Future[KvorumError] = asyncio.get_running_loop().create_future()

    def fail(self, error: KvorumError) -> None:
        """Record a fatal error of the backup in ``failure``. Only the first error is kept."""
        if not self.failure.done():
            self.failure.set_result(error)

    async def getattr(self, inode: InodeT, ctx: RequestContext | None = None) -> EntryAttributes:
        kind, disk, number = _split_inode(inode)
        mode, size, generation = stat.S_IFDIR | 0o700, 0, 0
        if kind == _TEXT:
            mode, size, generation = (
                stat.S_IFREG | 0o600,
                len(self._texts[number][1]),
                self._manifest.generation,
            )
        elif kind == _SUMS:
            mode, size = stat.S_IFREG | 0o600, Sums(self._manifest.sizes).file_bytes
            generation = self._manifest.generation
        elif kind == _PIECE:
            piece = self._manifest.piece(self._devices[disk], number)
            mode, size, generation = stat.S_IFREG | 0o600, piece.size, piece.generation
        attributes = EntryAttributes()
        attributes.st_ino, attributes.st_mode, attributes.st_size = inode, pyfuse3.ModeT(mode), size
        attributes.st_mtime_ns = generation * 10**9
        return attributes

    async def lookup(self, parent_inode: InodeT, name: FileNameT, ctx: RequestContext) -> EntryAttributes:
        if (inode := self._children(parent_inode).get(name.decode(errors="replace"))) is None:
            raise FUSEError(errno.ENOENT)
        return await self.getattr(inode)

    async def opendir(self, inode: InodeT, ctx: RequestContext) -> FileHandleT:
        return FileHandleT(inode)

    async def readdir(self, fh: FileHandleT, start_id: int, token: pyfuse3.ReaddirToken) -> None:
        for next_id, (name, inode) in enumerate([*self._children(fh).items()][start_id:], start_id + 1):
            if not pyfuse3.readdir_reply(token, FileNameT(name.encode()), await self.getattr(inode), next_id):
                return

    async def open(self, inode: InodeT, flags: int, ctx: RequestContext) -> FileInfo:
        return FileInfo(fh=FileHandleT(inode), direct_io=True)  # each byte is read once, so cache nothing

    async def read(self, fh: FileHandleT, off: int, size: int) -> bytes:
        if fh not in self._open_files:
            self._open_files[fh] = self._content(fh)
        return self._open_files[fh][off : off + size]

    async def release(self, fh: FileHandleT) -> None:
        self._open_files.pop(fh, None)

    def _content(self, inode: int) -> bytes:
        kind, disk, number = _split_inode(inode)
        if kind == _TEXT:
            return self._texts[number][1]
        try:
            if kind == _SUMS:
                return self._sums()
            return self._fetch(self._manifest.piece(self._devices[disk], number))
        except KvorumError as error:
            self.fail(error)
            raise FUSEError(errno.EIO) from None

    def _list(self, inode: int) -> dict[str, InodeT]:
        kind, disk, number = _split_inode(inode)
        if kind == _ROOT:
            texts = {name: _inode(_TEXT, 0, index) for index, (name, _) in enumerate(self._texts)}
            texts[SUMS_FILE] = _inode(_SUMS, 0, 0)
            return texts | {name: _inode(_DISK, index, 0) for index, name in enumerate(self._devices)}
        generations = self._manifest.disks[self._devices[disk]].generations
        if kind == _DISK:
            folders = {
                index // PIECES_PER_FOLDER
                for index, generation in enumerate(generations)
                if generation != EMPTY
            }
            return {str(index): _inode(_FOLDER, disk, index) for index in sorted(folders)}
        first = number * PIECES_PER_FOLDER
        pieces = enumerate(generations[first : first + PIECES_PER_FOLDER], first)
        return {
            str(index): _inode(_PIECE, disk, index) for index, generation in pieces if generation != EMPTY
        }


@contextlib.asynccontextmanager
async def mounted(files: BackupFiles, mount_point: Path) -> AsyncIterator[None]:
    """Mount the files while the context is open. A process can have only one such mount.

    Raises ``BackupError``.
    """
    pyfuse3.asyncio.enable()
    try:
        pyfuse3.init(files, str(mount_point), {"fsname=kvorum-backup", "ro"})
    except RuntimeError as error:
        raise BackupError(f"can't mount '{mount_point}': {error}; check that /dev/fuse exists") from None
    server = asyncio.create_task(pyfuse3.main())
    try:
        yield
    finally:
        with contextlib.suppress(asyncio.InvalidStateError):  # a request has just woken the server
            pyfuse3.terminate()
        await server
        pyfuse3.close(unmount=True)
