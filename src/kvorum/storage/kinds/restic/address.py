"""Checks the address of a restic repository. Does no I/O.

Only a directory and the forms ``sftp:``, ``rest:`` and ``s3:`` are allowed, although restic accepts more.
Some other forms, such as ``rclone:``, can run an arbitrary program. That would give root access to any user
who may add a storage.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from kvorum.storage.model import InvalidSetting

_NAME = r"[A-Za-z0-9][A-Za-z0-9._-]*"
_HOST = rf"(?P<host>{_NAME}|\[[0-9A-Fa-f:.]+\])"
_PORT = r"(?::(?P<port>[0-9]{1,5}))?"
_USER = r"(?:(?P<user>[A-Za-z0-9_][A-Za-z0-9._-]*)@)?"
_FORMS = (
    r"/.+",
    rf"(?P<scheme>sftp):{_USER}(?P<host>{_NAME}):(?P<path>.+)",
    rf"(?P<scheme>sftp)://{_USER}{_HOST}{_PORT}(?P<path>/.+)",
    rf"rest:(?P<scheme>https?)://{_HOST}{_PORT}(?P<path>/\S*)?",
    rf"s3:(?:(?P<scheme>https?)://)?{_HOST}{_PORT}(?P<path>/\S+)",
)
_ALLOWED = (
    "/DIRECTORY, sftp:USER@HOST:/DIRECTORY, sftp://USER@HOST:PORT//DIRECTORY, rest:https://HOST/NAME, "
    "s3:HOST/BUCKET"
)
_USUAL_PORTS = {"http": 80, "https": 443, "sftp": 0}


class Server(NamedTuple):
    """The parts of an address on a server. The port 0 is the one in ssh's own settings."""

    scheme: str
    user: str
    host: str
    port: int
    path: str


def server_of(address: str) -> Server | None:
    """Returns the server in an address; ``None`` for a directory, and for an invalid address."""
    if not (parts := _parts(address)):
        return None
    scheme = parts["scheme"] or "https"
    port = int(parts.get("port") or _USUAL_PORTS[scheme])
    return Server(scheme, parts.get("user", ""), parts["host"].strip("[]"), port, parts["path"])


def _parts(address: str) -> dict[str, str] | None:
    found = next(filter(None, (re.fullmatch(form, address) for form in _FORMS)), None)
    return found.groupdict("") if found and int(found.groupdict().get("port") or 1) < 1 << 16 else None


def mistaken_port(address: str) -> str:
    """Returns a sentence if a folder's name looks like a port. restic would create that folder."""
    if not (found := re.fullmatch(r"sftp:([^/:]+):([0-9]+):?(/.*)?", address)):
        return ""
    login, port, folder = found.groups("")
    return (
        f"'{address}' takes {port} for a folder; write sftp://{login}:{port}/{folder or '/DIRECTORY'} for "
        f"that port, or sftp:{login}:./{port}{folder} for that folder"
    )


def address_error(address: str) -> InvalidSetting | None:
    """Returns what is wrong with a repository's address, or ``None`` if it is valid.

    If a URL contains a login, the error does not repeat the URL, so that the password is not shown.
    """
    if _parts(address) is not None:
        return None
    if "@" in address.partition("://")[2]:
        cause = "the address has a login, which belongs in 'username' and 'server-password'"
    else:
        cause = f"'{address}' is not the address of a repository" if address else "it is missing"
    return InvalidSetting("repository", cause, _ALLOWED)
