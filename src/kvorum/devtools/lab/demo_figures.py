"""Computes the results of ``kvorum lab demo`` from the recorded observations. Does no I/O.

The demo migrates a guest through all nodes, so the guest's serial output appears on one node after another.
Each node records the chunks that it reads, with a timestamp. Sorting all chunks by time restores the complete
output, even if a line began on one node and ended on another. The timestamps are comparable, because all
nodes share one kernel and therefore one monotonic clock.
"""

from __future__ import annotations

import itertools
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

_COUNT = re.compile(rb"(?:^|\n)count (\d+)(?=\r?\n)")
_DOWNTIME = re.compile(r"downtime[: ]+(\d+(?:\.\d+)?) ?ms")


@dataclass(frozen=True, slots=True, order=True)
class Chunk:
    """Bytes from a node's serial socket. ``at_s`` is when they arrived, in seconds of CLOCK_MONOTONIC."""

    at_s: float
    content: bytes


@dataclass(frozen=True, slots=True)
class Audit:
    """The result of checking a counter for gaps, repetitions and wrong order.

    The test guest prints this counter on its serial console.
    """

    first: int
    last: int
    lost: tuple[int, ...]
    repeated: tuple[int, ...]
    disordered: bool

    @property
    def is_intact(self) -> bool:
        """Whether every number appears exactly once and in order."""
        return not self.lost and not self.repeated and not self.disordered


@dataclass(frozen=True, slots=True)
class Leg:
    """The measurements of one migration. The demo migrates a guest through all nodes, one leg at a time.

    ``downtime_ms`` is the downtime according to QEMU. ``longest_gap_ms`` is the longest time without a UDP
    echo from the guest.
    """

    source: str
    target: str
    duration_s: float
    downtime_ms: float | None
    longest_gap_ms: float
    counts_lost: int
    counts_repeated: int
    error: str = ""

    @property
    def succeeded(self) -> bool:
        """Whether the migration succeeded, with no gap or repetition in the guest's counter."""
        return not self.error and not self.counts_lost and not self.counts_repeated


def counts(chunks: Iterable[Chunk]) -> list[int]:
    """Returns the counter values that the test guest has printed on its serial console, in order.

    The guest prints lines such as ``count 17``. Incomplete lines are skipped.
    """
    stream = b"".join(chunk.content for chunk in sorted(chunks))
    return [int(match[1]) for match in _COUNT.finditer(stream)]


def audit(numbers: Sequence[int]) -> Audit:
    """Check the numbers for gaps, repeats and wrong order. Raises ``ValueError`` if ``numbers`` is empty."""
    if not numbers:
        raise ValueError(
            "the guest's serial console showed no count: was it connected, and did the guest boot?"
        )
    occurrences = Counter(numbers)
    first, last = min(occurrences), max(occurrences)
    return Audit(
        first,
        last,
        tuple(n for n in range(first, last + 1) if n not in occurrences),
        tuple(sorted(n for n, count in occurrences.items() if count > 1)),
        any(after < before for before, after in itertools.pairwise(numbers)),
    )


def longest_gap_s(arrivals: Sequence[float], begin_s: float, end_s: float) -> float:
    """Returns the longest time without a UDP echo from the guest, between ``begin_s`` and ``end_s``.

    ``arrivals`` are the times at which echoes arrived. The time before the first echo and the time after the
    last one count as gaps too.
    """
    in_window = sorted(arrival for arrival in arrivals if begin_s <= arrival <= end_s)
    times = [begin_s, *in_window, end_s]
    return max(after - before for before, after in itertools.pairwise(times))


def downtime_ms(log: str) -> float | None:
    """Returns the last downtime in a migration's log, in milliseconds, if there is any."""
    matches = _DOWNTIME.findall(log)
    return float(matches[-1]) if matches else None


def round_trip(nodes: Sequence[str]) -> list[tuple[str, str]]:
    """Returns the (source, target) pairs for a round trip, such as n1 to n2, n2 to n3, and n3 to n1."""
    return list(zip(nodes, [*nodes[1:], nodes[0]], strict=True)) if len(nodes) > 1 else []
