"""Computes how far the other nodes' clocks differ from this node's clock. Does no I/O.

This node asks each other node for its time, and assumes that the time was read halfway through the request.
So the error is at most half the round trip (as in NTP, RFC 5905 section 8), and the fastest of several
answers is the most exact.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

APART_S, APART_CLEAR_S = 1.0, 0.5
"""The thresholds for the warning about a wrong clock, in seconds.

The warning starts at a difference of ``APART_S``, and ends below ``APART_CLEAR_S``. For comparison, NTP keeps
clocks within milliseconds of each other.
"""


@dataclass(frozen=True, slots=True)
class Answer:
    """One reading of another node's clock.

    ``theirs_s`` is the time that the other node reported. ``asked_s`` and ``answered_s`` are the times on
    this node's clock when the request was sent and when the answer arrived.
    """

    asked_s: float
    theirs_s: float
    answered_s: float


@dataclass(frozen=True, slots=True)
class Offset:
    """How far another node's clock is ahead of this one's. ``unsure_s`` is the possible error."""

    ahead_s: float
    unsure_s: float


def offset(answers: Sequence[Answer]) -> Offset | None:
    """Returns the clock offset according to the fastest answer, or ``None`` if no answer is usable.

    An answer is unusable if its round trip is negative, which means that this node's clock was set back
    during the request.
    """
    usable = [one for one in answers if one.answered_s >= one.asked_s]
    if not usable:
        return None
    best = min(usable, key=lambda one: one.answered_s - one.asked_s)
    took = best.answered_s - best.asked_s
    return Offset(best.theirs_s - best.asked_s - took / 2, took / 2)


def wrong(here: str, offsets: Mapping[str, Offset], had: frozenset[str]) -> frozenset[str]:
    """Returns the nodes whose clocks differ from the median of all clocks by ``APART_S`` or more.

    With only two clocks, this node's clock (``here``) is taken as correct. ``had`` contains the nodes whose
    clocks were wrong at the last check. They count as wrong until the difference drops below
    ``APART_CLEAR_S`` (hysteresis).
    """
    ahead = {here: 0.0} | {node: one.ahead_s for node, one in offsets.items()}
    ordered = sorted(ahead.values())
    middle = 0.0 if len(ordered) == 2 else ordered[(len(ordered) - 1) // 2]
    found = set()
    for node, seconds in ahead.items():
        unsure = offsets[node].unsure_s if node in offsets else 0.0
        if abs(seconds - middle) - unsure >= (APART_CLEAR_S if node in had else APART_S):
            found.add(node)
    return frozenset(found)


def sentence(node: str, here: str, offsets: Mapping[str, Offset]) -> str:
    """Returns the warning for a node whose clock is wrong."""
    mend = "so tickets and logs have wrong times. Set the clocks by NTP (timedatectl set-ntp true)."
    if len(offsets) == 1:
        ((other, one),) = offsets.items()
        return f"The clocks of {here} and {other} differ by {_seconds(one.ahead_s)}, {mend}"
    ahead = {here: 0.0} | {name: one.ahead_s for name, one in offsets.items()}
    ordered = sorted(ahead.values())
    by = ahead[node] - ordered[(len(ordered) - 1) // 2]
    return f"The clock of {node} is {_seconds(by)} {'ahead of' if by > 0 else 'behind'} the others, {mend}"


def _seconds(value: float) -> str:
    return f"{abs(value):.0f} s" if abs(value) >= 10 else f"{abs(value):.1f} s"
