"""Assigns the inode numbers by which the kernel refers to paths."""

from __future__ import annotations

import errno
from collections.abc import Mapping

from pyfuse3 import FUSEError

ROOT = 1


class Inodes:
    """Maps paths to inode numbers and back. No number is reused while the file system is mounted."""

    def __init__(self) -> None:
        self._paths: dict[int, str] = {ROOT: ""}
        self._numbers: dict[str, int] = {"": ROOT}
        self._lookups: dict[int, int] = {}
        self._next_number = ROOT + 1

    def number(self, path: str) -> int:
        """Returns the inode number of a path. A path without a number gets a new one."""
        number = self._numbers.get(path)
        if number is None:
            number = self._next_number
            self._next_number += 1
            self._numbers[path] = number
            self._paths[number] = path
        return number

    def find_number(self, path: str) -> int | None:
        """Returns the inode number of a path, or ``None`` if the path has none. Never assigns a new number.

        ``None`` also means that the kernel does not know the path.
        """
        return self._numbers.get(path)

    def path(self, number: int) -> str | None:
        """Returns the path of an inode, or ``None`` if its file was removed or replaced."""
        return self._paths.get(number)

    def require_path(self, number: int) -> str:
        """Returns the path of an inode. Raises ESTALE if its file was removed or replaced."""
        path = self._paths.get(number)
        if path is None:
            raise FUSEError(errno.ESTALE)
        return path

    def numbers(self) -> list[int]:
        """Returns all numbers that have a path."""
        return list(self._paths)

    @property
    def by_path(self) -> Mapping[str, int]:
        """The inode number of each path that the kernel may know. Callers must not change this mapping."""
        return self._numbers

    def looked_up(self, *numbers: int) -> None:
        """Increment the kernel's lookup count for each of these inode numbers."""
        lookups = self._lookups
        for number in numbers:
            lookups[number] = lookups.get(number, 0) + 1

    def forget(self, number: int, count: int) -> bool:
        """Subtract ``count`` from an inode's lookups. Returns whether the kernel has forgotten the inode."""
        remaining = self._lookups.get(number, 0) - count
        if remaining > 0:
            self._lookups[number] = remaining
            return False
        self._lookups.pop(number, None)
        path = self._paths.get(number)
        if path:
            del self._paths[number], self._numbers[path]
        return True

    def removed(self, path: str) -> None:
        """Record that the path no longer exists.

        A file that is later created at this path gets a new inode number.
        """
        number = self._numbers.pop(path, None)
        if number is not None and number != ROOT:
            self._paths.pop(number, None)

    def renamed(self, source: str, target: str) -> None:
        """Record that ``source`` was moved to ``target`` and replaced what was there."""
        self.removed(target)
        number = self._numbers.pop(source, None)
        if number is not None:
            self._numbers[target] = number
            self._paths[number] = target
