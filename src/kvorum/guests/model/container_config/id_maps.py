"""Maps the user and group ids inside a container to ids outside. Does no I/O."""

from __future__ import annotations

import bisect
import re
from dataclasses import dataclass

_IDS = 2**32 - 1
"""The number of valid ids. The next value, -1 as an unsigned number, means "no id"."""
_FORMS = {
    separator: re.compile(between.join(("([ug])", *["([0-9]{1,10})"] * 3)))
    for separator, between in ((" ", r"\s+"), (":", ":"))
}


@dataclass(frozen=True, slots=True)
class IdRange:
    """Consecutive ids, and the ids that they have outside the container."""

    kind: str
    """``u`` for users, ``g`` for groups."""
    inside: int
    outside: int
    count: int

    @classmethod
    def parse(cls, text: str, separator: str) -> IdRange:
        """Parse ``u 0 100000 65536``, where ``separator`` is a blank, or the same with colons.

        Raises ``ValueError``.
        """
        if match := _FORMS[separator].fullmatch(text):
            inside, outside, count = int(match[2]), int(match[3]), int(match[4])
            if count and max(inside, outside) + count <= _IDS:
                return cls(match[1], inside, outside, count)
        form = separator.join(("u", "INSIDE", "OUTSIDE", "COUNT"))
        raise ValueError(f"'{text}' is not a range of ids; write '{form}' for users, or 'g' for groups")

    def __str__(self) -> str:
        return f"{self.kind} {self.inside} {self.outside} {self.count}"


class DistinctRanges:
    """Collects the ranges of a map. The kernel refuses a map in which two ranges share an id."""

    def __init__(self) -> None:
        self.ranges: list[IdRange] = []
        self._sides: dict[str, tuple[_Side, _Side]] = {kind: ([], []) for kind in "ug"}

    def add(self, added: IdRange) -> None:
        """Add a range. Raises ``ValueError`` if it overlaps with another."""
        inner, outer = self._sides[added.kind]
        at_inner, at_outer = _place(inner, added.inside, added), _place(outer, added.outside, added)
        inner.insert(at_inner, (added.inside, added))
        outer.insert(at_outer, (added.outside, added))
        self.ranges.append(added)


_Side = list[tuple[int, IdRange]]
"""Ranges with their first ids inside or outside the container, sorted by these."""


def _place(side: _Side, first: int, added: IdRange) -> int:
    at = bisect.bisect_left(side, (first + added.count,))
    if at and side[at - 1][0] + (other := side[at - 1][1]).count > first:
        raise ValueError(f"the ids of '{added}' overlap with those of '{other}'")
    return at


@dataclass(frozen=True, slots=True)
class IdMap:
    """The ranges of mapped ids. An empty map is false, and leaves all ids as they are."""

    ranges: tuple[IdRange, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.ranges)

    @classmethod
    def parse(cls, text: str) -> IdMap:
        """Parse ``u:0:1000:1;g:0:1000:1``. Raises ``ValueError``, also if two ranges overlap."""
        distinct = DistinctRanges()
        for word in filter(None, text.split(";")):
            distinct.add(IdRange.parse(word, ":"))
        return cls(tuple(distinct.ranges))

    def outside(self, kind: str, inside: int) -> int | None:
        """Returns the id that a user (``u``) or group (``g``) has outside; ``None`` if it is not mapped."""
        for mapped in self.ranges:
            if mapped.kind == kind and 0 <= inside - mapped.inside < mapped.count:
                return mapped.outside + inside - mapped.inside
        return None if self else inside


DEFAULT_ID_MAP = IdMap((IdRange("u", 0, 100_000, 65_536), IdRange("g", 0, 100_000, 65_536)))
"""The map of an unprivileged container without ``lxc.idmap`` lines."""
