"""Keeps the values that nodes have published. Each value expires, and is never written to disk.

A node renews all its *kept* values with one small value under the key ``RENEWAL``. It lists their checksums
and lifetimes. Renewals wake no watcher.
"""

from __future__ import annotations

import asyncio
import contextlib
import zlib
from collections import defaultdict
from collections.abc import AsyncIterator, Container, Mapping
from dataclasses import dataclass

import msgspec

from kvorum.core.reconciler import Signal

RENEWAL = "renewal"
_REVIVAL_S = 600.0
"""How long after its expiry a late renewal still brings a value back."""


def renewal(values: Mapping[str, tuple[bytes, float]]) -> bytes:
    """Returns the value that renews these values, each for its number of seconds."""
    return msgspec.msgpack.encode({key: (zlib.crc32(value), ttl) for key, (value, ttl) in values.items()})


@dataclass(slots=True)
class _Value:
    value: bytes
    version: int
    until: float = 0.0
    """When the value expires, by the event loop's clock."""
    expiry: asyncio.TimerHandle | None = None
    """Tells the watchers of the expiry."""


class PublishedValues:
    """The values of all nodes."""

    def __init__(self) -> None:
        self._values: defaultdict[str, dict[str, _Value]] = defaultdict(dict)
        self._signals: dict[str, Signal] = {}

    def add(self, node: str, key: str, value: bytes, ttl: float) -> None:
        """Keep a node's value for ``ttl`` seconds. It replaces the node's previous value for ``key``."""
        if key == RENEWAL:
            self._renew(node, value)
            return
        entry = self._values[key].setdefault(node, _Value(value, 0))
        if entry.value != value:
            self._notify(key)
        entry.value, entry.version = value, entry.version + 1
        self._keep(key, entry, ttl)

    def _renew(self, node: str, listed: bytes) -> None:
        """Apply a node's ``renewal``. It does not apply to a value whose last change was missed."""
        with contextlib.suppress(msgspec.MsgspecError):
            for key, (crc, ttl) in msgspec.msgpack.decode(listed, type=dict[str, tuple[int, float]]).items():
                if (entry := self._values[key].get(node)) and zlib.crc32(entry.value) == crc:
                    self._keep(key, entry, ttl)

    def of(self, key: str) -> dict[str, bytes]:
        """Returns the current values of a key, by node."""
        now = asyncio.get_running_loop().time()
        return {node: entry.value for node, entry in self._values.get(key, {}).items() if entry.until > now}

    def watch(self, key: str) -> AsyncIterator[None]:
        """Yields at once, and whenever the result of ``of`` changes."""
        if key not in self._signals:
            self._signals[key], now = Signal(), asyncio.get_running_loop().time()
            for entry in self._values[key].values():
                self._keep(key, entry, entry.until - now)
        return self._signals[key].watch()

    def current(self) -> Mapping[tuple[str, str], tuple[bytes, float]]:
        """Returns a mapping from (node, key) to (value, seconds until it expires), without expired values."""
        now = asyncio.get_running_loop().time()
        for key, by_node in list(self._values.items()):
            if all(entry.until + _REVIVAL_S <= now for entry in by_node.values()):
                del self._values[key]
        return {
            (node, key): (entry.value, entry.until - now)
            for key, by_node in self._values.items()
            for node, entry in by_node.items()
            if entry.until > now
        }

    def version(self, node: str, key: str) -> int:
        """Returns how many values of ``node`` have arrived under ``key``."""
        entry = self._values.get(key, {}).get(node)
        return entry.version if entry else 0

    def forget_others(self, nodes: Container[str]) -> None:
        """Drop the values of all nodes that are not in ``nodes``."""
        for key, by_node in self._values.items():
            for node in [node for node in by_node if node not in nodes]:
                self._keep(key, by_node.pop(node), 0.0)

    def _keep(self, key: str, entry: _Value, ttl: float) -> None:
        loop = asyncio.get_running_loop()
        if entry.until <= loop.time() or ttl <= 0:
            self._notify(key)
        entry.until = loop.time() + ttl
        if entry.expiry is not None:
            entry.expiry.cancel()
        if ttl > 0 and key in self._signals:
            entry.expiry = loop.call_later(ttl + 0.005, self._notify, key)  # a timer may fire a little early

    def _notify(self, key: str) -> None:
        if signal := self._signals.get(key):
            signal.notify()
