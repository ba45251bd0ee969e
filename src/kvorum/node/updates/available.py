"""Lists the packages on this node for which apt has a newer version.

apt takes seconds to compute the list, and much longer on a busy node. So the list is cached until one of
apt's or dpkg's files changes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NotRequired, TypedDict

from kvorum.core.errors import KvorumError
from kvorum.node.updates.apt import SIMULATE, Apt
from kvorum.node.updates.package_file import PackageFiles, require_intact
from kvorum.node.updates.plan import Change, Plan

SOURCES = ("var/lib/apt/lists", "var/lib/apt/extended_states", "var/lib/dpkg/status", "etc/apt")
"""The paths that the list of updates depends on: available packages, installed packages, apt's settings."""

type State = tuple[tuple[str, int, int], ...]
"""The path, size and modification time of each file in ``SOURCES``, used to detect changes."""


class UpdateRow(TypedDict):
    """An update. A package that would be newly installed has no ``OldVersion``."""

    Package: str
    Title: str
    Description: str
    Origin: str
    OldVersion: NotRequired[str]
    Version: str
    Arch: str
    Section: str
    Priority: str


@dataclass(frozen=True, slots=True)
class Pending:
    """What an upgrade would do, and a row for each of its changes."""

    plan: Plan
    rows: list[UpdateRow]


class Available:
    """Keeps the list of updates in memory."""

    def __init__(self, apt: Apt, package_files: PackageFiles) -> None:
        self._apt = apt
        self._package_files = package_files
        self._lock = asyncio.Lock()
        self._cached: tuple[State, Pending] | None = None

    async def pending(self) -> Pending:
        """Returns the updates, sorted by package name. Raises ``KvorumError`` if apt fails."""
        async with self._lock:  # simultaneous requests share one run of apt
            package = await self._package_files.waiting()
            files = [self._package_files.path(package)] if package else []
            state = await asyncio.to_thread(
                _state, [*(self._apt.root / source for source in SOURCES), *files]
            )
            if self._cached is None or self._cached[0] != state:
                try:
                    if package:
                        await asyncio.to_thread(require_intact, files[0], package.sha256)
                    self._cached = (state, await self._ask_apt(files))
                except (KvorumError, ValueError) as error:
                    raise KvorumError(f"can't list the updates: {error}") from None
            return self._cached[1]

    async def _ask_apt(self, files: Sequence[Path]) -> Pending:
        plan = Plan.decode(await self._apt.ask([*SIMULATE, *map(str, files)]))
        return Pending(plan, list(map(_row, plan.changes)))


def _state(sources: Sequence[Path]) -> State:
    """Returns the path, size and modification time of each file in ``sources``. This call blocks."""
    files = []
    for path in (file for source in sources for file in (source, *source.rglob("*"))):
        with contextlib.suppress(OSError):  # skip paths that don't exist
            stat = path.stat()
            files.append((str(path), stat.st_size, stat.st_mtime_ns))
    return tuple(sorted(files))


def _row(change: Change) -> UpdateRow:
    title, _, description = (change.description or change.name).partition("\n")
    row = UpdateRow(
        Package=change.name,
        Title=title,
        Description=description or title,
        Origin=change.origin,
        Version=change.new,
        Arch=change.arch,
        Section=change.section,
        Priority=change.priority,
    )
    if change.old:
        row["OldVersion"] = change.old
    return row
