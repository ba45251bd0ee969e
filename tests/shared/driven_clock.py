"""Drives the clock of background work (``kvorum.core.clock``), so that no test patches a period."""

import asyncio

from kvorum.core import clock


async def settle() -> None:
    """Let all work run that waits for no timer, thread or socket."""
    for _ in range(40):
        await asyncio.sleep(0)


async def elapse(seconds: float) -> None:
    """Let time pass at once, from alarm to alarm. For work in threads, use ``hurry`` instead."""
    await settle()
    current, end = clock.current(), clock.now() + seconds
    while (due := min(current._alarms.values(), default=end)) < end:
        current.advance(max(0.0, due - current.now()))
        await settle()
    current.advance(max(0.0, end - current.now()))
    await settle()


def hurry(factor: float = 200.0) -> None:
    """Let the clock run fast for the rest of the test. Deadlines of ``asyncio.timeout`` keep their length."""
    clock.current().set_speed(factor)
