"""An event loop whose clock counts only waiting, so that a slow or busy machine changes no test's outcome.

The clock nearly stands still while the loop computes or gets no processor, and crawls while another thread
or a child process wants one. ``time.monotonic`` stays real.
"""

from __future__ import annotations

import asyncio
import contextlib
import selectors
import threading
import time
from pathlib import Path

SLICE_S = 0.01
TURN_S = 1e-5
"""What each turn of the loop counts, so that a test that spins still reaches its timers."""
CRAWL, CRAWL_S = 0.05, 3.0
"""The clock's speed while others work, and for how long. They may never end, and must meet their deadline."""


def _others_work(pid: str = "self") -> bool:
    with contextlib.suppress(OSError):
        for task in Path("/proc", pid, "task").iterdir():
            with contextlib.suppress(OSError):
                state = (task / "stat").read_bytes().rpartition(b") ")[2][:1]
                if state in (b"R", b"D") and int(task.name) != threading.get_native_id():
                    return True
                if any(map(_others_work, (task / "children").read_text().split())):
                    return True
    return False


class _Selector(selectors.DefaultSelector):
    def __init__(self) -> None:
        super().__init__()
        self.now, self.idle_speed, self._crawled_s = time.monotonic(), 1.0, 0.0

    def select(self, timeout: float | None = None) -> list:
        limit_s = SLICE_S if timeout is None else min(timeout / self.idle_speed, SLICE_S)
        start = time.perf_counter()
        events = super().select(limit_s)
        waited_s = min(time.perf_counter() - start, limit_s)
        may_be_idle = self.idle_speed > 1 and limit_s > 0 and not events
        if waited_s > 1e-3 or may_be_idle:
            self._crawled_s = self._crawled_s + max(waited_s, 1e-3) if _others_work() else 0.0
        crawls = 0 < self._crawled_s < CRAWL_S
        # A thread may have delivered its result and gone to sleep just before the look at it.
        if may_be_idle and not crawls and not (events := super().select(0)):
            waited_s *= self.idle_speed
        self.now += TURN_S + waited_s * (CRAWL if crawls else 1)
        return events


class PatientLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._clock = _Selector()
        super().__init__(self._clock)

    def skip(self, seconds: float) -> None:
        """Jump ahead. Unlike ``driven_clock.elapse``, this also ends deadlines and published values."""
        self._clock.now += seconds

    def time(self) -> float:
        return self._clock.now


def fast_forward(factor: float = 100.0) -> None:
    """From now on, waiting counts ``factor`` times while no thread or child process works.

    This shortens all pauses and deadlines of the loop, also the test's own. A thread or a child that sleeps
    counts as hanging, so go back to the factor 1 before you wait for one.
    """
    asyncio.get_running_loop()._clock.idle_speed = factor
