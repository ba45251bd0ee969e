"""Computes for the ledger (``ledger.py``) what retention rules keep. Does no I/O.

It follows the manual, and shares no code with Kvorum. The order in which the walk has seen the states decides
what is newer. Dates only group.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterable, Mapping
from typing import NamedTuple

Rules = Mapping[str, int]
"""Such as ``{"keep-last": 2, "keep-hourly": 24}``."""
_PERIODS = {"keep-hourly": "%F %H", "keep-daily": "%F", "keep-weekly": "%G %V", "keep-monthly": "%Y %m"}


class Moment(NamedTuple):
    """A time in the walk. All fields are in seconds."""

    true: float = 0.0
    shown: float = 0.0
    """What the nodes' clocks show."""
    zone: int = 0
    """How far their local time is ahead of UTC."""


class Birth(NamedTuple):
    """When the walk has first seen a state."""

    step: int
    at: Moment


def rules_in(text: str) -> Rules:
    """Returns the rules of a text such as ``keep-last=2,keep-hourly=24``."""
    return {name: int(count) for name, _, count in (each.partition("=") for each in text.split(","))}


def keeps(rules: Rules, state: Birth, others: Iterable[Birth], zone: int) -> bool:
    """Returns whether rules keep a state beside others. Those of the same step count as newer.

    After a change of the time zone, the dates may be those of the present ``zone``, or each state's own.
    """
    newer = sorted((each for each in others if each.step >= state.step), reverse=True)
    moments = [each.at for each in (*newer, state)]
    as_then = [each.shown + each.zone for each in moments]
    as_now = [each.shown + zone for each in moments]
    return _keeps_oldest(rules, as_then) and _keeps_oldest(rules, as_now)


def _keeps_oldest(rules: Rules, local_times: list[float]) -> bool:
    """Each rule keeps the newest state of so many periods, and skips the periods that are covered.

    A period that the clock has passed twice counts twice.
    """
    kept = set(range(len(local_times))[: rules.get("keep-last", 0)])
    for rule, format in _PERIODS.items():
        runs = itertools.groupby(time.strftime(format, time.gmtime(each)) for each in local_times)
        periods = [number for number, (_, run) in enumerate(runs) for _ in run]
        covered = {periods[index] for index in kept}
        uncovered = [each for each in dict.fromkeys(periods) if each not in covered]
        kept |= {periods.index(each) for each in uncovered[: rules.get(rule, 0)]}
    return len(local_times) - 1 in kept
