"""Lists the files that this node has set aside after ``pvecm adopt`` as problems."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path

from kvorum.core.guest_types import CONFIG_PATH
from kvorum.core.problems import Object, Problem, Severity
from kvorum.store import is_private, set_aside

_PATHS_SHOWN = 4


async def find_problems(node: str, database: Path) -> list[Problem]:
    """Returns an entry for each folder with files that were set aside beside the store's ``database``."""
    folders = await asyncio.to_thread(set_aside.saved, database)
    return [_problem(node, folder, differences) for folder, differences in folders.items()]


def _problem(node: str, folder: Path, differences: set_aside.Differences) -> Problem:
    removed, changed, added = map(_summary, (differences.removed, differences.changed, differences.added))
    return Problem(
        code="files-set-aside",
        severity=Severity.WARNING,
        object=Object.cluster(),  # the paths name the guests of all nodes
        message=(
            f"Node {node} came back after 'pvecm adopt', and the cluster's configuration replaced its own "
            f"(removed: {removed}; changed: {changed}; added: {added})."
        ),
        remedy=(
            f"On {node}, {folder} has the node's own files and the full list. Copy what you still need to "
            "/etc/pve. Then delete the folder or move it elsewhere, which ends this entry."
        ),
        values={"node": node, "folder": str(folder), "removed": removed, "changed": changed, "added": added},
    )


def _summary(paths: Sequence[str]) -> str:
    """Returns the first paths, guests first, in a form that needs no translation. Hides private names."""
    ordered = sorted(paths, key=lambda path: (not CONFIG_PATH.fullmatch(path), is_private(path)))
    names = ["priv/…" if is_private(path) else path[:100] for path in ordered[:_PATHS_SHOWN]]
    more = f" (+{len(paths) - _PATHS_SHOWN})" if len(paths) > _PATHS_SHOWN else ""
    return ", ".join(names) + more if names else "-"
