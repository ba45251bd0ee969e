"""Defines the permit that every destroying call needs, and the things that it can cover."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple, final

from kvorum.core.errors import KvorumError


class Kind(StrEnum):
    """What can be destroyed."""

    VOLUME = "volume"
    """A disk with its snapshots, a backup, or another file on a storage."""
    SNAPSHOT = "snapshot"
    """One snapshot of one volume, or of a restic repository."""
    CONTENT = "content"
    """The present content of a disk, which a rollback overwrites."""
    STATE = "state"
    """A guest's snapshot or replica, with all its disks. It ends when its record drops it."""
    KEY = "key"
    """A password or a key without which backups can't be read."""


class Thing(NamedTuple):
    """One thing that can be destroyed."""

    kind: Kind
    name: str
    """A volume's id, a guest's id for a state, or a path in the store for a key."""
    part: str = ""
    """The name of a snapshot. A state has the name of its snapshots."""

    @classmethod
    def of_volume(cls, volume: object) -> Thing:
        """Returns a whole volume, by its id."""
        return cls(Kind.VOLUME, str(volume))

    @classmethod
    def of_snapshot(cls, volume: object, snapshot: str) -> Thing:
        """Returns one snapshot of a volume."""
        return cls(Kind.SNAPSHOT, str(volume), snapshot)

    @classmethod
    def of_content(cls, volume: object) -> Thing:
        """Returns a disk's present content."""
        return cls(Kind.CONTENT, str(volume))

    @classmethod
    def of_state(cls, vmid: int, state: str) -> Thing:
        """Returns a guest's snapshot or replica."""
        return cls(Kind.STATE, str(vmid), state)

    @classmethod
    def of_key(cls, path: str) -> Thing:
        """Returns the secret in a file of the store."""
        return cls(Kind.KEY, path)

    @property
    def whole(self) -> Thing:
        """The volume of a snapshot or of a content. Any other thing is its own whole."""
        return Thing.of_volume(self.name) if self.kind in (Kind.SNAPSHOT, Kind.CONTENT) else self

    def __str__(self) -> str:
        match self.kind:
            case Kind.SNAPSHOT:
                return f"snapshot '{self.part}' of '{self.name}'"
            case Kind.CONTENT:
                return f"the present content of '{self.name}'"
            case Kind.STATE:
                return f"'{self.part}' of guest {self.name}"
        return f"'{self.name}'"


class NotPermitted(KvorumError):
    """An operation was about to destroy something that neither its plan nor a rule has named."""


@final
class Permit:
    """Allows the destruction of some things. Code outside this package gets one from ``rules``."""

    __slots__ = ("things",)

    def __init__(self, things: Iterable[Thing]) -> None:
        self.things = frozenset(things)

    def __or__(self, other: Permit) -> Permit:
        return Permit(self.things | other.things)

    def covers(self, thing: Thing) -> bool:
        """Returns whether a thing may go. A volume includes its snapshots and its content."""
        return thing in self.things or thing.whole in self.things

    def check(self, *things: Thing) -> None:
        """Raise ``NotPermitted`` unless all of the things may go."""
        for thing in things:
            if not self.covers(thing):
                raise NotPermitted(f"{thing} stays, because no plan or rule has named it; look at a new plan")


NOTHING = Permit(())
"""The permit of an operation that destroys nothing."""
