"""Writes a reading in Prometheus' text format. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from kvorum.core.plain_text import readable
from kvorum.monitoring.metrics.catalog import Reading


class _Families(Collector):
    def __init__(self, reading: Reading) -> None:
        self._reading = reading

    def collect(self) -> Iterator[Metric]:
        for group, rows in self._reading.tables:
            scraped = [n for n, label in enumerate(group.labels) if label.is_scraped]
            names = [group.labels[n].name for n in scraped]
            texts = [[readable(labels[n]) for n in scraped] for labels, _ in rows]
            for column, figure in enumerate(group.figures):
                if not figure.prometheus:
                    continue
                kind = CounterMetricFamily if figure.is_counter else GaugeMetricFamily
                family = kind(figure.prometheus, figure.help, labels=names)
                for labels, (_, values) in zip(texts, rows, strict=True):
                    if isinstance(value := values[column], int | float):
                        family.add_metric(labels, value)
                yield family


def text(reading: Reading) -> str:
    """Returns the text for /metrics, in version 0.0.4 of the format."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Families(reading))
    return generate_latest(registry).decode()
