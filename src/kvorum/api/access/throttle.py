"""Slows down password guessing by delaying logins after failed attempts.

Failures are counted for each pair of client address and user. Each failure doubles the pair's delay, up to 10
seconds. All IPv6 addresses of a /64 network count as one address.

Failures are also counted for each user, across all addresses. This count slows down an attacker who has many
addresses, but never locks the user out.

The attempts of one pair are handled one after another. At most 8 attempts can wait for each pair, and at most
256 in total. Further attempts are refused at once. If there are too many failure counters, the least recently
used one is dropped.
"""

from __future__ import annotations

import asyncio
import time
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from kvorum.api.access.networks import network_of
from kvorum.core import clock
from kvorum.core.errors import AuthenticationError

FIRST_DELAY_S = 0.5
LONGEST_DELAY_S = 10.0
FORGET_AFTER_S = 900.0
MAX_ENTRIES = 10_000
MAX_WAITING = 8
MAX_WAITING_TOTAL = 256
USER_FAILURES_DIVISOR = 16
"""Reduces the weight of a user's failed logins from other addresses.

For example, 32 such failures delay a client as much as 2 failures from its own address.
"""


_ALL_ADDRESSES = "everywhere"


def delay_s(failures: int) -> float:
    """Returns the delay in seconds for a login attempt that follows ``failures`` failed attempts in a row."""
    return 0.0 if failures == 0 else min(FIRST_DELAY_S * 2.0 ** min(failures - 1, 16), LONGEST_DELAY_S)


@dataclass(slots=True)
class _Entry:
    failures: int = 0
    last_failure: float = 0.0
    waiting: int = 0
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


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
        entry, user_total = self._entry(network_of(address), user), self._entry(_ALL_ADDRESSES, user)
        if entry.waiting >= MAX_WAITING or self._waiting >= MAX_WAITING_TOTAL:
            raise AuthenticationError("too many login attempts at the same time; wait, then try again")
        entry.waiting += 1
        user_total.waiting += 1
        self._waiting += 1
        try:
            async with entry.lock:
                for counter in (entry, user_total):
                    if self._monotonic() - counter.last_failure > FORGET_AFTER_S:
                        counter.failures = 0
                failures = max(entry.failures, user_total.failures // USER_FAILURES_DIVISOR)
                await clock.sleep(delay_s(failures) * self._scale)
                try:
                    yield
                except AuthenticationError:
                    for counter in (entry, user_total):
                        counter.failures += 1
                        counter.last_failure = self._monotonic()
                    raise
                entry.failures = 0
        finally:
            entry.waiting -= 1
            user_total.waiting -= 1
            self._waiting -= 1

    def _entry(self, address: str, user: str) -> _Entry:
        key = (address, user)
        entry = self._entries.get(key)
        if entry is None:
            entry = self._entries[key] = _Entry()
            if len(self._entries) > MAX_ENTRIES:
                self._evict_oldest()
        else:
            self._entries.move_to_end(key)
        return entry

    def _evict_oldest(self) -> None:
        """Drop the least recently used failure counter. Counters with waiting login attempts are skipped."""
        for key, entry in self._entries.items():
            if not entry.waiting:
                del self._entries[key]
                return
