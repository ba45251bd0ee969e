"""Keeps the kernel's cache of the FUSE file system up to date.

The kernel caches names, attributes and contents. This module tracks what may be in that cache. When another
node changes a file, the module notifies the kernel to drop the cached data. A change through this node's own
mount often needs no notification, because the kernel itself has removed the name or written the content.
"""

from __future__ import annotations

import contextlib
import functools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence

import pyfuse3
from pyfuse3 import FileNameT, InodeT

from kvorum.store.api import Change, File
from kvorum.store.fuse.handles import Handles
from kvorum.store.fuse.inodes import Inodes
from kvorum.store.fuse.invalidation import Invalidation
from kvorum.store.replica_driver import ReplicaDriver


class KernelCache:
    """Tracks which files the kernel knows. Invalidates the kernel's cache when one of them changes."""

    def __init__(
        self, driver: ReplicaDriver, inodes: Inodes, handles: Handles, on_stalled: Callable[[], None]
    ) -> None:
        """Start the thread that sends notifications to the kernel.

        ``on_stalled`` is called if the kernel stops accepting them. The daemon must then exit.
        """
        self._driver = driver
        self._tree = driver.tree
        self._inodes = inodes
        self._handles = handles
        self.removed: dict[int, File] = {}
        """The last content of each unlinked inode, kept until the kernel forgets the inode. A program may
        still have the file open, or may still open it through a name in the kernel's cache.
        """
        self.cached_files: dict[int, File] = {}
        """Maps each inode to the ``File`` that the kernel may have cached for it.

        The entry is updated at each lookup and each change.
        """
        self._changing: Counter[str] = Counter()
        """The paths that are being changed through this file system."""
        self._locked: Counter[str] = Counter()
        """The directories that the kernel has locked for a pending request, such as a mkdir. Each stays
        locked until the other nodes have confirmed the change and the request is answered.
        """
        self._removing: dict[str, bool] = {}
        """The paths that pending FUSE requests are removing.

        The value is ``True`` if a notification for the path was skipped (see ``removing``).
        """
        self._invalidation = Invalidation(on_stalled)
        driver.set_sync_barrier(self._invalidation.when_processed)

    def close(self) -> None:
        """Send the queued notifications to the kernel, and stop the thread that sends them.

        From now on, this node's store acknowledges changes without waiting for the kernel's cache.
        """
        self._driver.set_sync_barrier(None)
        self._invalidation.close()

    def looked_up(self, inode: int, path: str) -> None:
        """Count a lookup of the inode, and note that the kernel may cache the file's current content."""
        self._inodes.looked_up(inode)
        file = self._tree.read(path)
        if file is not None:
            self.cached_files[inode] = file

    def forget(self, inode: int, count: int) -> None:
        """Decrease the inode's lookup count by ``count``.

        At 0, drop the file contents saved for the inode.
        """
        if self._inodes.forget(inode, count):
            self.removed.pop(inode, None)
            self.cached_files.pop(inode, None)

    def content(self, inode: int) -> bytes:
        """Returns the file's content, even if the file was unlinked."""
        path = self._inodes.path(inode)
        file = self._tree.read(path) if path is not None else self.removed.get(inode)
        return file.data if file is not None else b""

    def mark_unlinked(self, path: str, file: File | None) -> None:
        """Record that ``path`` no longer exists. A program that has the file open can still read ``file``."""
        inode = self._inodes.find_number(path)
        if inode is not None and self._handles.is_open(inode):
            self.removed[inode] = file or File(path, b"", 0, self._driver.started)
        self._inodes.removed(path)

    # Changes

    @contextlib.contextmanager
    def changing(self, paths: Sequence[str], directories: Sequence[str]) -> Iterator[None]:
        """While the context is open, mark ``paths`` as being changed by a FUSE request.

        The kernel locks ``directories`` until the request is answered. A notification about a name in one of
        these directories blocks on that lock, so nothing may wait for such a notification.
        """
        if directories:
            self._invalidation.stop_waiting()
        with _counted(self._changing, paths), _counted(self._locked, directories):
            yield

    @contextlib.contextmanager
    def removing(self, path: str) -> Iterator[None]:
        """Skip notifications for ``path`` while a request removes it.

        If the request succeeds, the kernel drops the name itself. A notification would only block, because
        the request holds the kernel's lock on the directory. If the request fails, the skipped notification
        is sent after all.
        """
        self._removing.setdefault(path, False)
        try:
            yield
        except BaseException:
            if self._removing.get(path):
                self.notify_entry(path)
            raise
        finally:
            self._removing.pop(path, None)

    def changed(self, change: Change) -> None:
        """Invalidate the kernel's cache for a changed path, unless the cache is already up to date."""
        inode = self._inodes.find_number(change.path)
        if inode is None:
            return
        if not self._replace_inode_if_needed(inode, change) and (change.file is not None or change.directory):
            handle = self._handles.dirty_by_inode.get(inode)
            if handle is None or change.file is None or not handle.known_to_kernel(change.file.data):
                self._notify_inode(inode, attributes_only=False)
        elif change.path in self._removing and self._changing[change.path] == 1:
            self._removing[change.path] = True
        else:
            self.notify_entry(change.path)

    def _replace_inode_if_needed(self, inode: int, change: Change) -> bool:
        """Give a changed file a new inode if necessary, and return whether that happened.

        The new inode prevents readers from getting a mix of old and new content. This protects programs that
        have the file open, or that open it before the kernel has dropped the old content.

        The file keeps its inode in any of these cases:

        - The content is the same.
        - The change came through this mount.
        - A program has the file open for writing.
        """
        old = self.cached_files.get(inode)
        if (
            old is None
            or self._changing[change.path] > 0
            or (change.file is not None and change.file.data == old.data)
            or self._handles.is_open_for_writing(inode)
        ):
            if change.file is not None:
                self.cached_files[inode] = change.file
            return False
        self.removed[inode] = old
        self._inodes.removed(change.path)
        return True

    def notify_entry(self, path: str) -> None:
        """Tell the kernel to drop its cached directory entry for ``path``."""
        parent, _, name = path.rpartition("/")
        parent_inode = self._inodes.find_number(parent)
        if parent_inode is not None:
            notify = functools.partial(
                pyfuse3.invalidate_entry, InodeT(parent_inode), FileNameT(name.encode())
            )
            self._invalidation.put(notify, awaited=parent not in self._locked)

    def notify_content(self, inode: int) -> None:
        """Tell the kernel to drop the cached content and attributes of a file."""
        self._notify_inode(inode, attributes_only=False)

    def notify_all_attributes(self) -> None:
        """Tell the kernel to drop the attributes of all inodes."""
        for inode in self._inodes.numbers():
            self._notify_inode(inode, attributes_only=True)

    def _notify_inode(self, inode: int, *, attributes_only: bool) -> None:
        self._invalidation.put(functools.partial(pyfuse3.invalidate_inode, InodeT(inode), attributes_only))


@contextlib.contextmanager
def _counted(counter: Counter[str], paths: Iterable[str]) -> Iterator[None]:
    """Add 1 to the count of each path while the context is open.

    Afterwards, a path is removed from ``counter`` if its count is back at 0.
    """
    for path in paths:
        counter[path] += 1
    try:
        yield
    finally:
        for path in paths:
            counter[path] -= 1
            if not counter[path]:
                del counter[path]
