"""Defines the messages between pvedaemon and a reader. Each is MessagePack, after four bytes of length.

Paths and names are bytes, because a guest may use any encoding. A transfer is pulled piece by piece. So it
takes constant memory, and other requests can pass between its pieces.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from kvorum.core import plain_text

PIECE_BYTES = 1 << 20
MAX_MESSAGE_BYTES = 32 << 20
MAX_PATH_BYTES = 4096
MAX_LISTED = 50_000
Form = Literal["zip", "tar.zst", "tar"]
"""How a folder is packed. Only ``tar`` also packs a single file, and keeps the whole path."""
EntryType = Literal["f", "d", "l", "v"]
"""A file, a folder, a symbolic link, or a level above a file system's folders, such as a disk."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One name in a folder."""

    name: bytes
    type: EntryType
    size: int = 0
    mtime: int = 0
    mode: int = 0o755
    uid: int = 0
    gid: int = 0
    has_holes: bool = False

    @property
    def is_folder(self) -> bool:
        return self.type in "dv"


class OpenDisks(msgspec.Struct, frozen=True, tag=True):
    """The first request for a VM. The disks with these ``keys`` are exported as ``drive-KEY``."""

    appliance: str
    socket: str
    keys: list[str]
    others: list[str] = []
    """The keys of the VM's disks that the source leaves out."""


class OpenContainer(msgspec.Struct, frozen=True, tag=True):
    """The first request for a container. ``lacking`` has the mount points that the source leaves out."""

    lacking: list[str]
    archive: str = ""


class List(msgspec.Struct, frozen=True, tag=True):
    path: bytes


class Begin(msgspec.Struct, frozen=True, tag=True):
    id: str
    path: bytes
    form: Form


class Read(msgspec.Struct, frozen=True, tag=True):
    id: str


class End(msgspec.Struct, frozen=True, tag=True):
    id: str


Request = OpenDisks | OpenContainer | List | Begin | Read | End


class Answer(msgspec.Struct, frozen=True, kw_only=True):
    """The answer to any request. ``Begin`` gets the path's own entry."""

    error: str = ""
    entries: list[Entry] = []
    warnings: list[str] = []
    data: bytes = b""
    is_last: bool = False


def framed(message: Request | Answer) -> bytes:
    """Returns a message as it is sent."""
    data = msgspec.msgpack.encode(message)
    return len(data).to_bytes(4) + data


def shown(name: bytes) -> str:
    """Returns a name or a path as harmless text."""
    return plain_text.visible(name.decode(errors="surrogateescape"))
