"""Computes the differences between the nodes' clocks from one node's requests to the others. Pure.

The other node is assumed to read its clock halfway through the request, so the error is at most half the
round trip (as in NTP, RFC 5905 section 8). So the fastest of several answers is the most exact.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

APART_S, TOGETHER_S = 1.0, 0.5
"""The clock difference in seconds at which a warning starts, and the one below which it ends.

NTP keeps clocks within milliseconds.
"""


@dataclass(frozen=True, slots=True)
class Answer:
    """One reading of another node's clock.

    ``theirs_s`` is the other node's time. ``asked_s`` and ``answered_s`` are the times of the request and the
    answer by this node's clock.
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
    """Returns the offset from the fastest answer, or ``None`` if no answer is usable.

    An answer with a negative duration is not usable: this node's clock was set in the meantime.
    """
    usable = [one for one in answers if one.answered_s >= one.asked_s]
    if not usable:
        return None
    best = min(usable, key=lambda one: one.answered_s - one.asked_s)
    took = best.answered_s - best.asked_s
    return Offset(best.theirs_s - best.asked_s - took / 2, took / 2)


def wrong(here: str, offsets: Mapping[str, Offset], had: frozenset[str]) -> frozenset[str]:
    """Returns the nodes whose clocks differ from the median. With only two nodes, the other one is blamed.

    ``had`` contains the nodes whose clocks were wrong at the last check. A lower limit applies to them
    (hysteresis).
    """
    ahead = {here: 0.0} | {node: one.ahead_s for node, one in offsets.items()}
    ordered = sorted(ahead.values())
    middle = 0.0 if len(ordered) == 2 else ordered[(len(ordered) - 1) // 2]
    found = set()
    for node, seconds in ahead.items():
        unsure = offsets[node].unsure_s if node in offsets else 0.0
        if abs(seconds - middle) - unsure >= (TOGETHER_S if node in had else APART_S):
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
