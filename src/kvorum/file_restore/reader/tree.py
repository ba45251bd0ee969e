"""Defines a guest's files, whatever holds them, and follows paths in them."""

from __future__ import annotations

import stat
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from kvorum.core.errors import KvorumError
from kvorum.file_restore.reader.protocol import MAX_PATH_BYTES, Entry, EntryType, shown

Parts = tuple[bytes, ...]
"""A path, as the names from the top."""
_MAX_LINKS = 40
_TYPES: dict[int, EntryType] = {stat.S_IFREG: "f", stat.S_IFDIR: "d", stat.S_IFLNK: "l"}


class Unreadable(KvorumError):
    """Files can't be read. The message is a sentence for the user."""


class Member(NamedTuple):
    """An entry with its content. An empty piece of ``data`` only gives other requests a turn."""

    path: Parts
    entry: Entry
    data: Iterable[bytes] = ()
    link: bytes = b""
    same_as: Parts = ()
    """For a hard link: the earlier member that had the data."""


def parts_of(path: bytes) -> Parts:
    return tuple(part for part in path.split(b"/") if part not in (b"", b"."))


def joined(path: Parts) -> bytes:
    return b"/" + b"/".join(path)


def quoted(path: Parts) -> str:
    return f"'{shown(joined(path))}'"


def is_within(path: Parts, folder: Parts) -> bool:
    return path[: len(folder)] == folder


def entry_of(name: bytes, mode: int, size: int, mtime: int, uid: int, gid: int) -> Entry | None:
    """Returns an entry, or ``None`` for a device, a socket or a pipe."""
    if (type := _TYPES.get(stat.S_IFMT(mode))) is None:
        return None
    return Entry(name, type, size if type == "f" else 0, mtime, stat.S_IMODE(mode), uid, gid)


class Tree(ABC):
    """A guest's files. Only ``resolve`` takes a path with links.

    The methods raise ``Unreadable`` and ``OSError``.
    """

    def __init__(self, lacking: Iterable[str] = ()) -> None:
        self.lacking = {parts_of(path.encode()): "is on a volume that was left out" for path in lacking}
        """The mount points whose files are missing, each with the rest of a sentence that says why."""

    @abstractmethod
    def find(self, path: Parts) -> Entry | None:
        """Returns the entry of a path in an existing folder."""

    @abstractmethod
    def entries(self, folder: Parts) -> Iterable[Entry]:
        """Returns a folder's entries."""

    @abstractmethod
    def link(self, path: Parts) -> bytes:
        """Returns the target of a symbolic link."""

    @abstractmethod
    def read(self, path: Parts, size: int) -> Iterator[bytes]:
        """Yields a file's content in pieces."""

    def children(self, folder: Parts) -> Iterator[Entry]:
        """Like ``entries``, but refuses the names and loops that only a damaged file system has."""
        for entry in self.entries(folder):
            is_name = parts_of(entry.name) == (entry.name,) and entry.name != b".."
            if not is_name or len(joined((*folder, entry.name))) > MAX_PATH_BYTES:
                raise Unreadable(f"{quoted(folder)} has an invalid or too long name; choose another path")
            yield entry

    def members(self, path: Parts, entry: Entry) -> Iterator[Member]:
        """Yields a path and all below it. The top folder leaves out the disks, which repeat its files."""
        waiting = [(path, entry)]
        while waiting:
            path, entry = waiting.pop()
            if entry.type == "f":
                yield Member(path, entry, self.read(path, entry.size))
            elif entry.type == "l":
                yield Member(path, entry, link=self.link(path))
            else:
                yield Member(path, entry)
                waiting += [((*path, e.name), e) for e in self.children(path) if path or e.type != "v"]

    def resolve(self, wanted: Parts, *, follows_last: bool = True) -> tuple[Parts, Entry]:
        """Returns a path without links, and its entry. No link leads out of the tree, or above a disk."""
        trail, rest, top, links = [Entry(b"", "d")], list(wanted), 1, 0
        while rest:
            if (name := rest.pop(0)) == b"..":
                del trail[max(top, len(trail) - 1) :]
                continue
            path = (*(each.name for each in trail[1:]), name)
            if not trail[-1].is_folder or (entry := self.find(path)) is None:
                self.check_present(path)
                raise Unreadable(f"{quoted(path)} does not exist; check the path, or choose another time")
            if entry.type == "l" and (rest or follows_last):
                if (links := links + 1) > _MAX_LINKS:
                    raise Unreadable(f"{quoted(wanted)} is a loop of links; choose another path")
                rest[:0] = parts_of(target := self.link(path))
                trail = trail[:top] if target.startswith(b"/") else trail
            else:
                trail.append(entry)
                top = len(trail) if entry.type == "v" else top
        return tuple(each.name for each in trail[1:]), trail[-1]

    def check_present(self, path: Parts) -> None:
        """Raise ``Unreadable`` if a path is in one of the ``lacking`` mount points."""
        for point in sorted(self.lacking, reverse=True):
            if is_within(path, point):
                raise Unreadable(f"{quoted(point)} {self.lacking[point]}")
