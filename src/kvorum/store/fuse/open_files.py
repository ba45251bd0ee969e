"""Reads and writes open files. Closing or syncing a changed file commits it in one transaction."""

from __future__ import annotations

import asyncio
import errno
import logging
import os

from msgspec.structs import replace
from pyfuse3 import FileHandleT, FileInfo, FUSEError, RequestContext

from kvorum.store.api import Operation, Touch, Write
from kvorum.store.fuse.handles import Handle, Handles
from kvorum.store.fuse.inodes import Inodes
from kvorum.store.fuse.kernel_cache import KernelCache
from kvorum.store.fuse.refusals import check_guest, check_size
from kvorum.store.fuse.transactions import Transactions, requester
from kvorum.store.fuse.virtual_files import VirtualFiles
from kvorum.store.tree import Tree

log = logging.getLogger(__name__)

_FINISH_SECONDS = 2.0
"""Seconds to wait for open files to be closed when the store stops."""
_WRITING = os.O_WRONLY | os.O_RDWR


class OpenFiles:
    """Holds the files that programs have open, with their uncommitted changes.

    In all methods, ``fh`` is the number by which the kernel refers to an open file's ``Handle``.
    """

    def __init__(
        self,
        tree: Tree,
        virtual: VirtualFiles,
        inodes: Inodes,
        handles: Handles,
        cache: KernelCache,
        transactions: Transactions,
    ) -> None:
        self._tree = tree
        self._virtual = virtual
        self._inodes = inodes
        self._handles = handles
        self._cache = cache
        self._transactions = transactions
        self._change_ended = asyncio.Event()

    async def finish(self) -> None:
        """Refuse new changes, and wait until all data written to open files is committed.

        Once the store has stopped, close(2) fails, and shells ignore that error. Without the wait, a shell's
        last writes to a file would therefore be lost silently. The wait lasts at most ``_FINISH_SECONDS``.
        """
        self._transactions.stopping = True
        try:
            async with asyncio.timeout(_FINISH_SECONDS):
                while any(handle.dirty or handle.committing for handle in self._handles.by_number.values()):
                    self._change_ended.clear()
                    await self._change_ended.wait()
        except TimeoutError:
            log.warning(
                "some files are still open; changes that were not saved are lost, and "
                "closing these files returns an error"
            )

    def open(self, inode: int, flags: int, ctx: RequestContext) -> FileInfo:
        """Open a file. A generated file such as ``.members`` is read once, when it is opened."""
        if inode in self._cache.removed and not flags & _WRITING:
            return self._register(Handle(inode))
        path = self._inodes.require_path(inode)
        if path in self._virtual.names:
            if flags & _WRITING and not self._virtual.writable(path):
                raise FUSEError(errno.EACCES)
            fh = self._handles.add(Handle(inode, self._virtual.content(path), virtual=True))
            return FileInfo(fh=FileHandleT(fh), direct_io=True)
        if (writer := self._handles.dirty_by_inode.get(inode)) is not None:
            writer.sole_writer = False
        if not flags & _WRITING:
            return self._register(Handle(inode))
        self._transactions.need_quorum()
        handle = Handle(inode, who=requester(ctx))
        if flags & os.O_TRUNC:
            handle.buffer, handle.pending = bytearray(), True
            handle.sole_writer = _only_writes(flags) and not self._handles.is_open(inode)
            self._handles.dirty_by_inode[inode] = handle
        return self._register(handle)

    def create(self, path: str, flags: int, ctx: RequestContext) -> FileInfo:
        """Create and open a new file. The other nodes see the file only after it is closed."""
        self._inodes.removed(path)
        inode = self._inodes.number(path)
        handle = Handle(
            inode, who=requester(ctx), buffer=bytearray(), pending=True, sole_writer=_only_writes(flags)
        )
        self._handles.dirty_by_inode[inode] = handle
        info = self._register(handle)
        self._inodes.looked_up(inode)
        return info

    def _register(self, handle: Handle) -> FileInfo:
        return FileInfo(fh=FileHandleT(self._handles.add(handle)), keep_cache=True)

    def read(self, fh: int, offset: int, size: int) -> bytes:
        """Read from the handle's uncommitted buffer if it has one, else from the file's current content."""
        handle = self._handles.by_number[fh]
        content: bytes | bytearray
        if handle.virtual:
            content = handle.content
        else:
            uncommitted = handle.uncommitted_content
            content = self._cache.content(handle.inode) if uncommitted is None else uncommitted
        return bytes(content[offset : offset + size])

    def write(self, fh: int, offset: int, data: bytes) -> int:
        """Buffer the written data in the handle, where it stays until the next commit."""
        handle = self._handles.by_number[fh]
        if handle.virtual:
            if not self._virtual.write(self._inodes.require_path(handle.inode), data):
                raise FUSEError(errno.EINVAL)
            return len(data)
        if handle.refusal:
            raise FUSEError(handle.refusal)
        stored, uncommitted = self._cache.content(handle.inode), handle.uncommitted_content
        size = max(len(stored if uncommitted is None else uncommitted), offset + len(data))
        try:
            self._transactions.need_quorum(already_open=True)
            check_guest(self._tree, self._inodes.path(handle.inode) or "", "")
            check_size(self._tree, len(stored), size)
        except FUSEError as error:
            if handle.dirty and not handle.committing:
                handle.refusal = error.errno
            raise
        handle.write(offset, data, stored)
        self._handles.dirty_by_inode[handle.inode] = handle
        return len(data)

    async def flush(self, fh: int) -> None:
        """Commit what was written, when a program closes one of its descriptors."""
        handle = self._handles.by_number[fh]
        async with handle.commits:
            if handle.written or handle.refusal:
                handle.failed = True
                await self._commit(handle)
                handle.failed = False

    async def fsync(self, fh: int) -> None:
        """Commit all uncommitted changes of the handle."""
        handle = self._handles.by_number[fh]
        async with handle.commits:
            if handle.dirty:
                await self._commit(handle)

    async def commit_changes_to(self, path: str) -> None:
        """Commit any uncommitted changes to the file at ``path``, although a program still has it open."""
        inode = self._inodes.find_number(path)
        handle = self._handles.dirty_by_inode.get(inode) if inode is not None else None
        if handle is not None:
            async with handle.commits:
                if handle.dirty:
                    await self._commit(handle)

    async def release(self, fh: int) -> None:
        """Commit any remaining changes and forget the handle. Called when the last descriptor is closed."""
        handle = self._handles.by_number[fh]
        try:
            async with handle.commits:
                if handle.dirty and not handle.failed:
                    await self._commit(handle)
        except FUSEError as error:
            path = self._inodes.path(handle.inode)
            log.warning(
                "'%s' was closed, but its changes could not be saved: %s", path, os.strerror(error.errno)
            )
        finally:
            del self._handles.by_number[fh]
            if self._handles.dirty_by_inode.get(handle.inode) is handle:
                del self._handles.dirty_by_inode[handle.inode]
            if handle.dirty:  # the kernel's cache may hold data that never reached the store
                self._cache.notify_content(handle.inode)
            self._drop_uncommitted_name(handle.inode)
            self._change_ended.set()

    def _drop_uncommitted_name(self, inode: int) -> None:
        """Make the kernel forget the name of a new file that never reached the store.

        This is needed when a program creates a file and the store refuses to commit it. If the kernel kept
        the name cached, the next program to open that name would get ENOENT.
        """
        path = self._inodes.path(inode)
        if not path or self._handles.is_open(inode) or path in self._virtual.reserved:
            return
        if self._tree.read(path) is None and not self._tree.is_directory(path):
            self._inodes.removed(path)
            self._cache.notify_entry(path)

    async def truncate(self, path: str, inode: int, size: int, fh: int | None, ctx: RequestContext) -> None:
        """Change the file's size. ``fh`` is the program's handle, or ``None`` for a truncate by path."""
        check_size(self._tree, len(self._cache.content(inode)), size)
        handle = self._handles.by_number.get(fh) if fh is not None else None
        if handle is None:
            handle = self._handles.dirty_by_inode.get(inode)
        if handle is not None:
            handle.truncate(size, self._cache.content(inode))
            self._handles.dirty_by_inode[inode] = handle
        else:
            data = self._cache.content(inode)[:size]
            await self._transactions.commit(requester(ctx), Write(path, data + bytes(size - len(data))))

    async def touch(self, path: str, inode: int, mtime: float, ctx: RequestContext) -> None:
        """Set the modification time. If the file has uncommitted changes, the time is committed with them."""
        handle = self._handles.dirty_by_inode.get(inode)
        committing = handle is not None and handle.committing
        if handle is not None and handle.dirty and not committing:
            handle.mtime = mtime
        elif committing or self._tree.read(path) is not None:
            await self._transactions.commit(requester(ctx), Touch(path, mtime))

    async def _commit(self, handle: Handle) -> None:
        """Write the handle's buffer to the store as the file's new content.

        If the file was removed in the meantime, it is not created again. The caller must hold the lock
        ``handle.commits``.
        """
        if handle.refusal:
            raise FUSEError(handle.refusal)
        path = self._inodes.path(handle.inode)
        if path is None or handle.buffer is None:
            removed = self._cache.removed.get(handle.inode)
            if removed is not None and handle.buffer is not None:
                self._cache.removed[handle.inode] = replace(removed, data=bytes(handle.buffer))
            handle.committed()
            return
        check_guest(self._tree, path, "")
        operations: list[Operation] = [Write(path, bytes(handle.buffer))]
        if handle.mtime is not None:
            operations.append(Touch(path, handle.mtime))
        written, pending, mtime = handle.written, handle.pending, handle.mtime
        handle.written, handle.committing = False, True
        try:
            await self._transactions.commit(handle.who, *operations)
        except BaseException:
            handle.written, handle.pending, handle.mtime = written, pending, mtime
            raise
        finally:
            handle.committing = False
        if not handle.written:
            handle.committed()
            if self._handles.dirty_by_inode.get(handle.inode) is handle:
                del self._handles.dirty_by_inode[handle.inode]
        self._change_ended.set()


def _only_writes(flags: int) -> bool:
    """Returns whether ``flags`` open a file write-only, which rules out writes through mmap(2).

    Only a write-only handle may get the flag ``Handle.sole_writer``, which lets the kernel keep its cache
    after a commit. That is safe only if each write makes the kernel drop the file's cached attributes. A
    write through mmap does not guarantee this.
    """
    return flags & os.O_ACCMODE == os.O_WRONLY
