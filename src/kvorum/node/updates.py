"""Lists the packages on this node for which apt has a newer version.

apt takes seconds to compute the list, and much longer on a busy node. So the list is cached until one of
apt's or dpkg's files changes.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Sequence
from pathlib import Path
from typing import TypeAlias

from kvorum.core.errors import KvorumError

Row = dict[str, object]

DEADLINE_S = 60.0
_INSTALL = re.compile(
    r"Inst (?P<name>\S+) \[(?P<old>[^]]+)\] \((?P<new>\S+) (?P<origin>.+) \[(?P<arch>\w+)\]\)"
)
"""Matches a line in which ``apt-get --simulate`` announces the upgrade of an installed package."""


SOURCES = (
    Path("/var/lib/apt/lists"),
    Path("/var/lib/apt/extended_states"),
    Path("/var/lib/dpkg/status"),
    Path("/etc/apt"),
)
"""The paths that the list of updates depends on: available packages, installed packages, apt's settings."""

State: TypeAlias = tuple[tuple[str, int, int], ...]
"""The path, size and modification time of each file in ``SOURCES``, used to detect changes."""


class Updates:
    """Keeps the list of updates in memory."""

    def __init__(self, sources: Sequence[Path] = SOURCES) -> None:
        self._sources = sources
        self._lock = asyncio.Lock()
        self._cached: tuple[State, list[Row]] | None = None

    async def rows(self) -> list[Row]:
        """Returns a row for each update, sorted by package name. Raises ``KvorumError`` if apt fails."""
        async with self._lock:  # simultaneous requests share one run of apt
            state = await asyncio.to_thread(_state, self._sources)
            if self._cached is None or self._cached[0] != state:
                self._cached = (state, await updates())
            return self._cached[1]


def _state(sources: Sequence[Path]) -> State:
    """Returns the path, size and modification time of each file in ``sources``. This call blocks."""
    files = []
    for path in (file for source in sources for file in (source, *source.rglob("*"))):
        with contextlib.suppress(OSError):  # skip paths that don't exist
            stat = path.stat()
            files.append((str(path), stat.st_size, stat.st_mtime_ns))
    return tuple(sorted(files))


async def updates() -> list[Row]:
    """Returns a row for each update, sorted by package name. Raises ``KvorumError`` if apt fails."""
    upgrades = {
        match["name"]: match
        for line in (await _run(["apt-get", "--simulate", "dist-upgrade"])).splitlines()
        if (match := _INSTALL.match(line))
    }
    if not upgrades:
        return []
    details = _fields(
        await _run(["apt-cache", "show", *(f"{name}={m['new']}" for name, m in upgrades.items())])
    )
    return [_row(name, match, details.get(name, {})) for name, match in sorted(upgrades.items())]


def _row(name: str, match: re.Match[str], fields: dict[str, str]) -> Row:
    title, _, description = (fields.get("Description") or fields.get("Description-en") or name).partition(
        "\n"
    )
    return {
        "Package": name,
        "Title": title,
        "Description": description or title,
        "Origin": match["origin"].partition(":")[0],
        "OldVersion": match["old"],
        "Version": match["new"],
        "Arch": match["arch"],
        "Section": fields.get("Section", ""),
        "Priority": fields.get("Priority", "optional"),
    }


def _fields(text: str) -> dict[str, dict[str, str]]:
    """Parse the output of ``apt-cache show`` (deb-control(5)). Maps each package name to its fields."""
    packages: dict[str, dict[str, str]] = {}
    for paragraph in text.split("\n\n"):
        fields: dict[str, str] = {}
        key = ""
        for line in paragraph.split("\n"):
            if line.startswith(" ") and key:
                fields[key] += f"\n{line.strip()}"
            else:
                key, _, value = line.partition(":")
                fields[key] = value.strip()
        packages.setdefault(fields.get("Package", ""), fields)
    return packages


async def _run(argv: Sequence[str]) -> str:
    environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8"}
    try:
        process = await asyncio.create_subprocess_exec(
            *argv,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env=environment,
        )
    except OSError as error:
        raise KvorumError(f"can't list the updates: {argv[0]}: {error.strerror}") from None
    try:
        async with asyncio.timeout(DEADLINE_S):
            out, err = await process.communicate()
    except TimeoutError:
        raise KvorumError(f"can't list the updates: {argv[0]} did not end within {DEADLINE_S:g} s") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        error_lines = err.decode(errors="replace").strip().splitlines()
        raise KvorumError(f"can't list the updates: {error_lines[-1] if error_lines else argv[0]}")
    return out.decode(errors="replace")
