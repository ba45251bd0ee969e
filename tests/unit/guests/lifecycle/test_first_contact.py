"""Tests that a booting node with quorum of its own looks for the other nodes before it starts guests."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from driven_clock import hurry
from memory_store import MemoryStore
from msgspec.structs import replace
from stand_ins import Lines

from kvorum.core import clock
from kvorum.guests.lifecycle.host_boot import LOOK_S, FirstContact, may_miss_a_rescue
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.store import Member, Membership

N1, N2 = Member("n1", 1, "", online=True, votes=2), Member("n2", 2, "", online=False)
ALONE = Membership("home", (N1, N2), True, 1, settled=True)
TOGETHER = replace(ALONE, members=(N1, replace(N2, online=True)))


@pytest.mark.parametrize(
    ("membership", "looks"),
    [
        (ALONE, True),
        (replace(TOGETHER, settled=False), True),
        (TOGETHER, False),
        (replace(ALONE, members=(N1,)), False),
        (replace(ALONE, members=(replace(N1, votes=1), N2)), False),
    ],
    ids=["alone", "comparing", "together", "the only node", "equal votes"],
)
def test_only_a_node_with_a_majority_of_its_own_looks(membership: Membership, looks: bool) -> None:
    assert may_miss_a_rescue(membership, "n1") is looks


async def test_ha_waits_until_the_other_node_answers_but_a_user_does_not(tmp_path: Path) -> None:
    store, log = MemoryStore("n1", ALONE), Lines()
    contact = FirstContact(store, tmp_path / "looked")
    await contact.before_start(Operation(Kind.START, 100, Origin.USER), log)
    assert log.lines == []
    start = asyncio.create_task(contact.before_start(Operation(Kind.START, 100, Origin.HA), log))
    assert not (await asyncio.wait({start}, timeout=0.05))[0]
    store.set_membership(TOGETHER)
    await asyncio.wait_for(start, 5)


async def test_the_look_ends_by_itself_and_happens_once_in_a_boot(tmp_path: Path) -> None:
    store, log = MemoryStore("n1", ALONE), Lines()
    hurry(1000)
    began = clock.now()
    for _ in range(2):  # the daemon restarts
        await FirstContact(store, tmp_path / "looked").wait(log)
    assert clock.now() - began >= LOOK_S and len(log.lines) == 1
