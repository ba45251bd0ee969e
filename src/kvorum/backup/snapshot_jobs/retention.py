"""Names a job's snapshots, and decides which of them expire. Does no I/O."""

from __future__ import annotations

import datetime
from collections.abc import Mapping

from kvorum.core.keep import periods
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.storage import prune

DEFAULT_RULES = "keep-last=3,keep-hourly=24,keep-daily=7"
MAX_KEPT = 100
"""The most snapshots that one job keeps of a guest. Each one adds a section to the guest's configuration."""


def parse_rules(text: str) -> dict[str, int]:
    """Returns the rules of the option ``prune-snapshots``. Raises ``ValueError``."""
    return prune.parse_limited(text, MAX_KEPT, "snapshots")


def new_name(config: GuestConfig, job: str, now: float) -> str:
    """Returns a free name such as ``auto-20270103-090000``, with the node's local time."""
    taken, second = set(tree.names_of(config)), int(now)
    while (name := f"{job}-{datetime.datetime.fromtimestamp(second):%Y%m%d-%H%M%S}") in taken:
        second += 1
    return name


def note(job: str) -> str:
    """Returns the notes of a job's snapshot."""
    return f"Snapshot job {job}. It expires, unless you change this note."


def of_job(config: GuestConfig, job: str) -> list[tree.Snapshot]:
    """Returns a job's complete snapshots, the newest first.

    A snapshot is always newer than its ancestors. So a clock that was wrong never costs the newest one.
    """
    snapshots = tree.snapshots(config)

    def age(name: str) -> tuple[int, int]:
        line: dict[str, int] = {}
        while name in snapshots and name not in line:  # a file that was edited by hand can have a loop
            line[name] = snapshots[name].taken_at
            name = snapshots[name].parent
        return max(line.values()), len(line)

    own = [name for name, each in snapshots.items() if each.job == job and each.step is None]
    return [snapshots[name] for name in sorted(own, key=age, reverse=True)]


def expired(config: GuestConfig, job: str, rules: Mapping[str, int], rescue: int) -> list[str]:
    """Returns the names of a job's snapshots that its rules don't keep, the oldest first.

    ``rescue`` is the time of a pending rescue, or 0. The snapshots from before it stay.
    """
    own = of_job(config, job)
    # A wrong time must not hold all new ones, for which the configuration has no room.
    held = [each.name for each in own if rescue and each.taken_at <= rescue][-MAX_KEPT:]
    kept = periods.indexes_to_keep([datetime.datetime.fromtimestamp(each.taken_at) for each in own], rules)
    return [each.name for index, each in enumerate(own) if index not in kept and each.name not in held][::-1]
