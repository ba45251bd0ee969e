"""Defines a guest's files, whatever holds them, and follows paths in them."""

from __future__ import annotations

import stat
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import NamedTuple

from kvorum.core.errors import KvorumError
from kvorum.workflows.file_restore.reader.protocol import MAX_PATH_BYTES, PIECE_BYTES, Entry, EntryType, shown

Parts = tuple[bytes, ...]
"""A path, as the names from the top."""
Range = tuple[int, int]
"""An offset and a length in a file."""
ONLY_WINDOWS = b"unsupported reparse "
"""NTFS-3G shows a file that it can't read, such as one of OneDrive, as a link that begins with this."""
_MAX_LINKS = 40
_HOLE = bytes(64 << 10)
_TYPES: dict[int, EntryType] = {stat.S_IFREG: "f", stat.S_IFDIR: "d", stat.S_IFLNK: "l"}


class Unreadable(KvorumError):
    """Files can't be read. The message is a sentence for the user."""


class Sparse(NamedTuple):
    """Reads a file without its holes. An empty range only gives other requests a turn."""

    ranges: Iterable[Range]
    read: Callable[[int, int], Iterable[bytes]]
    """Takes a length and an offset. The ranges must be read in their order."""


class Member(NamedTuple):
    """An entry with its content. An empty piece of ``data`` only gives other requests a turn."""

    path: Parts
    entry: Entry
    data: Iterable[bytes] = ()
    link: bytes = b""
    same_as: Parts = ()
    """For a hard link: the earlier member that had the data."""
    sparse: Sparse | None = None
    """Can be read instead of ``data``."""


def parts_of(path: bytes) -> Parts:
    return tuple(part for part in path.split(b"/") if part not in (b"", b"."))


def joined(path: Parts) -> bytes:
    return b"/" + b"/".join(path)


def quoted(path: Parts) -> str:
    return f"'{shown(joined(path))}'"


def is_within(path: Parts, folder: Parts) -> bool:
    return path[: len(folder)] == folder


def entry_of(
    name: bytes, mode: int, size: int, mtime: int, uid: int, gid: int, blocks: int | None = None
) -> Entry | None:
    """Returns an entry, or ``None`` for a device, a socket or a pipe. The numbers are those of stat(2)."""
    if (type := _TYPES.get(stat.S_IFMT(mode))) is None:
        return None
    has_holes = blocks is not None and size - blocks * 512 >= PIECE_BYTES
    return Entry(name, type, size if type == "f" else 0, mtime, stat.S_IMODE(mode), uid, gid, has_holes)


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
    def read(self, path: Parts, size: int, offset: int = 0) -> Iterator[bytes]:
        """Yields ``size`` bytes of a file in pieces. Only a file that ``has_holes`` gets an ``offset``."""

    def data_ranges(self, path: Parts, size: int) -> Iterator[Range]:
        """Yields the parts of a file that are no holes, in order. By default, this looks for zeros."""
        offset = 0
        for piece in self.read(path, size):
            for start in range(0, len(piece), len(_HOLE)):
                block = piece[start : start + len(_HOLE)]
                yield offset + start, 0 if block == _HOLE else len(block)
            offset += len(piece)
        yield offset, size - offset  # reading this part reports a file that ends early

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
                sparse = Sparse(self.data_ranges(path, entry.size), partial(self.read, path))
                yield Member(
                    path, entry, self.read(path, entry.size), sparse=sparse if entry.has_holes else None
                )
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
                remedy = self.other_places(path) or "choose another backup or snapshot"
                raise Unreadable(f"{quoted(path)} does not exist; check the path, or {remedy}")
            if (target := self.link(path) if entry.type == "l" else b"").startswith(ONLY_WINDOWS):
                raise Unreadable(
                    f"only Windows can read {quoted(path)}; restore or clone the whole VM instead"
                )
            if entry.type == "l" and (rest or follows_last):
                if (links := links + 1) > _MAX_LINKS:
                    raise Unreadable(f"{quoted(wanted)} is a loop of links; choose another path")
                rest[:0] = parts_of(target)
                trail = trail[:top] if target.startswith(b"/") else trail
            else:
                trail.append(entry)
                top = len(trail) if entry.type == "v" else top
        return tuple(each.name for each in trail[1:]), trail[-1]

    def other_places(self, path: Parts) -> str:
        """Returns a clause that says where else to look for the files of an empty or missing path, or ""."""
        return ""

    def check_present(self, path: Parts) -> None:
        """Raise ``Unreadable`` if a path is in one of the ``lacking`` mount points."""
        for point in sorted(self.lacking, reverse=True):
            if is_within(path, point):
                raise Unreadable(f"{quoted(point)} {self.lacking[point]}")
