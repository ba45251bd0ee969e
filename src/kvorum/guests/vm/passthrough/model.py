"""Defines what a node tells about its devices. Does no I/O."""

from __future__ import annotations

import os
from typing import NamedTuple

import msgspec

from kvorum.guests.obstacles import Obstacle, Unavailable


class Absent(Unavailable):
    """A USB device is not connected. A guest starts without it."""


class Mapped(msgspec.Struct, frozen=True):
    """The state of one mapping on one node. Nodes publish it, so fields may only be added."""

    obstacles: tuple[Obstacle, ...] = ()
    """Why each entry that does not work can't be used."""
    works: bool = True
    """Whether at least one entry works, even if a guest has its device at the moment."""
    free: int | None = None
    """The number of devices that no guest has. ``None`` if any number of guests can use the mapping."""
    users: tuple[int, ...] = ()
    """The guest of each device that is taken."""


class Directory(NamedTuple):
    """A directory that a guest may have."""

    path: str
    status: os.stat_result
    """What was at ``path`` when it was checked. A guest that has a parent directory can replace that."""


def no_entry(noun: str, name: str, node: str) -> Obstacle:
    """Returns the obstacle for a node that a mapping does not list."""
    return Obstacle(f"{noun} '{name}' has no entry for node '{node}'", "add one, or use another node")
