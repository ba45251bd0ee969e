"""Reads the files that /etc/network/interfaces includes (``source``, ``source-directory``).

Kvorum never changes these files.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.errors import ParameterError
from kvorum.core.host_files import HostFiles
from kvorum.host_network.interfaces import Interfaces

FILES_MAX = 200
DEPTH_MAX = 5
_PLAIN_NAME = re.compile(r"[A-Za-z0-9_-]+")
"""The pattern that a file's name must match to be included by ``source-directory`` (interfaces(5))."""


@dataclass(frozen=True, slots=True)
class Sourced:
    """An included file: its path below /etc, and its content."""

    path: str
    file: Interfaces


def sourced(files: HostFiles, main: Interfaces) -> list[Sourced]:
    """Read the files that ``main`` includes, directly or through other files, and return them in order.

    At most ``FILES_MAX`` files and ``DEPTH_MAX`` levels of nesting are read. Files outside /etc are left out.
    """
    included: dict[str, Sourced] = {}
    _include(files, main, included, DEPTH_MAX)
    return list(included.values())


def with_sourced(files: HostFiles, text: str) -> Interfaces:
    """Returns the stanzas of an interfaces file and of the files that it includes. Not for rendering."""
    main = Interfaces.parse(text)
    # Debian's file includes the others at its top.
    included = (block for source in sourced(files, main) for block in source.file.blocks)
    return Interfaces((*included, *main.blocks))


def refuse_sourced(included: list[Sourced], name: str) -> None:
    """Refuse to change an interface that is defined in a file included by /etc/network/interfaces.

    Raises ``ParameterError`` with the path of the included file.
    """
    for source in included:
        if name in source.file.names():
            raise ParameterError(
                {
                    "iface": (
                        f"'{name}' is configured in /etc/{source.path}, which can't be "
                        "changed here; edit that file"
                    )
                }
            )


def _include(files: HostFiles, file: Interfaces, included: dict[str, Sourced], depth: int) -> None:
    if not depth:
        return
    for block in file.blocks:
        if block.word not in ("source", "source-directory") or not block.words:
            continue
        for path in _matching(files.etc, block.words[0], folder=block.word == "source-directory"):
            if path in included or len(included) >= FILES_MAX:
                continue
            included[path] = Sourced(path, Interfaces.parse(files.read(path)))
            _include(files, included[path].file, included, depth - 1)


def _matching(etc: Path, pattern: str, *, folder: bool) -> list[str]:
    """Returns the paths of the files that match a glob pattern. The paths are relative to ``etc``.

    A relative pattern is looked up in /etc/network. With ``folder``, the pattern selects folders, and the
    result lists the files that ``source-directory`` would include from them.
    """
    if pattern.startswith("/"):
        if not pattern.startswith("/etc/"):
            return []
        pattern = pattern.removeprefix("/etc/")
    else:
        pattern = f"network/{pattern}"
    if ".." in pattern.split("/"):
        return []
    try:
        paths = sorted(etc.glob(f"{pattern.rstrip('/')}/*" if folder else pattern))
    except (OSError, ValueError):
        return []
    return [
        str(path.relative_to(etc))
        for path in paths
        if path.is_file() and (not folder or _PLAIN_NAME.fullmatch(path.name))
    ]
