"""Defines the report that each node publishes, and combines the warnings from all reports.

A node reports the state of its network links, and the clock offset of each other node.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from kvorum.core import lenient

KEY = "links-and-clocks"


class LinkRow(msgspec.Struct, frozen=True, array_like=True):
    """The state of a link to a peer."""

    to: str
    link: int
    connected: bool
    latency_us: int
    loss_percent: float | None
    downs: int


class ClockRow(msgspec.Struct, frozen=True, array_like=True):
    """The difference between a peer's clock and this node's clock."""

    to: str
    ahead_ms: float
    uncertainty_ms: float = msgspec.field(name="unsure_ms")
    measured_at: int = msgspec.field(name="asked")
    """When the peer's clock was read, in Unix seconds."""


class Warning(msgspec.Struct, frozen=True, array_like=True):
    """One warning: ``link-down``, ``link-loss``, ``link-slow`` or ``clock-apart``."""

    kind: str
    nodes: tuple[str, ...]
    """The nodes that the warning is about, sorted. For a link, there are two."""
    link: int | None
    message: str = msgspec.field(name="sentence")


class Report(msgspec.Struct, frozen=True, array_like=True):
    """Everything that one node publishes about links and clocks. It is kept only in memory."""

    links: tuple[LinkRow, ...] = ()
    clocks: tuple[ClockRow, ...] = ()
    warnings: tuple[Warning, ...] = ()


def encode(report: Report) -> bytes:
    """Returns the report in the form in which it is published."""
    return msgspec.msgpack.encode(report)


def decode(published: Mapping[str, bytes]) -> dict[str, Report]:
    """Returns the published reports by node name, sorted. Reports that can't be decoded are skipped."""
    return lenient.by_node(dict(sorted(published.items())), lenient.from_msgpack, Report)


def warnings(reports: Mapping[str, Report]) -> tuple[Warning, ...]:
    """Returns the warnings of all nodes. If both ends of a link report the same fault, it is listed once."""
    unique: dict[tuple[str, tuple[str, ...], int | None], Warning] = {}
    for report in reports.values():
        for warning in report.warnings:
            unique.setdefault((warning.kind, warning.nodes, warning.link), warning)
    return tuple(unique[key] for key in sorted(unique, key=lambda key: (key[0], key[1], key[2] or 0)))
