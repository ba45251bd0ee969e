"""A list whose order follows from the ranks of its items, whichever feature has added them first."""

from __future__ import annotations

import bisect
from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import overload


class Ranked[R: IntEnum, T](Sequence[T]):
    """Items by rising rank. Those of one rank stay in the order in which they were added."""

    def __init__(self) -> None:
        self._ranks: list[R] = []
        self._items: list[T] = []

    def add(self, rank: R, *items: T) -> None:
        """Put items behind all others whose rank is not higher."""
        place = bisect.bisect_right(self._ranks, rank)
        self._ranks[place:place] = [rank] * len(items)
        # A new list, because a loop over the old one may be waiting, and would meet an item twice.
        self._items = [*self._items[:place], *items, *self._items[place:]]

    @overload
    def __getitem__(self, index: int) -> T: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[T]: ...
    def __getitem__(self, index: int | slice) -> T | Sequence[T]:
        return self._items[index]

    def __iter__(self) -> Iterator[T]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)
