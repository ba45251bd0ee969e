"""Answers pvedaemon's requests for the files of one tree."""

from __future__ import annotations

import itertools
import sys
import time
from collections.abc import Callable, Iterator

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.workflows.file_restore.reader import packing
from kvorum.workflows.file_restore.reader.protocol import (
    MAX_LISTED,
    PIECE_BYTES,
    Answer,
    Begin,
    End,
    Entry,
    List,
    OpenContainer,
    OpenDisks,
    Read,
    Request,
    framed,
)
from kvorum.workflows.file_restore.reader.tree import (
    ONLY_WINDOWS,
    Member,
    Parts,
    Tree,
    Unreadable,
    is_within,
    parts_of,
    quoted,
)

_TURN_S = 1.0
"""After this time, a piece is sent although it is not full."""
_MAX_NAMED = 10
_DECODER = msgspec.msgpack.Decoder(Request)


class Server:
    """Has a tree, once the first request has opened it, and the transfers that are under way."""

    _tree: Tree

    def __init__(self, open_tree: Callable[[OpenDisks | OpenContainer], Tree]) -> None:
        self._open_tree = open_tree
        self._transfers: dict[str, tuple[Iterator[bytes], list[str]]] = {}
        """Each transfer's pieces, and the warnings that follow the last one."""

    def run(self) -> None:
        """Answer until the input ends."""
        while length := sys.stdin.buffer.read(4):
            request = _DECODER.decode(sys.stdin.buffer.read(int.from_bytes(length)))
            sys.stdout.buffer.write(framed(self.answer(request)))
            sys.stdout.buffer.flush()

    def answer(self, request: Request) -> Answer:
        try:
            match request:
                case List(path):
                    return self._list(parts_of(path))
                case Begin():
                    return self._begin(request)
                case Read(id):
                    return self._read(id)
                case End(id):
                    self._transfers.pop(id, None)
                case _:
                    self._tree = self._open_tree(request)
        except KvorumError as error:
            return Answer(error=str(error))
        except OSError as error:
            return Answer(
                error=f"the files can't be read ({error.strerror}); choose another backup or snapshot"
            )
        except MemoryError:
            return Answer(error="there are too many files; choose a smaller folder, or restore the guest")
        return Answer()

    def _list(self, wanted: Parts) -> Answer:
        path, entry = self._tree.resolve(wanted)
        if not entry.is_folder:
            raise Unreadable(f"{quoted(wanted)} is no folder; download or extract it instead")
        entries = list(itertools.islice(self._tree.children(path), MAX_LISTED + 1))
        if len(entries) > MAX_LISTED:
            raise Unreadable(f"{quoted(wanted)} has more than {MAX_LISTED} entries; download it as a whole")
        return Answer(entries=sorted(entries, key=_rank), warnings=[] if entries else self._about_empty(path))

    def _about_empty(self, folder: Parts) -> list[str]:
        """Returns the warnings for an empty folder. Raises ``Unreadable`` if its files were left out."""
        self._tree.check_present(folder)
        places = self._tree.other_places(folder)
        return [f"{quoted(folder)} is empty; if you miss files, {places}"] if places else []

    def _begin(self, request: Begin) -> Answer:
        tree, wanted, is_whole = self._tree, parts_of(request.path), request.form == "tar"
        path, entry = tree.resolve(wanted, follows_last=not is_whole)
        is_empty = entry.is_folder and not any(path or each.type != "v" for each in tree.children(path))
        warnings = self._about_empty(path) if is_empty else []
        late: list[str] = []

        def renamed(inner: Parts) -> Parts:
            # Without the dot, a name such as "BZh" would make the stream look compressed.
            return (*((b".", *wanted) if is_whole else wanted[-1:]), *inner[len(path) :])

        members = (
            each._replace(path=renamed(each.path), same_as=each.same_as and renamed(each.same_as))
            for each in _noting_unreadable(tree.members(path, entry), late)
        )
        if is_whole:
            pieces = packing.as_tar(members)
        elif entry.type == "f":
            pieces = packing.content(Member(wanted, entry, tree.read(path, entry.size)))
        elif request.form == "zip":
            pieces = packing.as_zip(members)
        else:
            pieces = packing.compressed(packing.as_tar(members))
        self._transfers[request.id] = pieces, late
        warnings += (f"{quoted(at)} {why}" for at, why in tree.lacking.items() if is_within(at, path))
        return Answer(entries=[entry], warnings=warnings)

    def _read(self, id: str) -> Answer:
        if id not in self._transfers:
            raise Unreadable("the transfer has ended; start it again")
        pieces, late = self._transfers.pop(id)  # a failed transfer must not seem complete
        data, deadline = bytearray(), time.monotonic() + _TURN_S
        for piece in pieces:
            data += piece
            if len(data) >= PIECE_BYTES or time.monotonic() > deadline:
                self._transfers[id] = pieces, late
                return Answer(data=bytes(data))
        return Answer(data=bytes(data), is_last=True, warnings=late)


def _noting_unreadable(members: Iterator[Member], warnings: list[str]) -> Iterator[Member]:
    count = 0
    for member in members:
        if member.link.startswith(ONLY_WINDOWS) and (count := count + 1) <= _MAX_NAMED:
            warnings.append(
                f"only Windows can read {quoted(member.path)}, so the copy has a link in its place"
            )
        yield member
    if count > _MAX_NAMED:
        warnings.append(f"the same applies to {count - _MAX_NAMED} more")


def _rank(entry: Entry) -> tuple[bool, bool, bytes]:
    return entry.type == "v", not entry.is_folder, entry.name.lower()
