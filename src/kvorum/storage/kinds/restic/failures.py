"""Tells from restic's words what has gone wrong. Does no I/O.

StorageError
└── ResticError
    ├── LineDown            the connection to the server has failed, and a later try may work
    ├── Damaged             restic has got a file, or the answer that it is missing, and the file is bad
    ├── RepositoryMissing   there is no repository at the address
    ├── DataMissing         restic refuses to prune, because snapshots need data that is lost
    ├── ListingIncomplete   nothing is deleted, because some snapshots can't be read
    └── RepositoryLocked    another restic process has locked the repository
        └── InvalidLock     or may have, because a lock can't be read

Damage has consequences: a restore may write zeros for it. So it needs restic's own word, in a run without any
sign of a bad line. An unknown error is neither of the two.
"""

from __future__ import annotations

import re

import msgspec

from kvorum.storage.errors import StorageError

_BAD_LINE = re.compile(
    r"connection (lost|reset|refused|closed|timed out)|ssh command exited|unable to start the sftp session"
    r"|broken pipe|i/o timeout|handshake timeout|request timeout|closed network connection"
    r"|file already closed|no route to host|network is unreachable|no such host|server misbehaving"
    r'|server closed idle|http2: |transport connection broken|": (unexpected )?EOF|response \(50[234]\)',
    re.IGNORECASE,
)
_PLAIN_FAULT = re.compile(
    r"connection (reset|refused|timed out)|no route to host|network is unreachable|no such host"
    r"|unexpected EOF|(?<=response \(50[234]\): )50[234][ A-Za-z]{0,30}",
    re.IGNORECASE,
)
_BAD_CONTENT = re.compile(
    r"ciphertext verification failed|(decrypting|decompressing) blob .{1,200} failed"
    r"|(invalid|wrong) data returned|invalid hash"
)
_BAD_FILE = re.compile(
    _BAD_CONTENT.pattern + r"|too.short|response \(416\)|range is not satisfiable"
    r"|not found in (repository|snapshot)|<data/\w{1,64}>.{0,1000}(does not exist|no such file)"
)
_ENDS_EARLY = re.compile(r"<data/\w{1,64}>.{0,1000}(EOF|input/output error)")
_BAD_LOGIN = re.compile(
    r"response \(40[13]\)|Access Denied|Access Key Id|signature we calculated", re.IGNORECASE
)
_RETRY = " returned error, retrying after "


class ResticError(StorageError):
    """restic failed. The message names the storage."""


class LineDown(ResticError):
    """The connection to the server has failed. This says nothing about the data."""


class Damaged(ResticError):
    """A file of the repository is bad, or missing. ``reason`` has restic's words."""

    reason = ""


class RepositoryMissing(ResticError):
    """There is no repository at the address."""


class DataMissing(ResticError):
    """Some snapshots need data that the repository has lost, so restic frees no space."""


class ListingIncomplete(ResticError):
    """Some snapshots can't be read. They may be the record or the pin of any backup, so all stays."""


class RepositoryLocked(ResticError):
    """The command can't run, because another restic process has locked the repository."""

    waiting = "waiting while another restic locks the repository"
    """The line for the log of a task that waits."""


class InvalidLock(RepositoryLocked):
    """restic takes no lock while it can't read another one."""

    waiting = "waiting up to 30 minutes, until a lock that can't be read has expired"


class _Message(msgspec.Struct):
    message: str


def plain_lines(output: str) -> list[str]:
    """Returns the texts in restic's output. Newer versions of restic print messages as JSON."""
    texts = []
    for line in output.splitlines():
        try:
            texts += msgspec.json.decode(line, type=_Message).message.splitlines()
        except msgspec.MsgspecError:
            texts.append(line)
    return [text.strip() for text in texts if text.strip()]


def decisive(lines: list[str]) -> str:
    """Returns the line that says why restic has failed."""
    fatal = next((line for line in lines if line.startswith("Fatal: ")), None)
    sentences = [line for line in lines if " " in line]  # the lines of Go's stack trace have no blank
    return (fatal or "".join((sentences or lines)[-1:]) or "restic ended without a message").removeprefix(
        "Fatal: "
    )


def is_retry(line: str) -> bool:
    """Returns whether restic says that it tries a request again, which it may do for 15 minutes."""
    return _RETRY in line


def without_retry(line: str) -> str:
    """Returns the error in a line that announces a further try."""
    return line.partition(_RETRY)[2].partition(" ")[2] or line


def is_failed_upload(line: str) -> bool:
    """Returns whether a line of restic's output reports a failed upload.

    If so, the caller must interrupt restic, because restic 0.18 may hang forever after this error.
    """
    return re.match(r"Save\(<data/\w+>\) failed: ", line) is not None


def has_lost_ssh(line: str) -> bool:
    """Returns whether restic has lost its SSH connection. It never makes another, so it must be ended."""
    return "connection lost" in line or "ssh command exited" in line


def has_broken_off(line: str) -> bool:
    """Returns whether a warning means that restic's list is incomplete, although its exit status is 0."""
    return "could not load snapshots" in line or has_lost_ssh(line)


def is_bad_login(line: str) -> bool:
    """Returns whether a REST or S3 server has refused a request."""
    return _BAD_LOGIN.search(line) is not None


def shows_bad_line(lines: list[str]) -> bool:
    """Returns whether anything in a run's output points to the connection."""
    return any(_BAD_LINE.search(line) for line in lines)


def line_fault(lines: list[str]) -> str:
    """Returns what is wrong with the connection in a few words, without restic's requests and file names."""
    found = next(filter(None, map(_PLAIN_FAULT.search, reversed(lines))), None)
    return found[0] if found else "it has broken off, or the server is silent"


def shows_bad_file(line: str, *, is_http: bool) -> bool:
    """Returns whether an error is about a file's content. Over HTTP, an early end may be the line's fault."""
    return _BAD_FILE.search(line) is not None or (not is_http and _ENDS_EARLY.search(line) is not None)


def has_not_arrived(line: str, *, is_http: bool) -> bool:
    """Returns whether restic has given up fetching a file, without learning anything about that file."""
    return line.startswith("Load(<") and ") failed: " in line and not shows_bad_file(line, is_http=is_http)


def is_about_content(line: str) -> bool:
    """Returns whether restic has got the data, and has found it wrong. A disk that has gone gives none."""
    return _BAD_CONTENT.search(line) is not None


def pack_in(line: str) -> str:
    """Returns the short id of the pack that an error names, or ""."""
    return found[1] if (found := re.search(r"<data/(\w{1,64})>", line)) else ""


def key_in(line: str) -> str:
    """Returns the short id of the key file that an error names, or ""."""
    return found[1] if (found := re.search(r"<key/(\w{1,64})>", line)) else ""


def has_refused_removal(lines: list[str]) -> bool:
    """Returns whether a REST or S3 server has refused to delete a file that is no lock."""
    return any(line.startswith("Remove(<") and "<lock/" not in line and is_bad_login(line) for line in lines)
