"""Checks the address of a restic repository. Does no I/O.

Only a directory and the forms ``sftp:``, ``rest:`` and ``s3:`` are allowed, although restic accepts more.
Some other forms, such as ``rclone:``, can run an arbitrary program. That would give root access to any user
who may add a storage.
"""

from __future__ import annotations

import re

from kvorum.storage.model import InvalidSetting

_HOST = r"(?:[A-Za-z0-9][A-Za-z0-9._-]*|\[[0-9A-Fa-f:.]+\])"
_PORT = r"(?::[0-9]{1,5})?"
_USER = r"(?:[A-Za-z0-9_][A-Za-z0-9._-]*@)?"
_FORMS = (
    r"/.+",
    rf"sftp:{_USER}{_HOST}:.+",
    rf"sftp://{_USER}{_HOST}{_PORT}/.+",
    rf"rest:https?://{_HOST}{_PORT}(?:/\S*)?",
    rf"s3:(?:https?://)?{_HOST}{_PORT}/\S+",
)
_ALLOWED = "/DIRECTORY, sftp:USER@HOST:/DIRECTORY, rest:https://HOST/NAME, s3:HOST/BUCKET"


def address_error(address: str) -> InvalidSetting | None:
    """Returns what is wrong with a repository's address, or ``None`` if it is valid.

    If a URL contains a login, the error does not repeat the URL, so that the password is not shown.
    """
    if any(re.fullmatch(form, address) for form in _FORMS):
        return None
    if "@" in address.partition("://")[2]:
        cause = "the address has a login, which belongs in 'username' and 'server-password'"
    else:
        cause = f"'{address}' is not the address of a repository" if address else "it is missing"
    return InvalidSetting("repository", cause, _ALLOWED)
