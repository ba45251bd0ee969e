"""Runs background work when something has changed. No other module has an endless loop for that::

    jobs = Reconciler("jobs", run_due_jobs, on=[store.on_files("jobs.cfg"), store.watch_membership])
    balloons = Reconciler("balloons", adjust, on=[manager.changes], every_s=TICK_S, while_=has_balloons)
    async with running(jobs, balloons):
        await until(lambda: store.membership.quorate, on=[store.watch_membership])

A reconciler's function looks at the present state, and does what is missing. It never learns which event
has woken it, so events can be merged, and a daemon's restart loses nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from dataclasses import KW_ONLY, dataclass, field
from typing import overload

from kvorum.core import clock
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError, NoQuorum, OutcomeUnknown

log = logging.getLogger(__name__)

TICK_S = 10.0
"""The period for what has no event. Periods that are multiples of it share their wake-ups."""
FIRST_RETRY_S = 1.0

type Source = Callable[[], AsyncIterator[object]]
"""Opens a stream of events, such as ``Store.watch_membership``. Only their arrival counts."""


class Signal:
    """Tells other parts of the same process about a change. ``watch`` is a ``Source``."""

    def __init__(self) -> None:
        self._next = asyncio.Event()

    def notify(self) -> None:
        """Wake all watchers."""
        self._next.set()
        self._next = asyncio.Event()

    async def watch(self) -> AsyncIterator[None]:
        """Yields at once, and after each change. A slow reader gets one event for several changes."""
        while True:
            changed = self._next
            yield
            await changed.wait()


@dataclass(eq=False)
class Reconciler:
    """Calls ``step`` at the start, after each event, and when it is due. Calls never overlap.

    ``step`` may return the seconds after which it is due again. If it raises, the error is logged once, and
    ``step`` is retried after growing pauses, or at the next event.
    """

    name: str
    step: Callable[[], Awaitable[float | None]]
    _: KW_ONLY
    on: Iterable[Source] = ()
    every_s: float | None = None
    """``step`` is also due whenever the clock reaches a multiple of this period."""
    while_: Callable[[], object] = lambda: True
    """Whether ``every_s`` applies. This is asked after each step, so an event must tell of a change."""
    pause_s: float = 0.0
    """The shortest pause between two steps. It merges a flood of events."""
    retry_s: float = TICK_S
    """The longest pause after an error."""
    _woken: asyncio.Event = field(default_factory=asyncio.Event, init=False)

    def wake(self) -> None:
        """Ask for a step that begins after this call."""
        self._woken.set()

    async def run(self) -> None:
        """Work until cancelled."""
        failures = _Failures(self.name, self.retry_s)
        async with cancelled_on_exit(*_followers(self.name, self.on, self._woken)):
            if self.on:
                await clock.pass_turn()  # the sources subscribe before the first look at the state
            while True:
                self._woken.clear()
                pause_s = self.pause_s
                try:
                    due = self._due(await self.step())
                    failures.clear()
                except Exception as error:
                    due = clock.now() + failures.add(error)
                    pause_s = max(pause_s, 0.1)  # the failing step may wake itself
                earliest = clock.now() + pause_s
                await _woken(self._woken, due)
                if earliest > clock.now():
                    await clock.current().alarm(earliest)

    def _due(self, asked_s: float | None) -> float:
        now = clock.now()
        due = math.inf if asked_s is None else now + asked_s
        if self.every_s and self.while_():
            return min(due, ((now + 1e-6) // self.every_s + 1) * self.every_s)
        return due


@contextlib.asynccontextmanager
async def running(*reconcilers: Reconciler) -> AsyncIterator[None]:
    """Run the reconcilers while the context is open."""
    async with cancelled_on_exit(*(asyncio.create_task(each.run(), name=each.name) for each in reconcilers)):
        yield


@overload
async def until[T](
    condition: Callable[[], Awaitable[T | None]], *, on: Iterable[Source] = (), every_s: float = ...,
    within_s: float = ...,
) -> T: ...  # fmt: skip
@overload
async def until[T](
    condition: Callable[[], T | None], *, on: Iterable[Source] = (), every_s: float = ...,
    within_s: float = ...,
) -> T: ...  # fmt: skip
async def until[T](
    condition: Callable[[], Awaitable[T | None] | T | None],
    *,
    on: Iterable[Source] = (),
    every_s: float = math.inf,
    within_s: float = math.inf,
) -> T:
    """Returns the first true result of ``condition``, which may be async.

    It is asked at once, after each event, after each pause of ``every_s``, and a last time after
    ``within_s`` seconds of the clock. Then this function raises ``TimeoutError``.
    No other task runs between a true result and the return, so the caller may act on it.
    """
    deadline, woken = clock.now() + within_s, asyncio.Event()
    followers = _followers("a wait", on, woken)
    try:
        if followers:
            await clock.pass_turn()  # the sources subscribe
        while True:
            woken.clear()
            answer = condition()
            result: T | None = await answer if isinstance(answer, Awaitable) else answer
            if result:
                return result
            if clock.now() >= deadline:
                raise TimeoutError
            await _woken(woken, min(deadline, clock.now() + every_s))
    finally:
        for task in followers:
            task.cancel()


def once(condition: Callable[[], object], source: Source, *, on: Iterable[Source]) -> Source:
    """Returns a source that opens ``source`` only once a condition has held, such as a feature's use."""

    async def events() -> AsyncIterator[object]:
        await until(condition, on=on)
        async for event in source():
            yield event

    return events


class _Failures:
    """Logs a run of equal errors once, and computes the pauses between the attempts."""

    def __init__(self, name: str, longest_s: float) -> None:
        self._name, self._longest_s = name, longest_s
        self.clear()

    def clear(self) -> None:
        self._last, self._pause_s = "", 0.0

    def add(self, error: Exception) -> float:
        if repr(error) != self._last:
            # The store reports its own outages.
            level = logging.INFO if isinstance(error, NoQuorum | OutcomeUnknown) else logging.ERROR
            is_bug = not isinstance(error, KvorumError | OSError)
            reason = str(error) or type(error).__name__
            log.log(level, "%s: %s; the node tries again later", self._name, reason, exc_info=is_bug)
        self._last = repr(error)
        self._pause_s = min(self._longest_s, 2 * self._pause_s or FIRST_RETRY_S)
        return self._pause_s


def _followers(name: str, sources: Iterable[Source], woken: asyncio.Event) -> list[asyncio.Task[None]]:
    async def follow(source: Source) -> None:
        failures = _Failures(name, TICK_S)
        while True:
            try:
                async for _ in source():
                    woken.set()
                return
            except Exception as error:
                await clock.sleep(failures.add(error))
                woken.set()  # events may have been lost

    return [asyncio.create_task(follow(source), name=f"events for {name}") for source in sources]


async def _woken(woken: asyncio.Event, due: float) -> None:
    if woken.is_set():
        await clock.pass_turn()  # a step that wakes itself must not starve the event loop
    elif due == math.inf:
        await woken.wait()
    else:
        alarm = clock.current().alarm(due)
        alarm.add_done_callback(lambda _: None if alarm.cancelled() else woken.set())
        try:
            await woken.wait()
        finally:
            alarm.cancel()
