"""Caches the last value of a pure function together with its inputs."""

from __future__ import annotations

from collections.abc import Callable, Container, Hashable
from typing import Any, ClassVar


class Memo[I, V]:
    """Caches one result of a function, and calls the function again only if its inputs have changed.

    No invalidation is needed, because each call compares the inputs with the previous ones. So the inputs
    must not be modified later: pass immutable values or copies.
    """

    def __init__(self, compute: Callable[[I], V]) -> None:
        self._compute = compute
        self._cached: tuple[I, V] | None = None

    def of(self, inputs: I) -> V:
        """Returns the cached function's result for these inputs.

        If that function raises an exception, the exception propagates and the cache stays unchanged.
        """
        cached = self._cached
        if cached is None or (cached[0] is not inputs and cached[0] != inputs):
            cached = self._cached = (inputs, self._compute(inputs))
        return cached[1]


class MemoEach[K: Hashable, I, V]:
    """Caches one result per key, as ``Memo`` does for a single result.

    Call ``keep_only`` to drop the results of unused keys.
    """

    def __init__(self, compute: Callable[[K, I], V]) -> None:
        self._compute = compute
        self._cached: dict[K, tuple[I, V]] = {}

    def of(self, key: K, inputs: I) -> V:
        """Returns the value for this key and these inputs. Exceptions from the cached function propagate."""
        cached = self._cached.get(key)
        if cached is None or (cached[0] is not inputs and cached[0] != inputs):
            cached = self._cached[key] = (inputs, self._compute(key, inputs))
        return cached[1]

    def keep_only(self, keys: Container[K]) -> None:
        """Drop the cached values of all keys that are not in ``keys``."""
        for key in [key for key in self._cached if key not in keys]:
            del self._cached[key]


class TextMemo[V]:
    """Caches a pure function of texts. Its callers must not modify the results.

    The cache is emptied when it is full. Its size counts in characters, so long texts can't fill the memory.
    """

    _CHARACTERS, _PER_ENTRY = 256 << 10, 64
    _all: ClassVar[list[TextMemo[Any]]] = []

    def __init__(self, compute: Callable[..., V]) -> None:
        self._compute = compute
        self._cached: dict[tuple[str, ...], V] = {}
        self._size = 0
        self._all.append(self)

    @classmethod
    def clear_all(cls) -> None:
        """Empty all of these caches, so that a measurement does not depend on earlier calls."""
        for memo in cls._all:
            memo._cached, memo._size = {}, 0

    def of(self, *texts: str) -> V:
        """Returns the function's result for these arguments. Its exceptions propagate."""
        try:
            return self._cached[texts]
        except KeyError:
            pass
        if self._size > self._CHARACTERS:
            self._cached, self._size = {}, 0
        result = self._cached[texts] = self._compute(*texts)
        self._size += self._PER_ENTRY + sum(map(len, texts))
        return result
