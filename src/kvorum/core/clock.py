"""Provides the clock of all background work, which tests can drive::

    await clock.sleep(30)          # in the product
    clock.current().advance(30)    # in a test; ends that sleep

All sleepers share one timer of the event loop, so those that are due together wake the process once.
Deadlines use ``asyncio.timeout`` instead, and HA's leases have a clock of their own.
"""

from __future__ import annotations

import asyncio
import weakref


class Clock:
    """The monotonic clock of one event loop."""

    def __init__(self) -> None:
        self._offset, self._speed = 0.0, 1.0
        self._alarms: dict[asyncio.Future[None], float] = {}
        self._timer: asyncio.TimerHandle | None = None

    def now(self) -> float:
        """Returns the time in seconds."""
        return self._offset + asyncio.get_running_loop().time() * self._speed

    def alarm(self, when: float) -> asyncio.Future[None]:
        """Returns a future that is done at the time ``when``. Cancel it if nobody waits any more."""
        alarm: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._alarms[alarm] = when
        alarm.add_done_callback(self._forget)
        self._set_timer()
        return alarm

    def advance(self, seconds: float) -> None:
        """Jump ahead, for tests."""
        self._offset += seconds
        self._ring(self.now())

    def set_speed(self, factor: float) -> None:
        """Run ``factor`` times as fast as the event loop's clock, for tests."""
        self._offset += asyncio.get_running_loop().time() * (self._speed - factor)
        self._speed = factor
        self._set_timer()

    def _forget(self, alarm: asyncio.Future[None]) -> None:
        if self._alarms.pop(alarm, None) is not None:
            self._set_timer()

    def _ring(self, due: float) -> None:
        self._offset += max(0.0, due - self.now())  # a timer may fire a little early
        now = max(due, self.now())
        for alarm in [alarm for alarm, when in self._alarms.items() if when <= now]:
            del self._alarms[alarm]
            if not alarm.done():
                alarm.set_result(None)
        self._set_timer()

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._alarms:
            due = min(self._alarms.values())
            delay_s = (due - self.now()) / self._speed
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._ring, due)


_clocks: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, Clock] = weakref.WeakKeyDictionary()


def current() -> Clock:
    """Returns the running event loop's clock."""
    loop = asyncio.get_running_loop()
    return _clocks.get(loop) or _clocks.setdefault(loop, Clock())


def now() -> float:
    """Returns the clock's time in seconds."""
    return current().now()


async def sleep(seconds: float) -> None:
    """Wait for some seconds of the clock."""
    await current().alarm(now() + seconds)


async def pass_turn() -> None:
    """Let other tasks run in the middle of a long computation. This needs no timer."""
    await asyncio.sleep(0)  # noqa: TID251
