"""Computes how far the other nodes' clocks differ from this node's clock. Does no I/O.

This node asks each other node for its time, and assumes that the time was read halfway through the request.
So the error is at most half the round trip (as in NTP, RFC 5905 section 8), and the fastest of several
answers is the most exact.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

SKEW_S, SKEW_CLEAR_S = 1.0, 0.5
"""The thresholds for the warning about a wrong clock, in seconds.

The warning starts at a difference of ``SKEW_S``, and ends below ``SKEW_CLEAR_S``. For comparison, NTP keeps
clocks within milliseconds of each other.
"""


@dataclass(frozen=True, slots=True)
class Answer:
    """One reading of another node's clock.

    ``peer_time_s`` is the time that the other node reported. ``asked_s`` and ``answered_s`` are the times on
    this node's clock when the request was sent and when the answer arrived.
    """

    asked_s: float
    peer_time_s: float
    answered_s: float


@dataclass(frozen=True, slots=True)
class Offset:
    """Another node's clock is ``ahead_s`` seconds ahead of this node's clock, give or take ``error_s``."""

    ahead_s: float
    error_s: float


def offset(answers: Sequence[Answer]) -> Offset | None:
    """Returns the clock offset according to the fastest answer, or ``None`` if no answer is usable.

    An answer is unusable if its round trip is negative, which means that this node's clock was set back
    during the request.
    """
    usable = [answer for answer in answers if answer.answered_s >= answer.asked_s]
    if not usable:
        return None
    best = min(usable, key=lambda answer: answer.answered_s - answer.asked_s)
    round_trip = best.answered_s - best.asked_s
    return Offset(best.peer_time_s - best.asked_s - round_trip / 2, round_trip / 2)


def median(offsets: Collection[float]) -> float:
    """Returns the offset that counts as the right time: the middle one, or the lower of the middle two."""
    return sorted(offsets)[(len(offsets) - 1) // 2]


def wrong(local_node: str, offsets: Mapping[str, Offset], previous: frozenset[str]) -> frozenset[str]:
    """Returns the nodes whose clocks differ from the median of all clocks by ``SKEW_S`` or more.

    With only two clocks, this node's clock (``local_node``) is taken as correct. ``previous`` contains the
    nodes whose clocks were wrong at the last check. They count as wrong until the difference drops below
    ``SKEW_CLEAR_S`` (hysteresis).
    """
    ahead = {local_node: 0.0} | {node: peer_offset.ahead_s for node, peer_offset in offsets.items()}
    right = 0.0 if len(ahead) == 2 else median(ahead.values())
    wrong_nodes = set()
    for node, seconds in ahead.items():
        error_s = offsets[node].error_s if node in offsets else 0.0
        if abs(seconds - right) - error_s >= (SKEW_CLEAR_S if node in previous else SKEW_S):
            wrong_nodes.add(node)
    return frozenset(wrong_nodes)


def sentence(node: str, local_node: str, offsets: Mapping[str, Offset]) -> str:
    """Returns the warning for a node whose clock is wrong."""
    advice = "so tickets and logs have wrong times. Set the clocks by NTP (timedatectl set-ntp true)."
    if len(offsets) == 1:
        ((other, peer_offset),) = offsets.items()
        return f"The clocks of {local_node} and {other} differ by {_seconds(peer_offset.ahead_s)}, {advice}"
    ahead = {local_node: 0.0} | {name: peer_offset.ahead_s for name, peer_offset in offsets.items()}
    difference = ahead[node] - median(ahead.values())
    direction = "ahead of" if difference > 0 else "behind"
    return f"The clock of {node} is {_seconds(difference)} {direction} the others, {advice}"


def _seconds(value: float) -> str:
    return f"{abs(value):.0f} s" if abs(value) >= 10 else f"{abs(value):.1f} s"
