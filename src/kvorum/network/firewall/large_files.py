"""Keeps the work on large files away from the event loop, and avoids repeating it.

    rows = await in_worker(lambda: rows.ipsets(target.document(read)))

A file may have 70,000 lines. A thread alone is not enough for those, because a garbage collection and a
call such as ``sorted`` stop all threads. So what exists once per line is a ``Record``, and long lists are
sorted and encoded in portions.
"""

from __future__ import annotations

import asyncio
import functools
import heapq
import threading
import weakref
from collections.abc import Callable, Hashable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from kvorum.core.memo import TextMemo

_WORKER = ThreadPoolExecutor(1, "firewall")
"""Each further busy thread would make the event loop wait longer for the interpreter."""
_queues = weakref.WeakValueDictionary[Hashable, asyncio.Lock]()
_PORTION = 4000
_KEPT_TEXTS, _KEPT_CHARACTERS, _SHORT_CHARACTERS = 16, 5 << 19, 2000


async def in_worker[T](work: Callable[[], T]) -> T:
    """Returns the result of ``work``, which may read single files of the store, but must not list it."""
    return await asyncio.get_running_loop().run_in_executor(_WORKER, work)


def queue(*name: Hashable) -> asyncio.Lock:
    """Returns a named lock. Requests wait there, so that no caller can fill the worker's queue."""
    return _queues.setdefault((asyncio.get_running_loop(), *name), asyncio.Lock())


def ordered[T](items: Sequence[T]) -> Iterable[T]:
    """Like ``sorted``, but lets other threads run."""
    portions: list[Any] = [items[start : start + _PORTION] for start in range(0, len(items), _PORTION)]
    runs = [sorted(portion) for portion in portions]
    return runs[0] if len(runs) == 1 else heapq.merge(*runs)


class Remembered[T](TextMemo[T]):
    """Caches a parser's results for the latest long texts. Threads that ask at once share one run."""

    def __init__(self, parse: Callable[..., T]) -> None:
        super().__init__(parse)
        functools.update_wrapper(self, parse, updated=())
        self._lock = threading.Lock()

    def __call__(self, text: str, *further: Any) -> T:
        """Returns the parser's result, which the caller must not change."""
        if len(text) < _SHORT_CHARACTERS:
            return self._compute(text, *further)
        with self._lock:
            results, key = self._cached, (text, *further)
            result = results[key] = results.pop(key) if key in results else self._compute(*key)
            while len(results) > _KEPT_TEXTS or sum(len(each[0]) for each in results) > _KEPT_CHARACTERS:
                del results[next(iter(results))]
            return result
