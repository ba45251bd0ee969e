"""Sets up the figures for Prometheus and for metric servers."""

from __future__ import annotations

from functools import partial

from kvorum.api.wiring import Base
from kvorum.monitoring.metrics.collector import Collector
from kvorum.monitoring.metrics.exporter import CHECK, Exporter
from kvorum.monitoring.verdict.verdict_reader import Verdicts


def set_up(base: Base) -> None:
    """Create the collector, and send its readings to the servers in status.cfg."""
    collector = base.add(Collector, Collector(base.store, base.get(Verdicts)))
    exporter = base.add(Exporter, Exporter(base.store, collector, partial(base.checks.run_soon, CHECK)))
    base.checks.add(CHECK, exporter.problems)
    base.run("metrics", exporter.running())
