"""Defines what each node publishes about its deliveries to the metric servers. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from kvorum.core import lenient
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View

KEY = "metric-servers"
"""The key under which each node publishes its states in the store."""
FAILURES_TO_REPORT = 2
"""A server is in the list of problems after this many dropped readings in a row."""

METRIC_SERVER_FAILING = ProblemType(
    "metric-server-failing",
    Severity.WARNING,
    values="server reason",
    message="The metric server '{server}' gets no figures: {reason}.",
    remedy="Check that the server runs, or correct or disable its entry.",
    view=View(datacenter="metrics"),
    manual="monitoring.md",
)


class State(msgspec.Struct, frozen=True):
    """One node's deliveries to one server, since the server was changed or the daemon started.

    Nodes of other versions read this, so only add fields with defaults. Times are in Unix seconds.
    """

    sent: int = 0
    dropped: int = 0
    failures: int = 0
    """How many readings in a row were dropped."""
    last_success: int = 0
    last_failure: int = 0
    error: str = ""
    """Why the last dropped reading was dropped."""

    def after_success(self, now: int) -> State:
        """Returns the state after a reading was sent."""
        return replace(self, sent=self.sent + 1, failures=0, last_success=now)

    def after_failure(self, now: int, error: str) -> State:
        """Returns the state after a reading was dropped."""
        failures = self.failures + 1
        return replace(self, dropped=self.dropped + 1, failures=failures, last_failure=now, error=error)


def encode(states: Mapping[str, State]) -> bytes:
    """Encodes the states, which are keyed by the servers' names."""
    return msgspec.msgpack.encode(states)


def decode(data: bytes) -> dict[str, State]:
    """Decodes a node's states. Unreadable data counts as no state."""
    return lenient.from_msgpack(data, dict[str, State]) or {}


def problems(states: Mapping[str, State]) -> list[Problem]:
    """Returns a problem for each failing server. It names no node, so that equal errors become one entry."""
    return [
        METRIC_SERVER_FAILING.at(Object.cluster(), server=id, reason=state.error.rstrip("."))
        for id, state in states.items()
        if state.failures >= FAILURES_TO_REPORT
    ]
