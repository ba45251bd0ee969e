"""Keeps the values that nodes have published. Each value expires, and is never written to disk."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Mapping
from dataclasses import dataclass


@dataclass(slots=True)
class _Value:
    value: bytes
    until: float
    """When the value expires, by the event loop's clock."""
    version: int


class PublishedValues:
    """The values of all nodes, by (node, key)."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._values: dict[tuple[str, str], _Value] = {}

    def add(self, node: str, key: str, value: bytes, ttl: float) -> None:
        """Keep a node's value for ``ttl`` seconds. It replaces the node's previous value for ``key``."""
        self._values[node, key] = _Value(value, self._loop.time() + ttl, self.version(node, key) + 1)

    def current(self) -> Mapping[tuple[str, str], tuple[bytes, float]]:
        """Returns a mapping from (node, key) to (value, seconds until it expires), without expired values."""
        now = self._loop.time()
        for name in [name for name, entry in self._values.items() if entry.until <= now]:
            del self._values[name]
        return {name: (entry.value, entry.until - now) for name, entry in self._values.items()}

    def version(self, node: str, key: str) -> int:
        """Returns how many times ``node`` has published ``key``, or 0 if there is no such value.

        Only the values that reached this node are counted.
        """
        entry = self._values.get((node, key))
        return entry.version if entry else 0

    def forget_others(self, nodes: Container[str]) -> None:
        """Drop the values of all nodes that are not in ``nodes``."""
        self._values = {name: entry for name, entry in self._values.items() if name[0] in nodes}
