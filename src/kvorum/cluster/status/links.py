"""Computes the state of a node's links from Corosync's statistics (``stats.knet`` in cmap_keys(7)).

Corosync sends pings on every link all the time. Loss is the percentage of the last minute's pings that got no
answer. Both the ping and its answer can be lost, so a link that drops 10 % of its frames shows a loss of
about 20 %.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

WINDOW_S = 60.0
"""Seconds over which loss is counted."""
LOSS_PERCENT, LOSS_CLEAR_PERCENT = 5.0, 2.0
"""The warning about lost pings appears at 5 %, and disappears below 2 %."""
SLOW_US, SLOW_CLEAR_US = 10_000, 6_000
"""The warning about latency appears at 10 ms, and disappears below 6 ms. The values are in microseconds.

One slow link delays every write to the store, because writes pass through all nodes. The link also delays
Corosync's token, which times out after 1 s.
"""
_MIN_PINGS = 30
"""The minimum number of pings needed to compute the loss. With fewer, one lost ping would weigh too much."""

type Key = tuple[int, int]
"""A peer's node id and a link's number."""


class LinkStats(NamedTuple):
    """Corosync's current statistics for one peer on one link."""

    connected: bool
    latency_us: int
    """Average round trip time, over at most ten minutes. 0 before the first measurement."""
    pings: int
    pongs: int
    downs: int
    """How often the link went down since this node's Corosync started."""


class Sample(NamedTuple):
    """The statistics of all links at one moment. ``at`` is that moment, in seconds of a monotonic clock."""

    at: float
    links: Mapping[Key, LinkStats]
    offline: frozenset[int] = frozenset()
    """The node ids of the peers that were offline when the sample was taken."""


class LinkState(NamedTuple):
    """The state of one link to one peer."""

    nodeid: int
    link: int
    connected: bool
    latency_us: int
    loss_percent: float | None
    """The percentage of lost pings, or ``None`` if there were too few pings to compute it."""
    downs: int


class Trouble(NamedTuple):
    """One fault of a link: ``down``, ``loss`` or ``slow``."""

    kind: str
    nodeid: int
    link: int


def with_sample(samples: tuple[Sample, ...], new: Sample) -> tuple[Sample, ...]:
    """Returns the samples of the last ``WINDOW_S`` seconds, in time order and ending with ``new``.

    One older sample is kept as the starting point for counting loss.
    """
    recent = [sample for sample in samples if new.at - sample.at < WINDOW_S]
    older = samples[: len(samples) - len(recent)][-1:]
    return (*older, *recent, new)


def measured(samples: tuple[Sample, ...]) -> tuple[LinkState, ...]:
    """Returns the state of each link in the newest sample.

    Loss is computed by comparing the newest sample with the oldest one. Samples from before the last restart
    of the link or the peer are skipped.
    """
    newest = samples[-1]
    return tuple(
        LinkState(
            nodeid, link, current.connected, current.latency_us, _loss(samples, (nodeid, link)), current.downs
        )
        for (nodeid, link), current in sorted(newest.links.items())
    )


def _loss(samples: tuple[Sample, ...], key: Key) -> float | None:
    current = samples[-1].links[key]
    for index, sample in enumerate(samples[:-1]):
        if any(key[0] in later.offline for later in samples[index:]):
            continue  # pings to an offline peer don't count as loss
        before = sample.links.get(key)
        if before is None or before.pings > current.pings or before.pongs > current.pongs:
            continue  # Corosync or the link has restarted since then
        if current.downs - before.downs == 1:
            continue  # One outage is taken as a restart of the peer. A lossy link goes down more often.
        sent, answered = current.pings - before.pings, current.pongs - before.pongs
        if sent < _MIN_PINGS:
            return None
        # The answer to the newest ping may still arrive.
        return round(100.0 * max(sent - 1 - answered, 0) / sent, 1)
    return None


def troubles(
    states: Collection[LinkState], members: Collection[int], previous: Collection[Trouble]
) -> frozenset[Trouble]:
    """Returns the faults of the links between this node and the online nodes (``members``).

    Links to offline nodes are ignored, because ``cluster.quorum`` already reports those nodes.

    ``previous`` contains the faults that the previous check found. A lossy link stays faulty until its loss
    drops below ``LOSS_CLEAR_PERCENT``, and a slow link until its latency drops below ``SLOW_CLEAR_US``
    (hysteresis).
    """
    faults = set()
    for state in states:
        if state.nodeid not in members:
            continue
        down, loss, slow = (Trouble(kind, state.nodeid, state.link) for kind in ("down", "loss", "slow"))
        if not state.connected:
            faults.add(down)
            continue
        if state.loss_percent is not None and state.loss_percent >= (
            LOSS_CLEAR_PERCENT if loss in previous else LOSS_PERCENT
        ):
            faults.add(loss)
        if state.latency_us >= (SLOW_CLEAR_US if slow in previous else SLOW_US):
            faults.add(slow)
    return frozenset(faults)


def sentence(fault: Trouble, state: LinkState, nodes: tuple[str, str], links: int) -> str:
    """Returns the warning for a fault. ``links`` is how many links the cluster has."""
    subject = f"Link {fault.link} between {nodes[0]} and {nodes[1]}"
    if fault.kind == "down":
        advice = (
            (
                "Corosync uses the other links. Check the cable, switch and address of this one (pvecm "
                "link status)."
            )
            if links > 1
            else "check its cable, switch and address."
        )
        return f"{subject} is down: {advice}"
    if fault.kind == "loss":
        return (
            f"{subject} loses packets: {state.loss_percent or 0:g} % of the pings in the last minute were "
            "not answered. Corosync repeats lost messages, but if too many are lost, it removes nodes "
            "from the cluster."
        )
    return (
        f"{subject} is slow: {state.latency_us / 1000:.1f} ms on average for a round trip. Each change "
        "waits for this time, and Corosync needs a few milliseconds at most."
    )
