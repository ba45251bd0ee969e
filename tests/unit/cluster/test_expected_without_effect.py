"""Tests that ``pvecm expected`` says when it has not brought quorum back."""

import pytest
from msgspec.structs import replace
from patient_loop import fast_forward

from kvorum.cluster.methods import votes
from kvorum.cluster.methods.models import Expected
from kvorum.interface import Context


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
