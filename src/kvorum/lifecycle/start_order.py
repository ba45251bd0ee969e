"""Computes the order in which a node starts and shuts down its guests. Does no I/O.

Guests with the same ``order`` number in their ``startup`` setting form a group. Groups with lower numbers
start first, and guests without a number start last. After starting a group, the node waits for the longest
``up`` delay in that group. The shutdown is in reverse order.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kvorum.guests.config.values import Startup

LONGEST_DELAY_S = 300
"""The limit of a node's option ``startall-onboot-delay``."""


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

    def rank(vmid: int) -> tuple[bool, int]:
        order = startups[vmid].order
        return (order is None, order or 0)

    ordered = sorted(startups, key=lambda vmid: (rank(vmid), vmid))
    vmids_by_rank = [tuple(vmids) for _, vmids in itertools.groupby(ordered, key=rank)]
    return [Group(vmids, max(startups[vmid].up_s or 0 for vmid in vmids)) for vmids in vmids_by_rank]


def backwards(startups: Mapping[int, Startup]) -> Sequence[Group]:
    """Groups the guests as ``groups`` does, but in shutdown order and without delays between the groups."""
    return [Group(group.vmids, 0) for group in reversed(groups(startups))]
