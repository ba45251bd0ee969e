"""Prints the plan of ``pvecm protect``."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.human import size
from kvorum.monitoring.verdict.wording import sentence

_PARTS = {"replica": "replica", "ha": "HA", "backup": "backup"}
_STATES = {
    "done": "is set up",
    "needless": "is not needed",
    "broken": "is set up, but does not protect the guest now",
}


def plan(answer: Any, presentation: Presentation) -> str:
    """Returns each guest's steps, and then the space that the backups need."""
    lines = [line for guest in answer["guests"] for line in _guest(guest)]
    return "".join(f"{line}\n" for line in (*lines, *map(_space, answer["space"])))


def _guest(guest: Mapping[str, Any]) -> Iterator[str]:
    yield f"{guest['label']} on {guest['node']}"
    for key, name in _PARTS.items():
        part = guest[key]
        if part["state"] in _STATES:
            yield f"\t{name} {_STATES[part['state']]}"
        elif "obstacle" in part:
            yield f"\t{name} is not possible: {part['obstacle']['message']}"
        else:
            condition = "" if part["state"] == "chosen" else f", only with '--{key} 1'"
            yield f"\t{name}{condition}: {'; '.join(step['text'] for step in part['steps'])}"
        yield from (f"\tWARN: {warning['message']}" for warning in part["warnings"])
        yield from (f"\tWARN: {name}: {sentence(finding)}" for finding in part["findings"])
    if "onboot" in guest:
        yield f"\t{guest['onboot']['text']} (onboot)"


def _space(space: Mapping[str, Any]) -> str:
    place = f"storage '{space['storage']}'" + (f" on {space['node']}" if "node" in space else "")
    need = (
        f"{space['backups']} backups of each guest need about"
        if "backups" in space
        else "each run needs about"
    )
    need = "the incremental backups need about" if space["deduplicates"] else need
    free = f", and {size(space['free'])} are free for them" if "free" in space else ""
    return f"{'' if space['fits'] else 'WARN: '}{place}: {need} {size(space['need'])}{free}"
