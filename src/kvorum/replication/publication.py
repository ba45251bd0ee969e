"""Publishes what a node has to say about its replication jobs."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Generic, TypeVar

from kvorum.store import Store

TTL_S = 30.0
_T = TypeVar("_T")


class Publication(Generic[_T]):
    """One published value with an entry for some jobs. Nothing is sent while it stays empty."""

    def __init__(self, store: Store, key: str, encode: Callable[[Mapping[str, _T]], bytes]) -> None:
        self._store, self._key, self._encode = store, key, encode
        self.entries: Mapping[str, _T] = {}
        """What was last published, by job."""
        self._published_at = 0.0

    async def update(self, entries: Mapping[str, _T]) -> None:
        """Publish the entries if they have changed, or are about to expire. Raises ``KvorumError``."""
        now = time.monotonic()
        if entries != self.entries or (entries and now - self._published_at > TTL_S / 3):
            await self._store.publish(self._key, self._encode(entries), TTL_S)
            self.entries, self._published_at = entries, now
