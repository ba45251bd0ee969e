"""Lists directories. A listing contains the names that existed when the directory was opened."""

from __future__ import annotations

import errno

import pyfuse3
from pyfuse3 import FileHandleT, FUSEError, ReaddirToken

from kvorum.store.fuse.attributes import Attributes
from kvorum.store.fuse.handles import Handle, Handles
from kvorum.store.fuse.inodes import Inodes
from kvorum.store.fuse.kernel_cache import KernelCache
from kvorum.store.fuse.virtual_files import VirtualFiles
from kvorum.store.tree import Tree


class OpenDirectories:
    """Holds the directories that programs are listing.

    In all methods, ``fh`` is the number by which the kernel refers to an open directory.
    """

    def __init__(
        self,
        tree: Tree,
        virtual: VirtualFiles,
        inodes: Inodes,
        handles: Handles,
        cache: KernelCache,
        attributes: Attributes,
    ) -> None:
        self._tree = tree
        self._virtual = virtual
        self._inodes = inodes
        self._handles = handles
        self._cache = cache
        self._attributes = attributes
        self._names: dict[int, list[str]] = {}
        """The names in each open directory, by the number of its handle."""

    def open(self, inode: int) -> FileHandleT:
        """Returns the handle of a new listing."""
        path = self._inodes.require_path(inode)
        if not self._tree.is_directory(path):
            raise FUSEError(errno.ENOTDIR)
        names = list(self._tree.names(path))
        if not path:
            names += [name for name in self._virtual.reserved if name not in names]
        fh = self._handles.add(Handle(inode))
        self._names[fh] = names
        return FileHandleT(fh)

    def read(self, fh: int, start: int, token: ReaddirToken) -> None:
        """Send the kernel the directory's names with their attributes, beginning at the index ``start``.

        The reply ends when the kernel's buffer is full.
        """
        directory = self._inodes.path(self._handles.by_number[fh].inode)
        prefix = f"{directory}/" if directory else ""
        reply, cached_files, inodes = pyfuse3.readdir_reply, self._cache.cached_files, []
        index = start
        for name, file, entry in self._attributes.of_entries(prefix, self._names[fh][start:]):
            index += 1
            if entry is None:
                continue  # removed since the directory was opened
            if not reply(token, name, entry, index):
                break
            inode = entry.st_ino
            inodes.append(inode)
            if file is not None:
                cached_files[inode] = file
        self._inodes.looked_up(*inodes)

    def release(self, fh: int) -> None:
        """Forget a listing."""
        del self._names[fh], self._handles.by_number[fh]
