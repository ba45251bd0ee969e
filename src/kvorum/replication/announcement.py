"""Spreads a node's newest restore points over several published values, and joins them again.

One value has room for about 330 guests with two disks each. Kvorum 0.2 reads only the first value.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TypeAlias

from kvorum.replication import failover
from kvorum.replication.failover import Copy
from kvorum.store import VALUE_BYTES, Store

KEYS = (failover.KEY, *(f"{failover.KEY}-{number}" for number in range(2, 9)))
EMPTY = failover.encode(())

Published: TypeAlias = tuple[tuple[str, bytes], ...]
"""All published values, each with its node."""


class Announcement:
    """Assigns this node's replicas to ``KEYS``. Does no I/O.

    A replica only ever moves to a later key. So it is never missing, if the later keys are published first.
    """

    def __init__(self) -> None:
        self._places: dict[str, int] = {}
        self.left_out: list[Copy] = []
        """The replicas for which no key had room."""

    def values(self, copies: Collection[Copy]) -> dict[str, bytes]:
        """Returns the value of each key, in the order in which they must be published."""
        before, self._places = self._places, {}
        values, waiting = {}, sorted((c for c in copies if c.job not in before), key=lambda copy: -copy.at)
        for place, key in enumerate(KEYS):
            entries = [copy for copy in copies if before.get(copy.job) == place]
            count, entries = len(entries) + len(waiting), entries + waiting
            while len(data := failover.encode(entries[:count])) > VALUE_BYTES:
                count = min(count - 1, int(0.95 * count * VALUE_BYTES / len(data)))
            values[key], waiting = data, entries[count:]
            self._places |= {copy.job: place for copy in entries[:count]}
        self.left_out = waiting
        self._places |= {copy.job: len(KEYS) - 1 for copy in waiting}
        return dict(reversed(values.items()))


def published(store: Store) -> Published:
    """Returns what the nodes announce now. Equal results have equal restore points."""
    return tuple(entry for key in KEYS for entry in sorted(store.published(key).items()))


def decode(values: Published) -> dict[str, tuple[Copy, ...]]:
    """Returns the newest restore points on each node."""
    by_node: dict[str, dict[str, Copy]] = {}
    for node, data in values:
        copies = by_node.setdefault(node, {})
        for copy in failover.decode({node: data}).get(node, ()):
            if copy.job not in copies or copies[copy.job].at < copy.at:  # it may be moving to another key
                copies[copy.job] = copy
    return {node: tuple(copies.values()) for node, copies in by_node.items()}
