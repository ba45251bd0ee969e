"""Tests how the group reports the QDevice's vote, for each order of Corosync's events."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path
from typing import cast

import pytest
from driven_clock import hurry

from kvorum.store.corosync import Flag, RingId, Votequorum
from kvorum.store.corosync.cpg import Address
from kvorum.store.corosync.errors import CorosyncDenied
from kvorum.store.corosync.votequorum import NodeState, VoteInfo
from kvorum.store.group.corosync import CorosyncGroup
from kvorum.store.protocol.events import Event, Left, MembersChanged
from kvorum.store.protocol.messages import Ballot

BOTH = (Address(1, 100), Address(2, 200))
ALONE = BOTH[:1]
OLD, NEW = RingId(1, 8), RingId(1, 12)


@dataclass
class Votes:
    """A fake of Corosync's votequorum for two nodes with a QDevice."""

    cast: bool = True
    closed = False

    def info(self) -> VoteInfo:
        flags = Flag.QDEVICE_REGISTERED | (Flag.QDEVICE_CAST_VOTE if self.cast else Flag(0))
        return VoteInfo(
            nodeid=1, state=NodeState.MEMBER, votes=1, expected=3, highest_expected=3, total=2 + self.cast,
            quorum=2, flags=flags, qdevice_votes=1, qdevice_name="Qdevice",
        )  # fmt: skip


class World:
    """A ``CorosyncGroup`` of two online nodes with a QDevice. ``events`` records its events in order."""

    def __init__(self, settled: Path | None = None) -> None:
        self.events: list[Ballot | MembersChanged] = []
        self.votes = Votes()
        self.counts = asyncio.Event()
        self.group = CorosyncGroup(
            self.ballot,
            nodeid=1,
            address="127.0.0.1",
            settle_seconds=lambda vote_reported: 60.0 if settled or not vote_reported else 0.0,
            settled_file=settled,
        )
        self.group._handler = self.on_event
        self.group._votes = cast(Votequorum, self.votes)
        self.group._ring = (OLD.nodeid, OLD.seq)
        self.members(BOTH)
        self.ring(OLD)

    @classmethod
    async def with_quorum(cls) -> World:
        world = cls()
        world.report_quorum(True, OLD)
        await world.until_it_counts()
        world.events.clear()
        return world

    def ballot(self, ballot: Ballot) -> None:
        self.events.append(ballot)
        if ballot.settled:
            self.counts.set()

    async def until_it_counts(self) -> None:
        await asyncio.wait_for(self.counts.wait(), 5)
        self.counts.clear()

    def on_event(self, event: Event) -> None:
        if isinstance(event, MembersChanged):
            self.events.append(event)

    def members(self, members: tuple[Address, ...]) -> None:
        self.group._on_group_change(members, (), ())

    def ring(self, ring: RingId) -> None:
        self.group._on_ring_change(ring, ())

    def report_quorum(self, quorate: bool, ring: RingId) -> None:
        self.group._on_quorum_change(quorate, ring, ())

    def waits(self) -> bool:
        """Returns whether the QDevice's vote has to be held for the full settling time before it counts."""
        timer = self.group._settling_timer
        return timer is not None and not timer.cancelled() and timer.when() > loop_time() + 30

    @property
    def ballots(self) -> list[tuple[int, bool]]:
        """Returns each reported QDevice vote, and whether it counts."""
        return [(event.qdevice, event.settled) for event in self.events if isinstance(event, Ballot)]


def loop_time() -> float:
    return asyncio.get_running_loop().time()


@pytest.fixture
async def world() -> World:
    return await World.with_quorum()


async def test_the_vote_counts_soon_when_corosync_reports_it_for_the_new_ring(world: World) -> None:
    world.members(ALONE)
    world.ring(NEW)
    assert world.waits(), "votequorum still shows the vote of the ring before"
    world.report_quorum(True, NEW)
    await world.until_it_counts()
    assert world.ballots == [(1, True)]


async def test_a_restarted_store_in_the_same_ring_and_group_does_not_wait_again(tmp_path: Path) -> None:
    settled_file = tmp_path / "settled"
    first = World(settled_file)
    first.members(ALONE)
    first.ring(NEW)
    first.report_quorum(True, NEW)
    assert first.waits() and not settled_file.exists()
    first.group._on_settled()
    for members, ring, waits in ((ALONE, NEW, False), (BOTH, NEW, True), (ALONE, RingId(1, 16), True)):
        restarted = World(settled_file)
        restarted.members(members)
        restarted.ring(ring)
        restarted.report_quorum(True, ring)
        if waits:
            assert restarted.waits()
        else:
            await restarted.until_it_counts()
            restarted.members(members)
            assert restarted.waits(), "only the first time after a restart"
            settled_file.write_text(f"{(NEW.nodeid, NEW.seq)} [1]")
    restarted.votes.cast = False
    restarted.group._count_votes()
    assert not settled_file.exists(), "a vote that was lost must be held again"


async def test_a_vote_received_before_its_ring_counts_with_the_ring(world: World) -> None:
    world.report_quorum(True, NEW)
    world.members(ALONE)
    assert world.waits()
    world.ring(NEW)
    await world.until_it_counts()
    assert world.ballots == [(1, True)]
    assert isinstance(world.events[-2], MembersChanged), "the members come first"


async def test_a_vote_for_the_old_ring_does_not_count_for_the_new_one(world: World) -> None:
    world.ring(NEW)
    world.group._count_votes()
    assert world.waits()


async def test_a_no_between_two_yes_is_reported_though_the_vote_is_back(world: World) -> None:
    world.members(ALONE)
    world.ring(NEW)
    world.report_quorum(False, NEW)
    world.report_quorum(True, NEW)
    await world.until_it_counts()
    assert world.ballots == [(0, False), (1, False), (1, True)]


async def test_a_refused_node_reports_it_and_waits_for_nothing(world: World) -> None:
    world.members(ALONE)
    world.ring(NEW)
    world.votes.cast = False
    world.report_quorum(False, NEW)
    assert world.ballots == [(0, False)]
    assert not world.waits()


async def test_a_change_within_the_ring_waits(world: World) -> None:
    """The other node's store leaves the group, but both nodes stay in Corosync's ring.

    Corosync reports no new vote of the QDevice in this case, so the full settling time applies.
    """
    world.members(ALONE)
    world.group._count_votes()
    assert world.waits() and world.ballots == []


async def test_a_vote_that_changes_no_quorum_is_seen_with_the_next_message(world: World) -> None:
    """votequorum sends no event if the QDevice's vote changes without affecting quorum.

    A node must still notice the change, because it depends on the vote when the other node fails.
    """
    world.votes.cast = False
    world.group._counted_at -= 10
    world.group._on_deliver(2, 200, b"")
    assert world.ballots == [(0, False)]
    world.votes.cast = True
    world.group._on_deliver(2, 200, b"")
    assert world.ballots == [(0, False)], "once a second at most"
    world.group._counted_at -= 10
    world.group._on_deliver(2, 200, b"")
    assert world.ballots[1:] == [(1, False)]


async def test_a_node_whose_slow_disk_fails_does_not_join_the_group_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A node with a failed disk can't answer. If it joined the group, the other members would wait for it."""
    group = CorosyncGroup(lambda _: None, nodeid=1, address="127.0.0.1", settle_seconds=lambda _: 0.0)
    events: asyncio.Queue[Event | str] = asyncio.Queue()

    async def connect(*_: object, **__: object) -> None:
        events.put_nowait("connects to Corosync")
        await asyncio.Event().wait()

    monkeypatch.setattr("kvorum.store.group.corosync.open_with_retry", connect)
    monkeypatch.setattr(group, "_listen", lambda: None)
    group.withdraw()
    running = asyncio.create_task(group.run(events.put_nowait))
    await asyncio.sleep(0)
    group.leave("the disk has failed")
    try:
        assert await asyncio.wait_for(events.get(), 5) == Left("the disk has failed")
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_the_group_pauses_before_it_connects_again_after_a_refusal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Reconnecting to Corosync without a pause would block the event loop, and thus all reads of /etc/pve."""
    group = CorosyncGroup(lambda _: None, nodeid=1, address="127.0.0.1", settle_seconds=lambda _: 0.0)
    events: list[str] = []

    def refuse() -> Votequorum:
        events.append("attempt")
        if events.count("attempt") == 2:
            raise asyncio.CancelledError
        asyncio.get_running_loop().call_soon(events.append, "other work")
        raise CorosyncDenied("votequorum_initialize", "CS_ERR_ACCESS")

    hurry()
    monkeypatch.setattr(group, "_open_votes", refuse)
    monkeypatch.setattr(group, "_listen", lambda: None)
    with pytest.raises(asyncio.CancelledError):
        await group.run(lambda _: None)
    assert events == ["attempt", "other work", "attempt"]
