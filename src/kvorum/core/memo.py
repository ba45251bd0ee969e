"""Caches the last value of a pure function together with its inputs."""

from __future__ import annotations

from collections.abc import Callable, Container, Hashable
from typing import Generic, TypeVar

K = TypeVar("K", bound=Hashable)
I = TypeVar("I")  # noqa: E741  # inputs
V = TypeVar("V")


class Memo(Generic[I, V]):
    """Caches one result of a function, and calls the function again only if its inputs have changed.

    No invalidation is needed, because each call compares the inputs with the previous ones. So the inputs
    must not be modified later: pass immutable values or copies.
    """

    def __init__(self, make: Callable[[I], V]) -> None:
        self._make = make
        self._kept: tuple[I, V] | None = None

    def of(self, inputs: I) -> V:
        """Returns the value for these inputs. If the function raises, the previous value is kept."""
        kept = self._kept
        if kept is None or (kept[0] is not inputs and kept[0] != inputs):
            kept = self._kept = (inputs, self._make(inputs))
        return kept[1]


class MemoEach(Generic[K, I, V]):
    """Caches one result per key, as ``Memo`` does for a single result.

    Call ``keep_only`` to drop the results of unused keys.
    """

    def __init__(self, make: Callable[[K, I], V]) -> None:
        self._make = make
        self._kept: dict[K, tuple[I, V]] = {}

    def of(self, key: K, inputs: I) -> V:
        """Returns the value for this key and these inputs. Exceptions from the cached function propagate."""
        kept = self._kept.get(key)
        if kept is None or (kept[0] is not inputs and kept[0] != inputs):
            kept = self._kept[key] = (inputs, self._make(key, inputs))
        return kept[1]

    def keep_only(self, keys: Container[K]) -> None:
        """Drop the cached values of all keys that are not in ``keys``."""
        for key in [key for key in self._kept if key not in keys]:
            del self._kept[key]
