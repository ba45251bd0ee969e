"""Keeps the end of what containers write to their consoles.

LXC's monitor writes a log, so nothing is lost while pvedaemon is away. It renames a full file to NAME.1. The
files are in memory, because a program that prints without pause must not keep the node's disk busy.

The text may hold secrets. Only those with ``VM.Console`` get it: never quote it in an error or another log.
"""

from __future__ import annotations

import codecs
import contextlib
import hashlib
import os
import re
from pathlib import Path
from typing import TypedDict

from kvorum.core.guest_types import GuestType
from kvorum.core.reconciler import Reconciler
from kvorum.storage import identities
from kvorum.store import Store

FILE_BYTES = 256 << 10
_MARK = b"-- new start --\n"
_UNFINISHED = re.compile(rb"\x1b(?:\[[ -?]{0,64})?\Z")
_SEQUENCE = re.compile(r"\x1b(?:\[[ -?]*+[@-~]|\][^\x07\x1b\n]*+|[ -/]*+[0-~])")
_CONTROLS = dict.fromkeys({*range(0x20), *range(0x7F, 0xA0)} - {ord("\t"), ord("\n")})


class Output(TypedDict):
    """Plain text from a console. ``cursor`` asks for what follows. ``gap`` says that earlier text is lost."""

    text: str
    cursor: str
    gap: bool


class ConsoleLogs:
    """The logs of this node's containers. A log goes when its container leaves the node."""

    def __init__(self, store: Store, folder: Path) -> None:
        self._store, self._folder = store, folder
        changes = store.on_files(f"nodes/{store.node}/lxc/", "identities/")
        self.reconciler = Reconciler("logs of containers", self.prune, on=[changes])

    def path(self, vmid: int) -> Path:
        """Returns a container's file. A later guest with this id has another one."""
        token = identities.of_existing(self._store, vmid).token
        return self._folder / f"{vmid}-{hashlib.sha256(token.encode(errors='replace')).hexdigest()[:16]}"

    async def prune(self) -> None:
        """Remove the logs of the containers that this node no longer has."""
        for file in self._folder.glob("[1-9]*-*"):
            vmid = int(file.name.partition("-")[0])
            exists = self._store.read(GuestType.CONTAINER.config_path(self._store.node, vmid)) is not None
            if not exists or file.stem != self.path(vmid).name:
                file.unlink(missing_ok=True)


def mark_start(path: Path) -> None:
    """Separate the next run from the output of earlier ones, if there is any. This blocks briefly."""
    with contextlib.suppress(OSError), path.open("r+b") as file:
        size_bytes = file.seek(-1, os.SEEK_END) + 1
        mark = _MARK if file.read(1) == b"\n" else b"\n" + _MARK
        if size_bytes + len(mark) <= FILE_BYTES:
            file.write(mark)


def read(path: Path, cursor: str = "", lines: int | None = None) -> Output:
    """Returns the text after ``cursor``, or only its last ``lines``. This blocks briefly.

    A cursor is an inode and an offset, so it stays valid when LXC renames the file.
    """
    inode, offset = map(int, (cursor or "0-0").split("-"))
    pieces: dict[int, tuple[int, bytes]] = {}  # the offset and the data by inode, newest first
    for each in (path, path.with_suffix(".1")):  # in this order, a renaming gives the same file twice
        with contextlib.suppress(FileNotFoundError), each.open("rb") as file:
            number = os.fstat(file.fileno()).st_ino
            pieces[number] = (
                file.seek(min(offset, FILE_BYTES) if number == inode else 0),
                file.read(FILE_BYTES),
            )
            if number == inode:
                break
    data = b"".join(piece for _, piece in reversed(pieces.values()))
    left, cursor = _whole(data), "0-0"
    text = _SEQUENCE.sub("", data[:left].decode(errors="replace")).translate(_CONTROLS)
    for number, (start, piece) in reversed(pieces.items()):
        if left >= 0:
            cursor = f"{number}-{start + left}"
        left -= len(piece)
    if lines is not None:
        count = lines + text.endswith("\n")
        text = "\n".join(text.rsplit("\n", count)[-count:]) if lines else ""
    return {"text": text, "cursor": cursor, "gap": bool(inode) and inode not in pieces}


def _whole(data: bytes) -> int:
    """Returns the length without a character or a control sequence whose rest is yet to be written."""
    tail = data[-80:]
    begun = _UNFINISHED.search(tail)
    return len(data) - len(tail) + (begun.start() if begun else codecs.utf_8_decode(tail, "replace")[1])
