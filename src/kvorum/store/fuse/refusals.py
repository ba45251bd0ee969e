"""Checks whether a program's change to /etc/pve is possible, before the change goes to the other nodes.

The checks use this node's copy of /etc/pve. So a change can pass them and still conflict with another node's
change (``tree.TreeConflict``). The program then gets the same errno as if the checks had found the conflict.
"""

from __future__ import annotations

import errno
from collections.abc import Collection

from pyfuse3 import FUSEError

from kvorum.store.locks import is_lock
from kvorum.store.tree import MAX_ENTRIES, MAX_FILE_BYTES, MAX_TOTAL_BYTES, Tree, guest_id


def check_size(tree: Tree, old: int, new: int) -> None:
    """Raise EFBIG or ENOSPC unless a file of ``old`` bytes may grow to ``new`` bytes."""
    if new > MAX_FILE_BYTES:
        raise FUSEError(errno.EFBIG)
    if new > old and tree.total_bytes - old + new > MAX_TOTAL_BYTES:
        raise FUSEError(errno.ENOSPC)


def check_new(tree: Tree, reserved: Collection[str], path: str) -> None:
    """Raise EEXIST, ENOENT or ENOSPC unless ``path`` can be created.

    ``reserved`` contains the names of the virtual files and symbolic links, which count as existing.
    """
    if path in reserved or tree.read(path) is not None or tree.is_directory(path):
        raise FUSEError(errno.EEXIST)
    if not tree.is_directory(path.rpartition("/")[0]):
        raise FUSEError(errno.ENOENT)
    if tree.entries >= MAX_ENTRIES:
        raise FUSEError(errno.ENOSPC)
    check_guest(tree, path, "")


def check_guest(tree: Tree, path: str, source: str) -> None:
    """Raise EEXIST if ``path`` is a guest's configuration and another file already uses that VM id.

    For a rename, ``source`` is the old path. That file is ignored, so that a configuration can be moved.
    """
    vmid = guest_id(path)
    if vmid is not None and tree.guest_path(vmid) not in (None, path, source):
        raise FUSEError(errno.EEXIST)


def check_rename(tree: Tree, reserved: Collection[str], source: str, target: str, no_replace: bool) -> None:
    """Raise EACCES, ENOENT, EEXIST, EISDIR or ENOTEMPTY unless ``source`` can be moved to ``target``.

    With ``no_replace``, ``target`` must not exist (RENAME_NOREPLACE).
    """
    if source in reserved or target in reserved:
        raise FUSEError(errno.EACCES)
    if tree.is_directory(source) and (is_lock(source) or is_lock(target)):
        raise FUSEError(errno.EACCES)
    if not tree.is_directory(target.rpartition("/")[0]):
        raise FUSEError(errno.ENOENT)
    if no_replace and (tree.read(target) is not None or tree.is_directory(target)):
        raise FUSEError(errno.EEXIST)
    if tree.is_directory(source):
        if tree.names(source):
            raise FUSEError(errno.ENOTEMPTY)
        if tree.is_directory(target) or tree.read(target) is not None:
            raise FUSEError(errno.EEXIST)
    elif tree.read(source) is None:
        raise FUSEError(errno.ENOENT)
    elif tree.is_directory(target):
        raise FUSEError(errno.EISDIR)
    check_guest(tree, target, source)
