"""Tests that ``pvecm expected`` says when it has not brought quorum back, and otherwise names the rescue."""

import asyncio

import pytest
from msgspec.structs import replace
from patient_loop import fast_forward

from kvorum.api.declaration import Context
from kvorum.cluster.methods import votes
from kvorum.cluster.methods.models import Expected
from kvorum.store import Member


async def test_only_a_node_that_stays_without_quorum_warns(
    ctx: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(votes, "expect_votes", lambda count: None)
    fast_forward()
    await votes.expected(ctx, Expected(expected=1))
    assert ctx.warnings == []
    ctx.store.set_membership(replace(ctx.store.membership, quorate=False, reason="1 of 3 votes are here"))
    await votes.expected(ctx, Expected(expected=1))
    [warning] = ctx.warnings
    assert "no quorum" in warning and "1 of 3 votes are here" in warning


async def test_a_node_that_gets_quorum_is_told_of_the_rescue(
    ctx: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, loop = ctx.store, asyncio.get_running_loop()
    members = (*store.membership.members, Member("big", 7, "", online=False, votes=2))
    forced = replace(store.membership, members=members, forced=True)
    store.set_membership(replace(forced, quorate=False, forced=False))
    monkeypatch.setattr(
        votes, "expect_votes", lambda _: loop.call_soon_threadsafe(store.set_membership, forced)
    )
    await votes.expected(ctx, Expected(expected=1))
    [warning] = ctx.warnings
    assert "big" in warning and warning.endswith("run: pvecm adopt")
