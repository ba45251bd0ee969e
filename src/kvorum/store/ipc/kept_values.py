"""Renews the values of ``Store.keep_published`` while their publishers are connected to pve-cluster."""

from __future__ import annotations

from kvorum.core import clock
from kvorum.core.reconciler import Reconciler
from kvorum.store.published_values import RENEWAL, renewal
from kvorum.store.replica_driver import ReplicaDriver

REPEAT_S = 120.0
"""How often the whole values are sent again, for a node that has missed one."""


class KeptValues:
    """This node's kept values."""

    def __init__(self, driver: ReplicaDriver) -> None:
        self._driver = driver
        self._values: dict[str, tuple[bytes, float]] = {}
        self._publishers: dict[str, object] = {}
        self._repeated_at = clock.now()
        self.reconciler = Reconciler("published values", self._renew, pause_s=0.1)

    def add(self, publisher: object, key: str, value: bytes, ttl: float) -> None:
        """Keep a value that was just published."""
        if all(ttl < other for _, other in self._values.values()):
            self.reconciler.wake()
        self._values[key], self._publishers[key] = (value, ttl), publisher

    def drop(self, key: str) -> None:
        """Let a value expire."""
        self._values.pop(key, None)
        self._publishers.pop(key, None)

    def drop_all_of(self, publisher: object) -> None:
        """Let the values of a publisher that has gone expire."""
        for key in [key for key, each in self._publishers.items() if each is publisher]:
            self.drop(key)

    def repeat_soon(self) -> None:
        """Send the whole values with the next renewal, because a node may have dropped them."""
        self._repeated_at -= REPEAT_S

    async def _renew(self) -> float | None:
        if not self._values:
            return None
        driver, shortest_s = self._driver, min(ttl for _, ttl in self._values.values())
        if clock.now() - self._repeated_at >= REPEAT_S:
            self._repeated_at = clock.now()
            for key, (value, ttl) in self._values.items():
                driver.publish(key, value, ttl)
        driver.publish(RENEWAL, renewal(self._values), shortest_s)
        return shortest_s / 3
