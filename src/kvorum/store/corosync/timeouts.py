"""Calculates Corosync's timeouts. The defaults come from corosync.conf(5)."""

from __future__ import annotations

from kvorum.store.corosync.configuration import Configuration
from kvorum.store.corosync.document import Section

DEFAULT_TOKEN_MS, DEFAULT_COEFFICIENT_MS = 3000, 650


def failure_detection_seconds(configuration: Configuration) -> float:
    """Returns the longest time in seconds that Corosync takes to notice missing members."""
    totem = configuration.totem
    coefficient = milliseconds(totem, "token_coefficient", DEFAULT_COEFFICIENT_MS)
    extra_nodes = max(0, len(configuration.nodes) - 2)
    token = milliseconds(totem, "token", DEFAULT_TOKEN_MS) + extra_nodes * coefficient
    # Corosync's default for consensus is 1.2 times the token timeout.
    return (token + (milliseconds(totem, "consensus", 0) or 1.2 * token)) / 1000


def milliseconds(section: Section, key: str, default: int) -> int:
    """Returns a timeout of a section."""
    value = section.get(key)
    return int(value) if value is not None and value.isdigit() else default
