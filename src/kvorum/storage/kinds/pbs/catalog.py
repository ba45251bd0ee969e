"""Interprets the snapshots that a Proxmox Backup Server lists. Does no I/O.

The list has a snapshot's file names and the first line of its notes, and nothing else that a client can set.
So Kvorum keeps its ``Label`` and the backup's record in the names of files, and the result of a test at the
start of the notes. **These are stored formats.**
"""

from __future__ import annotations

import calendar
import re
import time
from collections.abc import Iterable
from typing import Annotated, Literal, NamedTuple, cast

import msgspec

from kvorum.storage import identities
from kvorum.storage.kinds.pbs.keys import Trust
from kvorum.storage.kinds.pbs.server import Server
from kvorum.storage.model import Made, Verification, Volume, user_digest

MANIFEST = "index.json.blob"
_TIME = "%Y-%m-%dT%H:%M:%SZ"
_LAST_TIME = 253_402_214_400
"""The last day of the year 9999."""
_NAME = re.compile(r"backup/(vm|ct)/([1-9]\d{0,8})/(\S+)", re.ASCII)
_LABEL = re.compile(r"kvorum-(\d{1,9})-([0-9a-f]{16})(?:-([0-9a-f-]+))?\.blob", re.ASCII)
_RECORD_PREFIX = "kvorum-made-"
_RECORD = re.compile(
    rf"{_RECORD_PREFIX}(\d{{1,15}})-(\d{{1,15}})-(\d{{1,15}})-([0-9a-f]*)(?:-([0-9a-f]+))?\.blob", re.ASCII
)
_RESULT = re.compile(r"\[test (ok|failed) (\S{20})\] ?")
_TASK_START = re.compile(r"UPID:(?:[^:]+:){4}([0-9A-Fa-f]{8}):")
"""The start time in a task id. It follows the node, the process's id and start, and the task's number."""
_REASON = "\n[test] "


class Name(NamedTuple):
    """Identifies a snapshot within a namespace."""

    type: str
    """``vm``, or ``ct`` for a container."""
    vmid: int
    time: int

    def __str__(self) -> str:
        return f"backup/{self.type}/{self.vmid}/{_time_text(self.time)}"

    @property
    def values(self) -> dict[str, object]:
        """The parameters that select the snapshot."""
        return {"backup-type": self.type, "backup-id": str(self.vmid), "backup-time": self.time}


def parse_name(text: str) -> Name | None:
    """Parses a volume's name, such as ``backup/vm/104/2026-03-13T21:00:04Z``."""
    if (match := _NAME.fullmatch(text)) and (at := _parse_time(match[3])) is not None:
        return Name(match[1], int(match[2]), at)
    return None


class Snapshot(msgspec.Struct, frozen=True, kw_only=True, tag="pbs"):
    """A backup on a server, as a worker process gets it."""

    server: Server
    name: Name
    trust: Trust = Trust()

    def __str__(self) -> str:
        return f"{self.storage}:{self.name}"

    @property
    def storage(self) -> str:
        """The storage's name."""
        return self.server.storage


class Label(NamedTuple):
    """What Kvorum must know about its own backups."""

    number: int
    """Counts the guest's backups. It decides which of the unchanged chunks are read back."""
    point: str
    """The id of the point in time that was backed up. QEMU's dirty bitmap is named after it."""
    identity: str = ""

    @property
    def file(self) -> str:
        """The name of the file that carries the label."""
        identity = identities.token_in(self.identity)
        return f"kvorum-{self.number}-{self.point}{f'-{identity}' if identity else ''}.blob"


def label_in(files: Iterable[str]) -> Label | None:
    """Returns the label among a snapshot's files, or ``None`` if another program has made the snapshot."""
    match = next(filter(None, map(_LABEL.fullmatch, files)), None)
    return Label(int(match[1]), match[2], match[3] or "") if match else None


def record_file(made: Made) -> str:
    """Returns the name of the file with a backup's record. The name has what retention must know."""
    user = f"-{user_digest(made.user)}" if made.user else ""
    return f"{_RECORD_PREFIX}{made.order}-{made.time}-{made.rescue}-{made.owner}{user}.blob"


class _File(msgspec.Struct, frozen=True, rename="kebab"):
    filename: str
    crypt_mode: str | None = None


class _Verified(msgspec.Struct, frozen=True):
    state: str = ""
    upid: str = ""


class Row(msgspec.Struct, frozen=True, kw_only=True, rename="kebab"):
    """One snapshot in the server's list."""

    backup_type: str
    backup_id: str
    backup_time: int
    files: list[_File | str] = []
    size: Annotated[int, msgspec.Meta(ge=0)] | None = None
    comment: str | None = None
    protected: bool = False
    verification: _Verified | None = None
    fingerprint: str | None = None

    @property
    def name(self) -> Name | None:
        """``None`` unless this is the complete backup of a guest. The server also lists running backups."""
        if self.size is None or MANIFEST not in self.file_names or not 0 < self.backup_time < _LAST_TIME:
            return None
        return parse_name(f"backup/{self.backup_type}/{self.backup_id}/{_time_text(self.backup_time)}")

    @property
    def file_names(self) -> list[str]:
        """The names of the snapshot's files."""
        return [file if isinstance(file, str) else file.filename for file in self.files]

    @property
    def label(self) -> Label | None:
        """See ``label_in``."""
        return label_in(self.file_names)

    @property
    def made(self) -> Made | None:
        """The backup's record, as far as ``record_file`` has it."""
        if (match := next(filter(None, map(_RECORD.fullmatch, self.file_names)), None)) is None:
            return None
        return Made(
            order=int(match[1]), time=int(match[2]), rescue=int(match[3]), owner=match[4], user=match[5] or ""
        )

    @property
    def result(self) -> Verification | None:
        """The result of the last restore test, unless the server's own verification has found damage."""
        if self.verification is not None and self.verification.state == "failed":
            text = "the backup server's verification has found damaged chunks"
            return Verification(state="failed", time=self.backup_time, text=text)
        return split_notes(self.comment or "")[1]

    def found_damaged_since(self, at: int) -> bool:
        """Returns whether a verification that the server has begun at or after a time has failed."""
        if self.verification is None or self.verification.state != "failed":
            return False
        start = _TASK_START.match(self.verification.upid)
        return start is None or int(start[1], 16) >= at

    def volume(self, storage: str) -> Volume:
        """Returns the backup as a volume, with the first line of its notes.

        A backup without a label is from Proxmox VE, so it is never of a VM that Kvorum has created.
        """
        name, label, made = self.name, self.label, self.made
        has_record = any(file.startswith(_RECORD_PREFIX) for file in self.file_names)
        assert name is not None
        is_encrypted = any(isinstance(file, _File) and file.crypt_mode == "encrypt" for file in self.files)
        return Volume(
            volid=f"{storage}:{name}", content="backup", format=f"pbs-{name.type}", size=self.size or 0,
            vmid=name.vmid, ctime=made.time if made else name.time,
            notes=split_notes(self.comment or "")[0] or None,
            made=made, unreadable="record" if has_record and made is None else None,
            protected=self.protected, verification=self.result,
            encrypted=(self.fingerprint or "1") if is_encrypted else None,
            identity=(label.identity or None) if label else identities.ORIGINAL,
        )  # fmt: skip


def join_notes(notes: str, result: Verification | None) -> str:
    """Returns the text that the server keeps for a user's notes and the result of a test."""
    if result is None:
        return f" {notes}" if _RESULT.match(notes) else notes  # a user's text is no result
    reason = " ".join(result.text.split())
    return f"[test {result.state} {_time_text(result.time)}] {notes}{_REASON}{reason}"


def split_notes(text: str) -> tuple[str, Verification | None]:
    """Undoes ``join_notes``. The first line alone gives a result without its reason."""
    if (match := _RESULT.match(text)) is None or (at := _parse_time(match[2])) is None:
        return text, None
    notes, found, reason = text[match.end() :].rpartition(_REASON)
    if not found:
        notes, reason = reason, "the backup's notes on the server have the details"
    return notes, Verification(state=cast(Literal["ok", "failed"], match[1]), time=at, text=reason)


def _time_text(at: int) -> str:
    return time.strftime(_TIME, time.gmtime(at))


def _parse_time(text: str) -> int | None:
    try:
        at = calendar.timegm(time.strptime(text, _TIME))
    except ValueError:
        return None
    return at if 0 < at < _LAST_TIME and _time_text(at) == text else None
