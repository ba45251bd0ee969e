"""Provides medians, percentiles and the JSON output for all benchmarks."""

from __future__ import annotations

import json
import math
import statistics
from collections.abc import Sequence


def median(values: Sequence[float]) -> float:
    """Returns the median, rounded to a thousandth."""
    return round(statistics.median(values), 3)


def p99(values: Sequence[float]) -> float:
    """Returns the 99th percentile (nearest rank), rounded to a thousandth."""
    return round(sorted(values)[math.ceil(len(values) * 0.99) - 1], 3)


def spread(values: Sequence[float]) -> dict[str, float]:
    """Returns the median and the 99th percentile."""
    return {"median": median(values), "p99": p99(values)}


def ratio(ours: float, baseline: float) -> float | None:
    """Returns ``ours`` as a multiple of the baseline, or None if the baseline is 0."""
    return round(ours / baseline, 3) if baseline else None


def show(bench: str, **figures: object) -> None:
    """Print a benchmark's figures as one JSON object."""
    print(json.dumps({"bench": bench, **figures}))
