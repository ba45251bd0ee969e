"""Tests ``pvecm adopt`` on an in-memory store."""

from __future__ import annotations

import asyncio

import pytest
from stand_ins import Everything, Lines

from kvorum.cluster.methods import adoption
from kvorum.cluster.methods.adoption import Adopt
from kvorum.core.errors import Conflict, DeadlineExceeded, ParameterError
from kvorum.interface import Context, Identity, NoParameters, RootOnly, Services, declared
from kvorum.store import Member, Membership
from kvorum.store.memory import MemoryStore

N1, N2 = Member("n1", 1, "10.0.0.1", online=False), Member("n2", 2, "10.0.0.2", online=True)
REASON = "waiting for n1, last seen together at 2026-11-28 05:00:00 UTC, because they may have newer changes"
ADVICE = "; start them, or, if they are lost permanently, run: pvecm adopt"
WAITING = Membership("home", (N1, N2), False, 1, REASON + ADVICE, 1, adoptable=True)


def context(membership: Membership) -> Context:
    return Context(MemoryStore("n2", membership), Services(), Identity("root@pam"), Everything())


async def test_adopt_names_the_missing_nodes_and_continues_when_confirmed() -> None:
    ctx = context(WAITING)
    assert await adoption.waiting_for(ctx, NoParameters()) == REASON
    with pytest.raises(
        ParameterError, match=r"waiting for n1, last seen together .* command again with --yes"
    ):
        await adoption.adopt(ctx, Adopt())
    assert not ctx.store.membership.quorate
    work, log = await adoption.adopt(ctx, Adopt(yes=True)), Lines()
    assert (work.type, work.id) == ("clusteradopt", "")
    assert not ctx.store.membership.quorate, "not before the task runs"
    await asyncio.wait_for(work.run(log), 5)
    assert ctx.store.membership.quorate
    assert log.lines[0].endswith(REASON)
    assert log.lines[1].startswith("root@pam gave up the changes that only the missing nodes have")
    assert log.lines[2] == "the cluster continues with the configuration of n2; changes are possible again"


@pytest.mark.parametrize(
    ("membership", "message"),
    [
        (Membership("home", (N2,), True, 1), "nothing to adopt"),
        (
            Membership("home", (N1, N2), False, 1, "no quorum: 1 of 3 votes are here"),
            "does not help here: no quorum",
        ),
    ],
)
async def test_adopt_reports_when_it_would_not_help(membership: Membership, message: str) -> None:
    with pytest.raises(Conflict, match=message):
        await adoption.waiting_for(context(membership), NoParameters())
    with pytest.raises(Conflict, match=message):
        await adoption.adopt(context(membership), Adopt(yes=True))


async def test_a_node_that_stays_read_only_fails_the_task(monkeypatch: pytest.MonkeyPatch) -> None:
    ctx = context(WAITING)
    monkeypatch.setattr(adoption, "_WAIT_S", 0.05)

    async def nothing() -> None: ...

    monkeypatch.setattr(ctx.store, "adopt", nothing)
    work = await adoption.adopt(ctx, Adopt(yes=True))
    with pytest.raises(DeadlineExceeded, match=r"still read-only after .*waiting for n1"):
        await asyncio.wait_for(work.run(Lines()), 5)


def test_only_root_itself_may_adopt() -> None:
    methods = [m for m in declared() if m.path == "/kvorum/cluster/adopt"]
    assert len(methods) == 2 and all(isinstance(m.permission, RootOnly) for m in methods)
