"""Slows down attempts to guess passwords: each failure for an address and user doubles the next delay.

Attempts for the same address and user are handled one after another. If too many are waiting, for this pair
or in total, further ones are refused at once. All IPv6 addresses of a /64 network count as one address. A
user's failures are also summed over all addresses, which slows down an attacker with many addresses without
locking the user out. The number of counters is limited; the least recently used are dropped first.
"""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from kvorum.access.networks import network_of
from kvorum.core.errors import AuthenticationError

FIRST_DELAY_S = 0.5
LONGEST_DELAY_S = 10.0
FORGET_AFTER_S = 900.0
MAX_ENTRIES = 10_000
MAX_WAITING = 8
MAX_WAITING_IN_ALL = 256
FAILURES_AS_ONE = 16
"""The number of a user's failures across all addresses that count as one failure from a single address."""


_EVERYWHERE = "everywhere"


def delay_s(failures: int) -> float:
    """Returns the delay of the next answer after this number of consecutive failures, in seconds."""
    return 0.0 if failures == 0 else min(FIRST_DELAY_S * 2.0 ** min(failures - 1, 16), LONGEST_DELAY_S)


@dataclass(slots=True)
class _Entry:
    failures: int = 0
    last: float = 0.0
    waiting: int = 0
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)


class Throttle:
    """Delays login attempts according to the earlier failures of the same address and user."""

    def __init__(
        self, monotonic: Callable[[], float] = time.monotonic, first_delay_s: float = FIRST_DELAY_S
    ) -> None:
        self._monotonic = monotonic
        self._scale = first_delay_s / FIRST_DELAY_S
        self._entries: OrderedDict[tuple[str, str], _Entry] = OrderedDict()
        self._waiting = 0

    @asynccontextmanager
    async def attempt(self, address: str, user: str) -> AsyncIterator[None]:
        """Wrap one login attempt, and delay it if earlier attempts have failed.

        An ``AuthenticationError`` raised in the ``with`` block counts as a failure.

        Raises ``AuthenticationError`` at once if too many attempts are waiting.
        """
        entry, everywhere = self._entry(network_of(address), user), self._entry(_EVERYWHERE, user)
        if entry.waiting >= MAX_WAITING or self._waiting >= MAX_WAITING_IN_ALL:
            raise AuthenticationError("too many login attempts at the same time; wait, then try again")
        entry.waiting += 1
        everywhere.waiting += 1
        self._waiting += 1
        try:
            async with entry.turn:
                for each in (entry, everywhere):
                    if self._monotonic() - each.last > FORGET_AFTER_S:
                        each.failures = 0
                longer = max(entry.failures, everywhere.failures // FAILURES_AS_ONE)
                await asyncio.sleep(delay_s(longer) * self._scale)
                try:
                    yield
                except AuthenticationError:
                    for each in (entry, everywhere):
                        each.failures += 1
                        each.last = self._monotonic()
                    raise
                entry.failures = 0
        finally:
            entry.waiting -= 1
            everywhere.waiting -= 1
            self._waiting -= 1

    def _entry(self, address: str, user: str) -> _Entry:
        key = (address, user)
        entry = self._entries.get(key)
        if entry is None:
            entry = self._entries[key] = _Entry()
            if len(self._entries) > MAX_ENTRIES:
                self._forget_one()
        else:
            self._entries.move_to_end(key)
        return entry

    def _forget_one(self) -> None:
        """Drop the least recently used entry for which no attempt is waiting."""
        for key, entry in self._entries.items():
            if not entry.waiting:
                del self._entries[key]
                return
