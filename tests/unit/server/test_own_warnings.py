"""Tests that a call gets only the warnings that it has caused, or that concern its guests."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from kvorum.server.own_warnings import LONG_S, OwnWarnings
from kvorum.store import Member, Membership


def membership(*online: bool) -> Membership:
    members = tuple(Member(f"n{id}", id, "", is_online) for id, is_online in enumerate(online, 1))
    return Membership("home", members, True, 1)


@pytest.mark.parametrize(
    ("vmids", "after", "seconds", "is_warned"),
    [
        ([], membership(True, True, True), 1, True),
        ([], membership(True, True), 1, True),
        ([], membership(True, True, False), 1, False),
        ([], membership(True, True, True), LONG_S + 1, False),
        ([100], membership(True, True, False), LONG_S + 1, True),
    ],
)
def test_a_call_without_guests_is_not_blamed_for_what_happens_meanwhile(
    vmids: list[int], after: Membership, seconds: float, is_warned: bool
) -> None:
    world: Any = SimpleNamespace(membership=membership(True, True, True), now=0.0)
    world.begin = lambda context, vmids: lambda: ["a gap"]
    warnings = OwnWarnings(world, world, lambda: world.now).begin(world, vmids)
    world.membership, world.now = after, seconds
    assert bool(warnings()) == is_warned
