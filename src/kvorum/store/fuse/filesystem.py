"""Answers the kernel's requests for /etc/pve, which shows the store as a file system.

``OpenFiles`` buffers what a program writes until it closes the file. Then ``Transactions`` passes the new
content to the store in one transaction. Other operations, such as a rename, take effect at once. Without
quorum, all changes are refused. ``KernelCache`` tracks what the kernel may have cached.

Everything belongs to root:www-data. Only root can access ``priv`` and ``nodes/*/priv``.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import signal
import stat
from collections.abc import Callable, Sequence
from typing import Any

import pyfuse3
import pyfuse3.asyncio
from pyfuse3 import (
    EntryAttributes,
    FileHandleT,
    FileInfo,
    FileNameT,
    FlagT,
    FUSEError,
    InodeT,
    ModeT,
    ReaddirToken,
    RequestContext,
    SetattrFields,
    StatvfsData,
)

from kvorum.core.errors import Conflict, ParameterError
from kvorum.store.api import Delete, MakeDirectory, Rename
from kvorum.store.edits import ATTEMPTS
from kvorum.store.fuse.answers import eio_on_exception
from kvorum.store.fuse.attributes import BLOCK, Attributes
from kvorum.store.fuse.corosync_conf import CorosyncConfValidator
from kvorum.store.fuse.handles import Handles
from kvorum.store.fuse.inodes import ROOT, Inodes
from kvorum.store.fuse.kernel_cache import KernelCache
from kvorum.store.fuse.open_directories import OpenDirectories
from kvorum.store.fuse.open_files import OpenFiles
from kvorum.store.fuse.refusals import check_new, check_rename
from kvorum.store.fuse.transactions import Transactions, requester
from kvorum.store.fuse.virtual_files import LINKS, VirtualFiles, link_target
from kvorum.store.group.membership import MembershipSource
from kvorum.store.locks import LOCK_SECONDS, Locks, is_lock
from kvorum.store.names import check_path, is_hidden
from kvorum.store.protocol.events import Changed, Published, StatusChanged
from kvorum.store.replica_driver import ListenerEvent, ReplicaDriver
from kvorum.store.tree import MAX_ENTRIES, MAX_TOTAL_BYTES

log = logging.getLogger(__name__)


@eio_on_exception
class Filesystem(pyfuse3.Operations):
    """Answers the kernel's requests."""

    supports_dot_lookup = False
    enable_writeback_cache = False

    def __init__(
        self,
        driver: ReplicaDriver,
        membership: MembershipSource,
        on_stalled: Callable[[], None] = lambda: os.kill(os.getpid(), signal.SIGTERM),
    ) -> None:
        """Set up the file system.

        ``on_stalled`` is called if the kernel stops accepting cache invalidations. The daemon must then exit.
        """
        super().__init__()
        self._driver = driver
        self._tree = driver.tree
        self._membership = membership
        self._virtual = VirtualFiles(driver, membership)
        self._inodes = Inodes()
        self._handles = Handles()
        quorate = membership.current.quorate
        self._attributes = Attributes(
            driver, self._virtual, self._inodes, self._handles.dirty_by_inode, quorate
        )
        self._locks = Locks(driver)
        self._corosync_conf = CorosyncConfValidator(driver, membership)
        self._cache = KernelCache(driver, self._inodes, self._handles, on_stalled)
        self._transactions = Transactions(driver, membership, self._corosync_conf, self._cache)
        shared = driver.tree, self._virtual, self._inodes, self._handles, self._cache
        self._files = OpenFiles(*shared, self._transactions)
        self._directories = OpenDirectories(*shared, self._attributes)
        self._unsubscribe = driver.listen(self._on_event)

    async def finish(self) -> None:
        """Refuse new changes, and wait briefly until all pending writes are committed."""
        await self._files.finish()

    def close(self) -> None:
        """Stop listening for changes in the store."""
        self._unsubscribe()
        self._locks.close()
        self._cache.close()

    def _on_event(self, event: ListenerEvent) -> None:
        match event:
            case Changed(_, changes, _):
                for change in changes:
                    self._cache.changed(change)
            case Published():
                self._corosync_conf.on_published(event)
            case StatusChanged():
                quorate = self._membership.current.quorate
                if quorate != self._attributes.quorate:
                    self._attributes.quorate = quorate
                    self._cache.notify_all_attributes()

    # Files

    async def open(self, inode: InodeT, flags: FlagT, ctx: RequestContext) -> FileInfo:
        return self._files.open(inode, flags, ctx)

    async def create(
        self, parent_inode: InodeT, name: FileNameT, mode: ModeT, flags: FlagT, ctx: RequestContext
    ) -> tuple[FileInfo, EntryAttributes]:
        path = self._child_path(parent_inode, name)
        self._transactions.need_quorum()
        check_new(self._tree, self._virtual.reserved, path)
        return self._files.create(path, flags, ctx), self._attributes.of(path)

    async def read(self, fh: FileHandleT, off: int, size: int) -> bytes:
        return self._files.read(fh, off, size)

    async def write(self, fh: FileHandleT, off: int, buf: bytes) -> int:
        return self._files.write(fh, off, buf)

    async def flush(self, fh: FileHandleT) -> None:
        await self._files.flush(fh)

    async def fsync(self, fh: FileHandleT, datasync: bool) -> None:
        await self._files.fsync(fh)

    async def release(self, fh: FileHandleT) -> None:
        await self._files.release(fh)

    # Attributes

    async def lookup(self, parent_inode: InodeT, name: FileNameT, ctx: RequestContext) -> EntryAttributes:
        path = self._child_path(parent_inode, name)
        attributes = self._attributes.of(path)
        self._cache.looked_up(attributes.st_ino, path)
        return attributes

    async def forget(self, inode_list: Sequence[tuple[InodeT, int]]) -> None:
        for inode, count in inode_list:
            self._cache.forget(inode, count)

    async def getattr(self, inode: InodeT, ctx: RequestContext) -> EntryAttributes:
        removed = self._cache.removed.get(inode)
        if removed is not None:
            return self._attributes.of_removed(inode, removed)
        return self._attributes.of(self._inodes.require_path(inode))

    async def setattr(
        self,
        inode: InodeT,
        attr: EntryAttributes,
        fields: SetattrFields,
        fh: FileHandleT | None,
        ctx: RequestContext,
    ) -> EntryAttributes:
        path = self._inodes.require_path(inode)
        if path in self._virtual.names and fields.update_size:
            if not self._virtual.writable(path):
                raise FUSEError(errno.EACCES)
            return self._attributes.of(path)  # a shell truncates the file before it writes to it
        self._transactions.need_quorum(already_open=fh is not None)
        current = self._attributes.of(path)
        if fields.update_mode and stat.S_IMODE(attr.st_mode) != stat.S_IMODE(current.st_mode):
            raise FUSEError(errno.EPERM)
        wrong_owner = fields.update_uid and attr.st_uid != 0
        if wrong_owner or (fields.update_gid and attr.st_gid != self._attributes.gid):
            raise FUSEError(errno.EPERM)
        if fields.update_size:
            await self._files.truncate(path, inode, attr.st_size, fh, ctx)
        if fields.update_mtime and is_lock(path) and self._tree.is_directory(path):
            await self._touch_lock(ctx, path, attr.st_mtime_ns)
            return current
        if fields.update_mtime:
            await self._files.touch(path, inode, attr.st_mtime_ns / 1e9, ctx)
        return self._attributes.of(path)

    async def _touch_lock(self, ctx: RequestContext, path: str, mtime_ns: int) -> None:
        """Renew a lock or, if ``mtime_ns`` is 0, break it. Only an expired lock can be broken."""
        if mtime_ns:
            try:
                self._locks.renew(path)
            except Conflict as error:
                raise FUSEError(errno.EACCES) from error
        else:
            await self._break_lock(ctx, path)

    async def _break_lock(self, ctx: RequestContext, path: str) -> None:
        """Remove an expired lock. Raises EACCES if it has not expired, and ENOENT if it is already gone."""
        for _ in range(ATTEMPTS):
            if not self._locks.expired(path):
                break
            expect = [self._locks.break_precondition()]
            try:
                await self._transactions.commit(requester(ctx), *self._locks.removal(path), expect=expect)
            except FUSEError as error:
                if error.errno != errno.EEXIST:
                    raise
                continue  # someone else has just removed an expired lock, perhaps this one
            log.info("the lock '%s' was not renewed for %d s and is now released", path, LOCK_SECONDS)
            self._inodes.removed(path)
            return
        raise FUSEError(errno.EACCES)

    async def readlink(self, inode: InodeT, ctx: RequestContext) -> FileNameT:
        path = self._inodes.require_path(inode)
        if path not in LINKS:
            raise FUSEError(errno.EINVAL)
        return FileNameT(link_target(path, self._driver.node).encode())

    async def statfs(self, ctx: RequestContext) -> StatvfsData:
        data = StatvfsData()
        data.f_bsize = data.f_frsize = BLOCK
        data.f_blocks = MAX_TOTAL_BYTES // BLOCK
        data.f_bfree = data.f_bavail = (MAX_TOTAL_BYTES - self._tree.total_bytes) // BLOCK
        data.f_files = MAX_ENTRIES
        data.f_ffree = data.f_favail = MAX_ENTRIES - self._tree.entries
        data.f_namemax = 255
        return data

    # Directories

    async def opendir(self, inode: InodeT, ctx: RequestContext) -> FileHandleT:
        return self._directories.open(inode)

    async def readdir(self, fh: FileHandleT, start_id: int, token: ReaddirToken) -> None:
        self._directories.read(fh, start_id, token)

    async def releasedir(self, fh: FileHandleT) -> None:
        self._directories.release(fh)

    async def fsyncdir(self, fh: FileHandleT, datasync: bool) -> None:
        """Do nothing: every change that was acknowledged is already on disk."""

    # Names

    async def mkdir(
        self, parent_inode: InodeT, name: FileNameT, mode: ModeT, ctx: RequestContext
    ) -> EntryAttributes:
        path = self._child_path(parent_inode, name)
        self._transactions.need_quorum()
        check_new(self._tree, self._virtual.reserved, path)
        await self._transactions.commit(requester(ctx), MakeDirectory(path))
        self._inodes.removed(path)
        attributes = self._attributes.of(path)
        self._inodes.looked_up(attributes.st_ino)
        return attributes

    async def rmdir(self, parent_inode: InodeT, name: FileNameT, ctx: RequestContext) -> None:
        path = self._child_path(parent_inode, name)
        self._transactions.need_quorum()
        if not self._tree.is_directory(path):
            raise FUSEError(errno.ENOTDIR if self._tree.read(path) else errno.ENOENT)
        if self._tree.names(path):
            raise FUSEError(errno.ENOTEMPTY)
        with self._cache.removing(path):
            await self._transactions.commit(requester(ctx), *self._locks.removal(path))
        self._inodes.removed(path)

    async def unlink(self, parent_inode: InodeT, name: FileNameT, ctx: RequestContext) -> None:
        path = self._child_path(parent_inode, name)
        self._transactions.need_quorum()
        if path in self._virtual.reserved:
            raise FUSEError(errno.EACCES)
        inode = self._inodes.find_number(path)
        handle = self._handles.dirty_by_inode.get(inode) if inode is not None else None
        async with handle.commits if handle is not None else contextlib.nullcontext():
            file = self._tree.read(path)
            if file is not None:
                with self._cache.removing(path):
                    await self._transactions.commit(requester(ctx), Delete(path))
            elif handle is None:
                raise FUSEError(errno.EISDIR if self._tree.is_directory(path) else errno.ENOENT)
            self._cache.mark_unlinked(path, file)

    async def rename(
        self,
        parent_inode_old: InodeT,
        name_old: FileNameT,
        parent_inode_new: InodeT,
        name_new: FileNameT,
        flags: FlagT,
        ctx: RequestContext,
    ) -> None:
        source = self._child_path(parent_inode_old, name_old)
        target = self._child_path(parent_inode_new, name_new)
        self._transactions.need_quorum()
        if flags & ~pyfuse3.RENAME_NOREPLACE:
            raise FUSEError(errno.EINVAL)
        await self._files.commit_changes_to(source)
        no_replace = bool(flags & pyfuse3.RENAME_NOREPLACE)
        check_rename(self._tree, self._virtual.reserved, source, target, no_replace)
        if source == target:
            return
        replaced, source_stale = self._tree.read(target), self._inodes.find_number(source) is None
        with self._cache.removing(source):
            await self._transactions.commit(requester(ctx), Rename(source, target))
        self._cache.mark_unlinked(target, replaced)
        self._inodes.renamed(source, target)
        mode_changes = is_hidden(source, self._driver.node) != is_hidden(target, self._driver.node)
        if (
            source_stale or mode_changes
        ):  # the kernel's cached entry is out of date, and would move to the target
            self._cache.notify_entry(target)

    async def _refuse(self, *_: Any, **__: Any) -> Any:
        """Refuse to create a hard link, a symbolic link or a device node."""
        self._transactions.need_quorum()
        raise FUSEError(errno.EPERM)

    link = symlink = mknod = _refuse

    def _child_path(self, parent: int, name: bytes) -> str:
        directory = self._inodes.require_path(parent)
        try:
            text = name.decode()
        except UnicodeDecodeError:
            raise FUSEError(errno.EINVAL) from None
        path = f"{directory}/{text}" if directory else text
        try:
            check_path(path)
        except ParameterError:  # only the length can be wrong: the kernel passes single names
            raise FUSEError(errno.ENAMETOOLONG) from None
        return path


assert pyfuse3.ROOT_INODE == ROOT
