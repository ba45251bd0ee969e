"""Provides the attributes that stat(2) shows for each path: owner, mode, size and times."""

from __future__ import annotations

import errno
import grp
import stat
from collections.abc import Iterable, Iterator

from pyfuse3 import EntryAttributes, FileNameT, FUSEError, InodeT, ModeT

from kvorum.store.api import File
from kvorum.store.fuse.handles import Handle
from kvorum.store.fuse.inodes import Inodes
from kvorum.store.fuse.virtual_files import LINKS, VirtualFiles, link_target
from kvorum.store.names import is_hidden
from kvorum.store.replica_driver import ReplicaDriver

BLOCK = 4096
_CACHE_SECONDS = 3600.0
_CACHE_MAX = 8192
"""The maximum number of paths whose attributes are cached.

A directory listing needs the attributes of every file. Few files change between two listings, so the cache
makes listings faster.
"""


class Attributes:
    """Creates and caches the ``EntryAttributes`` that the kernel asks for.

    All files belong to root:www-data, but the group has no access to ``priv``. Without quorum, the write
    permissions are removed.
    """

    def __init__(
        self,
        driver: ReplicaDriver,
        virtual: VirtualFiles,
        inodes: Inodes,
        dirty_by_inode: dict[int, Handle],
        quorate: bool,
    ) -> None:
        """Start with an empty cache.

        ``dirty_by_inode`` maps each inode with uncommitted changes to the handle that holds those changes.
        """
        self._driver = driver
        self._tree = driver.tree
        self._virtual = virtual
        self._inodes = inodes
        self._dirty_by_inode = dirty_by_inode
        self._quorate = quorate
        self._cache: dict[str, tuple[File | None, int, EntryAttributes, FileNameT]] = {}
        """The cache. Maps a path to (file, inode, attributes, encoded name). For a directory, the file is
        ``None``.
        """
        try:
            self.gid = grp.getgrnam("www-data").gr_gid
        except KeyError:
            self.gid = 0

    @property
    def quorate(self) -> bool:
        """Whether this node has quorum. Without quorum, files have no write permissions."""
        return self._quorate

    @quorate.setter
    def quorate(self, quorate: bool) -> None:
        self._quorate = quorate
        self._cache.clear()

    def of(self, path: str) -> EntryAttributes:
        """Returns the attributes of ``path``. Raises ``FUSEError`` (ENOENT) if the path does not exist."""
        file, inode = self._tree.read(path), self._inodes.find_number(path)
        cacheable = file is not None or self._tree.is_directory(path)
        if not cacheable or inode is None or inode in self._dirty_by_inode:
            return self._build(path)
        cached = self._cache.get(path)
        if cached is not None and cached[0] is file and cached[1] == inode:
            return cached[2]
        entry = self._build(path)
        if len(self._cache) >= _CACHE_MAX:
            self._cache.clear()
        name = FileNameT(path.rpartition("/")[2].encode())
        self._cache[path] = (file, inode, entry, name)
        return entry

    def of_entries(
        self, prefix: str, names: Iterable[str]
    ) -> Iterator[tuple[FileNameT, File | None, EntryAttributes | None]]:
        """Yields (encoded name, file, attributes) for each name in a directory.

        ``prefix`` is the directory's path with a trailing slash, or "" for the root. For a name that no
        longer exists, the file and the attributes are ``None``.
        """
        # This loop inlines the cache look-up from ``self.of``. With thousands of names, the method calls
        # would take a third of the listing's time.
        files, numbers = self._tree.files_by_path, self._inodes.by_path
        cache, dirty_by_inode = self._cache, self._dirty_by_inode
        for name in names:
            path = prefix + name
            file, number = files.get(path), numbers.get(path)
            cached = cache.get(path)
            if file is None or cached is None:
                pass  # not cached, or a directory, which may have been removed: ask ``of`` below
            elif cached[0] is file and cached[1] == number and number not in dirty_by_inode:
                yield cached[3], file, cached[2]
                continue
            try:
                yield FileNameT(name.encode()), file, self.of(path)
            except FUSEError:
                yield FileNameT(name.encode()), None, None

    def _build(self, path: str) -> EntryAttributes:
        write_bits = 0o222 if self._quorate else 0
        private = is_hidden(path, self._driver.node)
        entry = EntryAttributes()
        entry.st_uid, entry.st_gid, entry.st_blksize, entry.st_nlink = 0, self.gid, BLOCK, 1
        entry.entry_timeout = entry.attr_timeout = _CACHE_SECONDS
        mtime = self._driver.started
        file: File | None = None
        inode = self._inodes.find_number(path)
        handle = self._dirty_by_inode.get(inode) if inode is not None else None
        if handle is not None:
            handle.attributes_cached = True
        if self._tree.is_directory(path):
            entry.st_mode = ModeT(stat.S_IFDIR | ((0o700 if private else 0o755) & (0o555 | write_bits)))
            entry.st_nlink = 2
        elif (file := self._tree.read(path)) is not None or (
            handle is not None and handle.uncommitted_content is not None
        ):
            entry.st_mode = ModeT(stat.S_IFREG | ((0o600 if private else 0o640) & (0o440 | write_bits)))
            entry.st_size = len(file.data) if file else 0
            mtime = file.mtime if file else mtime
            if handle is not None and handle.uncommitted_content is not None:
                entry.st_size = len(handle.uncommitted_content)
        elif path in LINKS:
            entry.st_mode = ModeT(stat.S_IFLNK | (0o777 & (0o555 | write_bits)))
            entry.st_size = len(link_target(path, self._driver.node))
        elif path in self._virtual.names:
            entry.st_mode = ModeT(stat.S_IFREG | (0o640 if self._virtual.writable(path) else 0o440))
            entry.st_size = len(self._virtual.content(path))
            entry.attr_timeout = 0
        else:
            raise FUSEError(errno.ENOENT)
        return self._complete(entry, self._inodes.number(path), mtime)

    def of_removed(self, inode: int, file: File) -> EntryAttributes:
        """Returns the attributes of a deleted file that is still open; ``file`` is its last content."""
        entry = EntryAttributes()
        entry.st_uid, entry.st_gid, entry.st_blksize, entry.st_nlink = 0, self.gid, BLOCK, 0
        entry.entry_timeout = entry.attr_timeout = 0
        entry.st_mode = ModeT(stat.S_IFREG | (0o600 if is_hidden(file.path, self._driver.node) else 0o640))
        handle = self._dirty_by_inode.get(inode)
        uncommitted = handle.uncommitted_content if handle is not None else None
        entry.st_size = len(file.data if uncommitted is None else uncommitted)
        return self._complete(entry, inode, file.mtime)

    @staticmethod
    def _complete(entry: EntryAttributes, inode: int, mtime: float) -> EntryAttributes:
        entry.st_ino = InodeT(inode)
        entry.st_blocks = (entry.st_size + 511) // 512
        entry.st_atime_ns = entry.st_mtime_ns = entry.st_ctime_ns = int(mtime * 1e9)
        return entry
