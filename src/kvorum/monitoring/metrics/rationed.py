"""Keeps the result of a costly computation long enough to bound its share of a core."""

from __future__ import annotations

import time
from collections.abc import Callable

SHARE = 0.001
"""A result that took 1 ms of processor time is kept for 1 s."""
MAX_AGE_S = 60.0


class Rationed[V]:
    """Holds one result. On a node with few guests it expires before the next reading."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._kept: tuple[object, float, V] | None = None

    def get(self, key: object, compute: Callable[[], V]) -> V:
        """Returns the kept result, or a new one if it has expired or was computed for another ``key``."""
        if self._kept is None or self._kept[0] != key or self._clock() >= self._kept[1]:
            started_s = time.thread_time()
            result = compute()
            lifetime_s = min(MAX_AGE_S, (time.thread_time() - started_s) / SHARE)
            self._kept = key, self._clock() + lifetime_s, result
        return self._kept[2]
