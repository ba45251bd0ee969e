"""Validates paths and lease parameters, and decides which paths are private."""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.core.errors import ParameterError
from kvorum.store.api import Operation, Rename

NAME_BYTES = 255
PATH_BYTES = 4096
DEPTH = 64
LEASE_SECONDS_MAX = 60.0


def check_path(path: str) -> None:
    """Raise ``ParameterError`` unless ``path`` is a normalized relative path, such as ``a/b/c``.

    The path must also be valid UTF-8, and stay within the limits on length and depth.
    """
    parts = path.split("/")
    try:
        size = len(path.encode())
    except UnicodeEncodeError as error:
        raise ParameterError({"path": f"{path[:80]!r} is not valid UTF-8"}) from error
    if not path or size > PATH_BYTES:
        raise ParameterError({"path": f"'{path[:80]}' is empty or longer than {PATH_BYTES} bytes"})
    if len(parts) > DEPTH:
        raise ParameterError({"path": f"'{path[:80]}…' is more than {DEPTH} directories deep"})
    if "" in parts or "." in parts or ".." in parts or "\0" in path:
        raise ParameterError(
            {"path": f"'{path}' is not a valid path; write it relative to /etc/pve, like a/b/c"}
        )
    if size > NAME_BYTES:  # otherwise no part can be too long
        for part in parts:
            if len(part.encode()) > NAME_BYTES:
                raise ParameterError({"path": f"'{part[:80]}…' is longer than {NAME_BYTES} bytes"})


def check_operations(operations: Sequence[Operation]) -> None:
    """Raise ``ParameterError`` if an operation has a path that is not valid in the store."""
    for operation in operations:
        for path in (
            (operation.source, operation.target) if isinstance(operation, Rename) else (operation.path,)
        ):
            check_path(path)


def is_private(path: str) -> bool:
    """Returns whether only root may read ``path``: ``priv``, ``nodes/*/priv``, and everything below them."""
    parts = path.split("/")
    return parts[0] == "priv" or (len(parts) > 2 and parts[0] == "nodes" and parts[2] == "priv")


def is_hidden(path: str, node: str) -> bool:
    """Returns whether pveproxy on ``node`` must not read ``path``.

    Private paths and the TLS keys of other nodes are hidden, so that a compromised pveproxy can't impersonate
    another node.
    """
    parts = path.split("/")
    is_key = len(parts) == 3 and parts[0] == "nodes" and parts[2].endswith(".key")
    return is_private(path) or (is_key and parts[1] != node)


def check_lease(name: str, owner: str, seconds: float) -> None:
    """Raise ``ParameterError`` if the parameters of a lease are invalid."""
    errors = {
        field: f"'{value}' must consist of 1 to 200 printable characters"
        for field, value in (("name", name), ("owner", owner))
        if not 1 <= len(value) <= 200 or not value.isprintable()
    }
    if not 0 < seconds <= LEASE_SECONDS_MAX:
        errors["seconds"] = f"must be more than 0 and at most {LEASE_SECONDS_MAX:g}, not {seconds:g}"
    if errors:
        raise ParameterError(errors)
