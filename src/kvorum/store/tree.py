"""Holds the configuration in memory as a tree of files and directories, and checks every change to it.

This module does no I/O. ``apply`` either applies all operations and returns what changed, or raises and
changes nothing. Each replica applies the same operations in the same order, so all have the same tree.
"""

from __future__ import annotations

import errno
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from kvorum.core.errors import Conflict
from kvorum.core.guest_types import GuestType
from kvorum.store.api import Change, Delete, Expect, File, MakeDirectory, Operation, Rename, Touch, Write

MAX_FILE_BYTES = 1 << 20
MAX_TOTAL_BYTES = 128 << 20
MAX_ENTRIES = 256 * 1024

_GUEST = re.compile(r"nodes/([^/]+)/(qemu-server|lxc)/(\d+)\.conf")


class TreeConflict(Conflict):
    """A change that the tree refuses. ``errno`` is the error that the file system returns for it."""

    def __init__(self, number: int, message: str) -> None:
        super().__init__(message)
        self.errno = number


def guest_id(path: str) -> str | None:
    """Returns the VM id if ``path`` is a guest's configuration, else ``None``."""
    match = _GUEST.fullmatch(path)
    return match[3] if match else None


class Tree:
    """All files and directories, with an index of the guests' configurations by VM id."""

    def __init__(self) -> None:
        self._files: dict[str, File] = {}
        self._directories: dict[str, set[str]] = {"": set()}
        self._guests: dict[str, str] = {}
        self._total_bytes = 0

    def read(self, path: str) -> File | None:
        """Returns the file at ``path``, or ``None``."""
        return self._files.get(path)

    @property
    def files_by_path(self) -> Mapping[str, File]:
        """A live mapping from each path to its file. Callers must not change it."""
        return self._files

    def is_directory(self, path: str) -> bool:
        """Returns whether ``path`` is a directory. The root ``""`` always is."""
        return path in self._directories

    def names(self, path: str) -> tuple[str, ...]:
        """Returns the names in a directory, sorted; empty if it does not exist."""
        return tuple(sorted(self._directories.get(path, ())))

    def files(self) -> Iterator[File]:
        """Returns all files, in no particular order."""
        return iter(self._files.values())

    def directories(self) -> Iterator[str]:
        """Returns all directories except the root, in no particular order."""
        return (path for path in self._directories if path)

    @property
    def total_bytes(self) -> int:
        """The total size of all files."""
        return self._total_bytes

    @property
    def entries(self) -> int:
        """The number of files and directories, including the root."""
        return len(self._files) + len(self._directories)

    def guest_path(self, vmid: str) -> str | None:
        """Returns the path of a guest's configuration, or ``None`` if the id is free."""
        return self._guests.get(vmid)

    def guests(self) -> dict[str, str]:
        """Returns a mapping from each guest's VM id to the path of its configuration."""
        return dict(self._guests)

    def apply(
        self, operations: Sequence[Operation], expect: Sequence[Expect], version: int, mtime: float
    ) -> tuple[tuple[Change, ...], tuple[File | None, ...]]:
        """Apply all operations atomically. Returns the changes, and the previous file at each changed path.

        Raises a plain ``Conflict`` if a precondition fails, and ``TreeConflict`` if an operation fails. In
        both cases, the tree is unchanged.
        """
        for precondition in expect:
            self._check_precondition(precondition)
        undo: list[tuple[str, File | None, bool]] = []
        try:
            for operation in operations:
                self._apply_operation(operation, version, mtime, undo)
        except Conflict:
            for path, file, was_directory in reversed(undo):
                self._restore(path, file, was_directory)
            raise
        before: dict[str, File | None] = {}
        for path, file, _ in undo:
            before.setdefault(path, file)
        return tuple([self.change(version, path) for path in before]), tuple(before.values())

    def change(self, version: int, path: str) -> Change:
        """Returns a ``Change`` with this ``version`` that describes the current state of ``path``."""
        return Change(version, path, self._files.get(path), path in self._directories)

    def patch(self, deleted: Iterable[str], directories: Iterable[str], files: Iterable[File]) -> None:
        """Apply changes that come from another replica or from the disk, without checking them.

        ``deleted`` lists the removed paths, in any order. Missing parents of new entries are created. A new
        directory replaces a file at its path, and a new file replaces an empty directory.
        """
        for path in sorted(deleted, key=len, reverse=True):
            if path in self._directories:
                self._remove_directory(path)
            elif path in self._files:
                self._set_file(path, None)
        for path in sorted(directories, key=len):
            if path in self._files:
                self._set_file(path, None)
            if path not in self._directories:
                self._make_parents(path, [])
                self._add_directory(path)
        for file in files:
            if file.path in self._directories:
                self._remove_directory(file.path)
            self._make_parents(file.path, [])
            self._set_file(file.path, file)

    def _check_precondition(self, precondition: Expect) -> None:
        file = self._files.get(precondition.path)
        if precondition.version is None:
            if file is not None or precondition.path in self._directories:
                raise Conflict(f"'{precondition.path}' already exists")
        elif (
            file is None
            or file.version != precondition.version
            or (precondition.digest and precondition.digest != file.digest)
        ):
            raise Conflict(f"another user changed '{precondition.path}' in the meantime; try again")

    def _apply_operation(
        self, operation: Operation, version: int, mtime: float, undo: list[tuple[str, File | None, bool]]
    ) -> None:
        match operation:
            case Write(path, data):
                self._make_parents(path, undo)
                self._put(File(path, data, version, mtime), undo)
            case Delete(path):
                self._delete(path, undo)
            case MakeDirectory(path):
                if path in self._directories or path in self._files:
                    raise TreeConflict(errno.EEXIST, f"'{path}' already exists")
                self._make_parents(path, undo)
                self._make_directory(path, undo)
            case Rename(source, target):
                self._rename(source, target, version, undo)
            case Touch(path, mtime):
                self._touch(path, mtime, version, undo)

    def _put(self, file: File, undo: list[tuple[str, File | None, bool]]) -> None:
        path, old = file.path, self._files.get(file.path)
        if not path or path in self._directories:
            raise TreeConflict(errno.EISDIR, f"'{path}' is a directory")
        if len(file.data) > MAX_FILE_BYTES:
            size = f"{len(file.data)} bytes; at most {MAX_FILE_BYTES} are allowed"
            raise TreeConflict(errno.EFBIG, f"'{path}' has {size}")
        if self._total_bytes - (len(old.data) if old else 0) + len(file.data) > MAX_TOTAL_BYTES:
            raise _no_room(path, f"{MAX_TOTAL_BYTES} bytes")
        if old is None:
            self._require_room(path)
            self._require_free_id(path)
        undo.append((path, old, False))
        self._set_file(path, file)

    def _delete(self, path: str, undo: list[tuple[str, File | None, bool]]) -> None:
        if path in self._directories:
            if self._directories[path] or not path:
                raise TreeConflict(errno.ENOTEMPTY, f"directory '{path}' is not empty")
            undo.append((path, None, True))
            self._remove_directory(path)
            return
        file = self._files.get(path)
        if file is None:
            raise TreeConflict(errno.ENOENT, f"'{path}' does not exist")
        undo.append((path, file, False))
        self._set_file(path, None)

    def _touch(
        self, path: str, mtime: float, version: int, undo: list[tuple[str, File | None, bool]]
    ) -> None:
        file = self._files.get(path)
        if file is not None:
            self._put(File(path, file.data, version, mtime), undo)
        elif path not in self._directories:
            raise TreeConflict(errno.ENOENT, f"'{path}' does not exist")

    def _rename(
        self, source: str, target: str, version: int, undo: list[tuple[str, File | None, bool]]
    ) -> None:
        if source == target:
            return
        file = self._files.get(source)
        if file is not None:
            self._require_parent(target)
            self._delete(source, undo)
            self._put(File(target, file.data, version, file.mtime), undo)
        elif source in self._directories:
            if self._directories[source]:
                message = f"directory '{source}' is not empty and can't be renamed"
                raise TreeConflict(errno.ENOTEMPTY, message)
            if target.startswith(source + "/"):
                raise TreeConflict(errno.EEXIST, f"can't move directory '{source}' into itself ('{target}')")
            if target in self._directories or target in self._files:
                raise TreeConflict(errno.EEXIST, f"'{target}' already exists")
            self._require_parent(target)
            self._delete(source, undo)
            self._make_directory(target, undo)
        else:
            raise TreeConflict(errno.ENOENT, f"'{source}' does not exist")

    def _require_parent(self, path: str) -> None:
        if _parent(path) not in self._directories:
            raise TreeConflict(errno.ENOENT, f"directory '{_parent(path)}' does not exist")

    def _make_parents(self, path: str, undo: list[tuple[str, File | None, bool]]) -> None:
        parent = _parent(path)
        if parent in self._directories:
            return
        if parent in self._files:
            raise TreeConflict(errno.ENOTDIR, f"'{parent}' is a file, not a directory")
        self._make_parents(parent, undo)
        self._make_directory(parent, undo)

    def _require_room(self, path: str) -> None:
        if self.entries >= MAX_ENTRIES:
            raise _no_room(path, f"{MAX_ENTRIES} entries")

    def _require_free_id(self, path: str) -> None:
        vmid = guest_id(path)
        if vmid is not None and vmid in self._guests:
            raise TreeConflict(
                errno.EEXIST,
                f"{GuestType.of_id(self._guests, vmid).label(vmid)} already exists: '{self._guests[vmid]}'",
            )

    def _make_directory(self, path: str, undo: list[tuple[str, File | None, bool]]) -> None:
        self._require_room(path)
        undo.append((path, None, False))
        self._add_directory(path)

    def _restore(self, path: str, file: File | None, was_directory: bool) -> None:
        if was_directory:
            self._add_directory(path)
        elif path in self._directories:
            self._remove_directory(path)
        else:
            self._set_file(path, file)

    def _add_directory(self, path: str) -> None:
        self._directories[path] = set()
        self._directories[_parent(path)].add(_name(path))

    def _remove_directory(self, path: str) -> None:
        del self._directories[path]
        self._directories[_parent(path)].discard(_name(path))

    def _set_file(self, path: str, file: File | None) -> None:
        old = self._files.pop(path, None)
        if old is not None and file is not None:  # the path is already in the indexes
            self._files[path] = file
            self._total_bytes += len(file.data) - len(old.data)
            return
        vmid = guest_id(path)
        siblings = self._directories[_parent(path)]
        self._total_bytes -= len(old.data) if old else 0
        if file is None:
            siblings.discard(_name(path))
            if vmid is not None:
                self._guests.pop(vmid, None)
            return
        self._files[path] = file
        self._total_bytes += len(file.data)
        siblings.add(_name(path))
        if vmid is not None:
            self._guests[vmid] = path


def _no_room(path: str, limit: str) -> TreeConflict:
    return TreeConflict(errno.ENOSPC, f"no room for '{path}': the store holds at most {limit}")


def _parent(path: str) -> str:
    return path.rpartition("/")[0]


def _name(path: str) -> str:
    return path.rpartition("/")[2]
