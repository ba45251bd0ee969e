"""Converts parameters that name local files, so that the daemon can use them.

Paths are made absolute, because the daemon does not share the command's working directory. For some
parameters, such as ``sshkeys``, the command sends the file's content instead of its path.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path

from kvorum.cli.client import quote
from kvorum.cli.failures import UsageFailure

_FROM_FILE = {
    ("pct", "ssh-public-keys"),
    ("qm", "sshkeys"),
    ("pvecm", "keyfile"),
    ("pvesm", "encryption-key"),
    ("pvesm", "keyring"),
    ("pvesm", "master-pubkey"),
    ("pvenode", "certificates"),
    ("pvenode", "data"),
    ("pvenode", "key"),
}
"""Parameters for which the user names a file and the API expects the file's content."""
_MAX_FILE_BYTES = 1 << 20
_ENCODED = {("qm", "sshkeys")}
"""Parameters whose content must be percent-encoded for the API."""
_FILES = {
    ("pvecm", "file"),
    ("pvecm", "key"),
    ("pvecm", "package"),
    ("pvenode", "archive"),
    ("pveum", "capath"),
    ("pveum", "cert"),
    ("pveum", "certkey"),
    ("vzdump", "dumpdir"),
    ("vzdump", "script"),
    ("vzdump", "tmpdir"),
}
"""Parameters whose value is the path of a file or folder."""
_FILES_OR_VOLUMES = {
    ("pct", "archive"),
    ("pct", "ostemplate"),
    ("qm", "archive"),
    ("qm", "manifest"),
    ("qm", "source"),
    ("qmrestore", "archive"),
}
"""Parameters whose value is the path of a file or the id of a volume (``STORAGE:NAME``)."""
_GUEST = re.compile(r"[0-9]+(:.+)?")
"""A source of ``qm extract`` or ``pct extract`` that names a guest."""
_IMPORT = re.compile(r"(?<![^,])import-from=(?P<source>[^,]+)")


def resolve_files(program: str, parameters: Mapping[str, str | list[str]]) -> dict[str, str | list[str]]:
    """Returns the parameters with their file paths made absolute.

    A parameter in ``_FROM_FILE`` gets the file's content instead. Raises ``UsageFailure`` if that file can't
    be read.
    """
    result = dict(parameters)
    for name, value in parameters.items():
        if (program, name, value) == ("pvesm", "encryption-key", ""):
            raise UsageFailure(f"400 {name}: give a file or 'autogen'; '--delete {name}' stops encrypting")
        if not isinstance(value, str) or not value:
            continue
        if (program, name) == ("pvesm", "encryption-key") and value == "autogen":
            continue
        if (program, name) in _FROM_FILE:
            content = _content(name, value)
            if not content and name == "encryption-key":  # an empty value would switch encryption off
                raise UsageFailure(f"400 {name}: the file '{value}' is empty")
            result[name] = quote(content) if (program, name) in _ENCODED else content
        elif (program, name) == ("pct", "file"):
            result[name] = _file_or_descriptor(value)
        elif (program, name) in _FILES:
            result[name] = _absolute(value)
        elif (program, name) in _FILES_OR_VOLUMES:
            is_source = program != "qmrestore" and name == "archive" and "vmid" not in parameters
            result[name] = _source_of_files(value) if is_source else _file_or_volume(value)
        elif program == "qm" and "import-from=" in value:
            result[name] = _IMPORT.sub(lambda m: f"import-from={_file_or_volume(m['source'])}", value)
    return result


def _content(name: str, value: str) -> str:
    """Returns a file's text. Files from Windows (UTF-16 with a BOM, or Windows-1252) are decoded too."""
    from kvorum.core import plain_text  # imported late: it is slow to load, and few commands read a file

    try:
        with Path(value).expanduser().open("rb") as file:
            data = file.read(_MAX_FILE_BYTES + 1)
        if len(data) > _MAX_FILE_BYTES:
            size = f"{_MAX_FILE_BYTES >> 20} MiB"
            raise UsageFailure(f"400 {name}: the file '{value}' has more than {size}; give the right file")
        text = plain_text.decode(data)
        return plain_text.readable(plain_text.split_bom(text)[1])
    except (OSError, UnicodeDecodeError, RuntimeError) as error:
        if name == "encryption-key" and '"' in value:  # the message must not repeat a key
            raise UsageFailure(f"400 {name}: give the name of the key's file, or 'autogen'") from None
        if name == "keyfile" and "=" in value:
            raise UsageFailure(f"400 {name}: give the name of the key's file") from None
        if name == "data" and ("=" in value or "." not in value):  # it may be a secret
            raise UsageFailure(
                f"400 {name}: give the name of a readable file with lines NAME=value"
            ) from None
        reason = getattr(error, "strerror", None) or error
        raise UsageFailure(f"400 {name}: can't read the file '{value}': {reason}") from error


def _absolute(name: str) -> str:
    return os.path.abspath(os.path.expanduser(name))  # noqa: PTH100, PTH111  # don't follow links


def _file_or_descriptor(name: str) -> str:
    """Returns a path by which the daemon reaches a file, also one that is open only here, like /dev/stdin."""
    path = _absolute(name)
    path = {"/dev/stdin": "/dev/fd/0", "/dev/stdout": "/dev/fd/1"}.get(path, path)
    return re.sub(r"^/(?:dev|proc/self)/fd/", f"/proc/{os.getpid()}/fd/", path)


def _source_of_files(name: str) -> str:
    """Returns the source of ``qm files`` or ``qm extract``. Raises ``UsageFailure`` for a bare id."""
    if _GUEST.fullmatch(name):
        return name
    if re.fullmatch(r"\w[\w-]*", name) and not os.path.lexists(name):
        raise UsageFailure(f"400 archive: '{name}' is no file; for an entry of a timeline, write VMID:{name}")
    return _file_or_volume(name)


def _file_or_volume(name: str) -> str:
    """Returns a volume id or ``-`` unchanged, and any other name as an absolute path.

    A name with a colon is a volume id, unless a file with this name exists.
    """
    path = _absolute(name)
    if name == "-":
        return name  # the usual name for standard input
    return name if ":" in name and not os.path.lexists(path) else path
