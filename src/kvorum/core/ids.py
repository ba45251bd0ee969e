"""The identifiers of nodes, guests, storages, volumes and tasks (UPIDs).

Every function here either returns a valid value or raises ``ValueError`` with a message for the user.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from kvorum.core.error_codes import ErrorCode, InvalidValue

VMID_MIN = 100
VMID_MAX = 999_999_999

NODE = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?"
STORAGE = r"[a-zA-Z][a-zA-Z0-9._-]*[a-zA-Z0-9]"
VMID = r"[1-9][0-9]{2,8}"
VOLUME = rf"{STORAGE}:[^\x00-\x1f\x7f/][^\x00-\x1f\x7f]*"
_NODE, _STORAGE = re.compile(NODE), re.compile(STORAGE)


def node_name(text: str) -> str:
    """Returns ``text`` if it is a valid node name (one DNS label, RFC 1123). Raises ``ValueError`` if not."""
    if not _NODE.fullmatch(text):
        raise InvalidValue(
            f"'{text}' is not a node name; use 1 to 63 letters, digits and hyphens, and no hyphen at the "
            "start or end"
        ).because(ErrorCode.INVALID_NAME, signs="-")
    return text


def vmid(value: int | str) -> int:
    """Returns the guest id as an integer. Raises ``ValueError`` unless it is from 100 to 999999999."""
    text = str(value)
    if not (text.isascii() and text.isdigit()) or not VMID_MIN <= int(text) <= VMID_MAX:
        raise InvalidValue(
            f"'{value}' is not a VM id; use a whole number from {VMID_MIN} to {VMID_MAX}"
        ).because(ErrorCode.OUT_OF_RANGE, minimum=VMID_MIN, maximum=VMID_MAX)
    return int(text)


def storage_name(text: str) -> str:
    """Returns ``text`` if it is a valid storage name. Raises ``ValueError`` if not."""
    if not _STORAGE.fullmatch(text):
        raise InvalidValue(
            f"'{text}' is not a storage name; start with a letter, then use letters, digits, '-', '_', "
            "'.', and end with another letter or digit"
        ).because(ErrorCode.INVALID_NAME, signs="- _ .")
    return text


@dataclass(frozen=True, slots=True)
class VolumeId:
    """The name of a volume in the cluster, ``STORAGE:NAME``, such as ``local:100/vm-100-disk-0.qcow2``."""

    storage: str
    name: str

    @classmethod
    def parse(cls, text: str) -> VolumeId:
        """Parse ``STORAGE:NAME``.

        Raises ``ValueError`` if the text is malformed, or if the name could refer to a file outside the
        storage.
        """
        storage, colon, name = text.partition(":")
        if not colon or not name:
            raise ValueError(f"'{text}' is not a volume id; write STORAGE:NAME")
        storage_name(storage)
        if name.startswith("/") or ".." in name.split("/") or any(ord(c) < 32 or c == "\x7f" for c in name):
            raise ValueError(f"'{text}' is not a volume id, because its name leads out of the storage")
        return cls(storage, name)

    def __str__(self) -> str:
        return f"{self.storage}:{self.name}"


UPID = (
    r"UPID:([a-zA-Z0-9-]+):([0-9A-Fa-f]{8}):([0-9A-Fa-f]{8,16}):([0-9A-Fa-f]{8}):([^:\s/]+):([^:\s/]*):"
    r"([^:\s/]+):"
)
_UPID = re.compile(UPID)


@dataclass(frozen=True, slots=True)
class Upid:
    """The id of a task. ``pid`` and ``pstart`` identify its process; ``starttime`` is in Unix seconds.

    ``pstart`` is ``ticks << 16 | count``. ``ticks`` is the start time of the process, in clock ticks since
    boot. ``count`` is a 16-bit counter of the process's tasks, which gives each of them a different id.
    """

    node: str
    pid: int
    pstart: int
    starttime: int
    type: str
    id: str
    user: str

    @classmethod
    def parse(cls, text: str) -> Upid:
        """Parse a UPID, whose fields are separated by colons.

        Raises ``ValueError`` if the text is not a UPID.
        """
        match = _UPID.fullmatch(text)
        if not match:
            raise ValueError(f"unable to parse worker upid '{text}'")
        node, pid, pstart, starttime, type, id, user = match.groups()
        return cls(
            node=node,
            pid=int(pid, 16),
            pstart=int(pstart, 16),
            starttime=int(starttime, 16),
            type=type,
            id=_unescape(id),
            user=_unescape(user),
        )

    def __str__(self) -> str:
        return (
            f"UPID:{self.node}:{self.pid:08X}:{self.pstart:08X}:{self.starttime:08X}:"
            f"{self.type}:{_escape(self.id)}:{_escape(self.user)}:"
        )


def _escape(text: str) -> str:
    """Make a text safe for use in a UPID, a file name or a log line.

    Colons, slashes, backslashes, whitespace and unprintable characters are replaced by hex escapes of their
    UTF-8 bytes.
    """
    return "".join(
        c if c not in ":/\\" and c.isprintable() and not c.isspace() else _hex(c.encode()) for c in text
    )


def _hex(data: bytes) -> str:
    return "".join(f"\\x{byte:02x}" for byte in data)


def _unescape(text: str) -> str:
    return re.sub(
        r"(?:\\x[0-9a-f]{2})+",
        lambda match: bytes.fromhex(match[0].replace("\\x", "")).decode("utf-8", "replace"),
        text,
    )
