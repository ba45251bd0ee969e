"""Computes the order in which a node starts and shuts down its guests. Does no I/O.

Guests with the same ``order`` number in their ``startup`` setting form a group. Groups with lower numbers
start first, and guests without a number start last. After starting a group, the node waits for the longest
``up`` delay in that group. The shutdown is in reverse order.

A guest's delay binds another guest only if each of its tenants could change that guest too. So the delays of
the administrators' own guests bind all. The other delays together hold a guest up for ``FOREIGN_DELAY_S``.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from kvorum.guests.model.config.values import FOREIGN_DELAY_S, Startup

LONGEST_DELAY_S = 300
"""The limit of a node's option ``startall-onboot-delay``."""
TENANTS_DOWN_S = 600
"""The limit of a tenant's ``down`` while other guests or the node wait for the shutdown."""


@dataclass(frozen=True, slots=True)
class Group:
    """Guests that are started or shut down together."""

    vmids: tuple[int, ...]
    pause_s: int
    """How long to wait after starting these guests, before starting the next group."""


def groups(startups: Mapping[int, Startup]) -> list[Group]:
    """Groups the guests by the ``order`` number in their ``startup`` settings.

    Returns the groups in start order. The guests in each group are sorted by id.
    """
    # When the delays so far end, by their guests' tenants. ``alone`` leaves out the waits for other tenants.
    ends: dict[frozenset[str], int] = {}
    alone: dict[frozenset[str], int] = {}
    starts: dict[tuple[int, int], list[int]] = {}
    for place, vmids in enumerate(_by_rank(startups)):
        latest = max(ends.values(), default=0)
        bound = {
            tenants: max((end for others, end in alone.items() if others <= tenants), default=0)
            for tenants in {startups[vmid].tenants for vmid in vmids}
        }
        for vmid in vmids:
            tenants, up_s = startups[vmid].tenants, startups[vmid].up_s or 0
            at = min(latest, bound[tenants] + FOREIGN_DELAY_S)
            starts.setdefault((at, place), []).append(vmid)
            ends[tenants] = max(ends.get(tenants, 0), at + up_s)
            alone[tenants] = max(alone.get(tenants, 0), bound[tenants] + up_s)
    times = [*sorted(starts), (max(ends.values(), default=0), 0)]
    return [Group(tuple(starts[this]), later[0] - this[0]) for this, later in itertools.pairwise(times)]


def why_shortened(startups: Mapping[int, Startup]) -> str:
    """Returns a sentence if a guest starts before the ``up`` of an earlier one is over, or ""."""
    unbounded = groups({vmid: replace(each, tenants=frozenset()) for vmid, each in startups.items()})
    if groups(startups)[:-1] == unbounded[:-1]:
        return ""
    return f"the 'up' of guests that a tenant may change delays other guests by at most {FOREIGN_DELAY_S} s"


def backwards(startups: Mapping[int, Startup]) -> Sequence[Group]:
    """Groups the guests by their ``order``, in shutdown order and without delays between the groups."""
    return [Group(vmids, 0) for vmids in reversed(_by_rank(startups))]


def shutdown_s(startup: Startup, default_s: int) -> int:
    """Returns the time limit for a guest's shutdown that others wait for."""
    if startup.down_s is None:
        return default_s
    return min(startup.down_s, max(default_s, TENANTS_DOWN_S)) if startup.tenants else startup.down_s


def _by_rank(startups: Mapping[int, Startup]) -> list[tuple[int, ...]]:
    ordered = sorted(startups, key=lambda vmid: (startups[vmid].rank, vmid))
    return [tuple(vmids) for _, vmids in itertools.groupby(ordered, key=lambda vmid: startups[vmid].rank)]
