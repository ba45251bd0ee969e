"""Lists the test cases for faults during cluster changes.

A case consists of a change, a point at which a daemon pauses, and a fault. T is the node that makes the
change. P is the other node involved.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass, replace

from kvorum.cluster.join.create_join import CREATE, JOIN
from kvorum.cluster.leave.steps import LEAVE

STORE_POINTS = ("before the store has it", "after the store has it")
APPLY_POINTS = (
    "before it is on disk",
    "after it is on disk",
    "before corosync reloads",
    "after corosync reloads",
)
RELIST_POINTS = ("before it is listed anew", "after it is listed anew")
"""The points before and after the second write of an address change on link 0.

The first write removes the node from corosync.conf. The second write adds it with its new address.
"""
CHANGES = (
    "create",
    "join one",
    "votes",
    "edit",
    "address two",
    "join",
    "address",
    "leave",
    "delnode",
    "leave two",
)
"""The changes to test. Each change starts from the state that the previous one left."""


@dataclass(frozen=True, slots=True)
class Case:
    """One fault at one point of a change. T is the node that makes the change, and P is the other node."""

    change: str
    at: str
    """The node that pauses: T or P."""
    point: str
    fault: str
    """``cut T`` or ``cut P`` (a power cut of that node), or ``partition``."""
    late: bool = False
    """Whether the fault lasts until the command has ended."""

    def __str__(self) -> str:
        return f"{self.change}: {self.fault}{' to its end' if self.late else ''}, {self.at} {self.point}"


def cases(change: str) -> Iterator[Case]:
    """Yields every case of a change."""
    plan = {"create": CREATE, "join": JOIN, "leave": LEAVE}.get(change.split()[0])
    points = [("T", f"{side} {step}") for step in plan.steps for side in ("before", "after")] if plan else []
    match change.split()[0]:
        case "create":
            yield from (Case(change, "T", point, "cut T") for _, point in points)
            return
        case "join":
            points += [("P", point) for point in STORE_POINTS + APPLY_POINTS]
        case "leave":
            points += [("T", point) for point in STORE_POINTS] + [("P", point) for point in APPLY_POINTS]
        case "votes" | "delnode":
            points += [("T", point) for point in STORE_POINTS + APPLY_POINTS] + [
                ("P", point) for point in APPLY_POINTS
            ]
        case "address":
            points += [("T", point) for point in STORE_POINTS + APPLY_POINTS + RELIST_POINTS]
            points += [("P", point) for point in APPLY_POINTS[:2]]
        case "edit":
            points += [(node, point) for node in "TP" for point in APPLY_POINTS]
    for at, point in points:
        yield Case(change, at, point, "cut T")
        for fault in ("cut P", "partition"):
            yield Case(change, at, point, fault)


def all_cases(seed: int, change: str) -> list[Case]:
    """Returns all cases of a change. ``seed`` decides which faults last until the command ends."""
    rng = random.Random(seed)
    return [_with_random_duration(case, rng) for case in cases(change)]


def _with_random_duration(case: Case, rng: random.Random) -> Case:
    return replace(case, late=case.fault != "cut T" and rng.random() < 0.5)
