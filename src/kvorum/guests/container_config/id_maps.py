"""Maps the user and group ids inside a container to ids outside. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

_IDS = 2**32 - 1
"""The number of valid ids. The next value, -1 as an unsigned number, means "no id"."""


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
        between = r"\s+" if separator == " " else separator
        match = re.fullmatch(between.join(("([ug])", *["([0-9]{1,10})"] * 3)), text)
        if match:
            inside, outside, count = map(int, match.groups()[1:])
            if count and max(inside, outside) + count <= _IDS:
                return cls(match[1], inside, outside, count)
        form = separator.join(("u", "INSIDE", "OUTSIDE", "COUNT"))
        raise ValueError(f"'{text}' is not a range of ids; write '{form}' for users, or 'g' for groups")

    def __str__(self) -> str:
        return f"{self.kind} {self.inside} {self.outside} {self.count}"

    def check_apart(self, others: Iterable[IdRange]) -> None:
        """Raise ``ValueError`` if another range has one of these ids. The kernel refuses such a map."""
        for other in others:
            sides = ((self.inside, other.inside), (self.outside, other.outside))
            if other.kind == self.kind and any(a < b + other.count and b < a + self.count for a, b in sides):
                raise ValueError(f"the ids of '{self}' overlap with those of '{other}'")


@dataclass(frozen=True, slots=True)
class IdMap:
    """The ranges of mapped ids. An empty map is false, and leaves all ids as they are."""

    ranges: tuple[IdRange, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.ranges)

    def with_range(self, added: IdRange) -> IdMap:
        """Returns a copy with one more range. Raises ``ValueError`` if it overlaps with another."""
        added.check_apart(self.ranges)
        return IdMap((*self.ranges, added))

    def outside(self, kind: str, inside: int) -> int | None:
        """Returns the id that a user (``u``) or group (``g``) has outside; ``None`` if it is not mapped."""
        for mapped in self.ranges:
            if mapped.kind == kind and 0 <= inside - mapped.inside < mapped.count:
                return mapped.outside + inside - mapped.inside
        return None if self else inside


DEFAULT_ID_MAP = IdMap((IdRange("u", 0, 100_000, 65_536), IdRange("g", 0, 100_000, 65_536)))
"""The map of an unprivileged container without ``lxc.idmap`` lines."""
