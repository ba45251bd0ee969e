"""Defines what a node tells about its devices. Does no I/O."""

from __future__ import annotations

import os
from typing import NamedTuple

from kvorum.core.findings import Finding
from kvorum.guests.model.obstacles import Unavailable


class Absent(Unavailable):
    """A USB device is not connected. A guest starts without it."""


class Directory(NamedTuple):
    """A directory that a guest may have."""

    path: str
    status: os.stat_result
    """What was at ``path`` when it was checked. A guest that has a parent directory can replace that."""


def no_entry(noun: str, name: str, node: str) -> Finding:
    """Returns the obstacle for a node that a mapping does not list."""
    return Finding(
        "mapping", f"{noun} '{name}' has no entry for node '{node}'", "add one, or use another node"
    )
