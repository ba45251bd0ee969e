"""Gives each key, such as a VM's id, a lock that exists only while it is used."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from weakref import WeakValueDictionary


class KeyedLocks[K: Hashable]:
    """Maps keys to locks: ``async with locks[vmid]``.

    A lock vanishes when nothing refers to it. So a caller of ``acquire`` must keep the lock in a variable
    until it calls ``release``.
    """

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[K, asyncio.Lock] = WeakValueDictionary()

    def __getitem__(self, key: K) -> asyncio.Lock:
        return self._locks.setdefault(key, asyncio.Lock())
