"""Measures one operation at a time. The samples of an operation form a *row* of the output.

Each row starts with the two floors (the lower bounds in ``baseline.py``). Then the operation is timed, and
the CPU time of the local daemons is recorded.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from baseline import Echo, Floor, timed_ms

from kvorum.core.paths import Paths

PATHS = Paths.system()
WRITERS = 16
UNITS = ("pve-cluster", "corosync")


class Rows:
    """Measures one row after the other, and collects the raw samples in ``rows``."""

    def __init__(self, floor: Floor, echo: Echo, count: int) -> None:
        self._floor, self._echo, self.count = floor, echo, count
        self._pids = {unit: main_pid(unit) for unit in UNITS}
        self.rows: dict[str, dict[str, object]] = {}

    def measure(
        self,
        name: str,
        operation: Callable[[int], object],
        *,
        count: int = 0,
        before_each: Callable[[int], object] | None = None,
    ) -> None:
        """Times ``count`` calls of ``operation``.

        ``before_each`` runs before each call, and is not timed. If it is given, the row leaves out the
        daemons' CPU time, which would include the work for ``before_each``.
        """
        samples = count or self.count
        with self._row(name, samples) as row:
            if before_each is None:
                row["ms"] = timed_ms(operation, samples)
            else:
                row["ms"] = _timed_between_ms(before_each, operation, samples)
        if before_each is not None:
            del self.rows[name]["of_each"]

    async def measure_async(self, name: str, operation: Callable[[int], Awaitable[object]]) -> None:
        """Like ``measure``, for a coroutine function."""
        times_ms = []
        with self._row(name, self.count) as row:
            for number in range(self.count):
                begin = time.perf_counter()
                await operation(number)
                times_ms.append((time.perf_counter() - begin) * 1000)
            row["ms"] = times_ms

    def measure_concurrent(self, name: str, run: Callable[[int], list[float]]) -> None:
        """Measures 16 concurrent writers. ``run`` gets the number of writes per writer."""
        writes = max(1, self.count // 2)
        with self._row(name, writes * WRITERS) as row:
            begin = time.perf_counter()
            row["ms"] = run(writes)
            row["per_second"] = writes * WRITERS / (time.perf_counter() - begin)

    @contextmanager
    def _row(self, name: str, samples: int) -> Iterator[dict[str, object]]:
        row: dict[str, object] = {
            "fdatasync_ms": timed_ms(self._floor.sync, min(samples, self.count)),
            "message_ms": timed_ms(self._echo.message, min(samples, self.count)),
        }
        before = self._used()
        yield row
        row["of_each"] = {
            unit: {
                "cpu_ms": (now[0] - before[unit][0]) / samples / 1e6,
                "waiting_for_cpu_ms": (now[1] - before[unit][1]) / samples / 1e6,
                "turns": (now[2] - before[unit][2]) / samples,
            }
            for unit, now in self._used().items()
        }
        self.rows[name] = row

    def _used(self) -> dict[str, list[int]]:
        """Returns three counters for each unit (proc_pid_schedstat).

        They are the nanoseconds spent on a CPU, the nanoseconds spent waiting for a CPU, and the number of
        time slices.
        """
        return {unit: _schedstat(pid) for unit, pid in self._pids.items()}


def _timed_between_ms(
    before_each: Callable[[int], object], operation: Callable[[int], object], count: int
) -> list[float]:
    times_ms = []
    for number in range(count):
        before_each(number)
        begin = time.perf_counter()
        operation(number)
        times_ms.append((time.perf_counter() - begin) * 1000)
    return times_ms


def _schedstat(pid: int) -> list[int]:
    threads = [(task / "schedstat").read_text().split() for task in Path(f"/proc/{pid}/task").iterdir()]
    return [sum(map(int, column)) for column in zip(*threads, strict=True)]


@contextmanager
def measuring(count: int) -> Iterator[Rows]:
    """Yields a ``Rows`` that takes ``count`` samples per row.

    The fdatasync floor is measured on the disk that holds pve-cluster's database.
    """
    with ExitStack() as stack:
        floor = Floor(PATHS.database.parent)
        stack.callback(floor.close)
        echo = Echo()
        stack.callback(echo.close)
        yield Rows(floor, echo, count)


def main_pid(unit: str) -> int:
    """Returns the pid of a unit's main process."""
    command = ["systemctl", "show", "--property=MainPID", "--value", unit]
    return int(subprocess.run(command, check=True, capture_output=True, text=True, timeout=10).stdout)


def pss_mib() -> float:
    """Returns pve-cluster's proportional set size in MiB (proc_pid_smaps_rollup)."""
    rollup = Path(f"/proc/{main_pid('pve-cluster')}/smaps_rollup").read_text()
    return next(int(line.split()[1]) / 1024 for line in rollup.splitlines() if line.startswith("Pss:"))
