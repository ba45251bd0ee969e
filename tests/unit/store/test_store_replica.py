"""Tests one replica of three, message by message: when it answers each request."""

from __future__ import annotations

import random
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from kvorum.store import Expect, Write
from kvorum.store.protocol import frames, messages, views
from kvorum.store.protocol.entries import Stored
from kvorum.store.protocol.events import (
    Answer,
    Changed,
    Claim,
    Clock,
    DatagramReceived,
    Deliver,
    DiskSynced,
    Effect,
    Event,
    Left,
    MembersChanged,
    Moved,
    Multicast,
    Outcome,
    Persist,
    Rejoin,
    Request,
    RequestOverdue,
    SendDatagram,
    Withdraw,
)
from kvorum.store.protocol.messages import Ballot
from kvorum.store.protocol.replica import Replica
from kvorum.store.protocol.wire import Wire


class Three:
    """One real replica in a writable view of n1, n2 and n3, with n1 as the sequencer.

    The test supplies the messages of the other two members.
    """

    def __init__(self, me: int = 1, endpoint: bytes = b"here") -> None:
        self.me = me
        self.others = tuple(node for node in (1, 2, 3) if node != me)
        self.replica = Replica(me, f"n{me}", f"n{me}/life", Stored(), Ballot(1, 3))
        self.sent: list[messages.Message] = []
        self.datagrams: list[tuple[tuple[int, ...], messages.Message]] = []
        self.serial = 0
        self.step(Clock(1.0))
        self.step(Clock(100.0))
        members = frozenset({(1, 1), (2, 2), (3, 3)})
        self.step(MembersChanged((1, 1), members, 0.0, endpoint))
        (state,) = self.sent
        assert isinstance(state, messages.State)
        for node in (1, 2, 3):
            self.deliver(node, replace(state, name=f"n{node}"))
        self.sync()
        for node in (1, 2, 3):
            self.deliver(node, messages.Ready(state.tag))
        assert self.replica.status.writable
        self.sync()
        self.sent.clear()

    def enable_datagrams(self) -> Three:
        """Delivers a message from each other member, so that the replica starts to send them datagrams."""
        for node in self.others:
            self.deliver(node, messages.Ack(self.view, 0))
        return self

    @property
    def view(self) -> int:
        return self.replica.view.number

    def step(self, event: Event) -> list[Effect]:
        effects = self.replica.step(event)
        for effect in effects:
            match effect:
                case Multicast(parts):
                    self.sent.append(messages.decode(b"".join(part[2:] for part in parts)))
                case SendDatagram(to, frame):
                    self.datagrams.append((to, messages.decode(frames.unwrap_single(frame))))
                case Persist(record):
                    self.serial = record.serial
        return effects

    def deliver(self, node: int, message: messages.Message) -> list[Answer]:
        effects: list[Effect] = []
        for frame in Wire().frames(message):
            effects += self.step(Deliver(node, frame))
        return [effect for effect in effects if isinstance(effect, Answer)]

    def deliver_datagram(self, node: int, message: messages.Message) -> list[Answer]:
        """Delivers a datagram of another node."""
        (frame,) = Wire().frames(message)
        return [effect for effect in self.step(DatagramReceived(node, frame)) if isinstance(effect, Answer)]

    def acknowledge_up_to(self, position: int) -> list[Answer]:
        """Delivers the other members' acknowledgements of all entries up to ``position``."""
        return [
            a for node in self.others for a in self.deliver_datagram(node, messages.Ack(self.view, position))
        ]

    def sync(self) -> list[Answer]:
        return [effect for effect in self.step(DiskSynced(self.serial)) if isinstance(effect, Answer)]

    def changes(self, seq: int, path: str, *expect: Expect, after: int = 0) -> messages.Propose:
        """Returns a message from n2 with one change."""
        write = (Write(path, b"2"),)
        change = messages.Change(self.view, "n2/life", seq, seq, write, expect, "", 0.0)
        return messages.Propose((change,), after)

    def ordered(self, position: int, message: messages.Propose, sender: int = 2) -> messages.Append:
        return messages.Append(self.view, position, sender, message.changes)


def request(number: int, path: str, *expect: Expect) -> Request:
    return Request(number, (Write(path, b"1"),), expect, "test", 0.0)


def test_a_change_is_answered_when_the_last_member_has_it_on_disk() -> None:
    three = Three().enable_datagrams()
    three.step(request(7, "a"))
    version = three.replica.version
    assert three.deliver_datagram(2, messages.Ack(three.view, 1)) == []
    assert three.sync() == []
    assert three.deliver_datagram(3, messages.Ack(three.view, 1)) == [Answer(7, Outcome.DONE, version)]


def test_watchers_learn_whose_request_a_change_was() -> None:
    three = Three().enable_datagrams()
    (frame,) = frames.split(messages.encode(three.changes(1, "a")), 3)
    reports = [effect for effect in three.step(DatagramReceived(2, frame)) if isinstance(effect, Changed)]
    assert [report.node for report in reports] == ["n2"]


def test_a_conflict_is_answered_when_the_conflicting_change_is_on_every_disk() -> None:
    three = Three().enable_datagrams()
    three.deliver_datagram(2, three.changes(1, "a"))
    three.sync()
    three.step(request(7, "a", Expect("a", None)))
    assert three.deliver_datagram(2, messages.Ack(three.view, 1)) == []
    assert three.deliver_datagram(3, messages.Ack(three.view, 1)) == [], (
        "the others may not have received the change"
    )
    (answer,) = three.acknowledge_up_to(2)
    assert answer.outcome is Outcome.CONFLICT and "already exists" in answer.text


def test_the_sequencer_numbers_a_change_and_sends_all_others_one_datagram() -> None:
    three = Three().enable_datagrams()
    three.step(request(7, "a"))
    ((to, ordered),) = three.datagrams
    assert to == (2, 3) and isinstance(ordered, messages.Append)
    assert (ordered.seqno, ordered.sender, ordered.changes[0].origin) == (1, 1, "n1/life")
    three.deliver_datagram(3, replace(three.changes(1, "b"), after=0))
    _, ordered = three.datagrams[-1]
    assert isinstance(ordered, messages.Append)
    assert (ordered.seqno, ordered.sender, ordered.changes[0].origin) == (2, 3, "n2/life")
    assert three.sent == []


def test_another_member_sends_its_changes_to_the_sequencer_and_applies_them_as_they_come_back() -> None:
    three = Three(3).enable_datagrams()
    three.step(request(7, "a"))
    ((to, changes),) = three.datagrams
    assert to == (1,) and isinstance(changes, messages.Propose)
    assert three.replica.tree.read("a") is None
    assert three.deliver_datagram(2, three.ordered(1, changes, sender=3)) == [], "n2 is not the sequencer"
    assert three.replica.tree.read("a") is None
    three.deliver_datagram(1, three.ordered(1, changes, sender=3))
    assert three.replica.tree.read("a") is not None
    three.sync()
    assert three.acknowledge_up_to(1) == [Answer(7, Outcome.DONE, three.replica.version)]


def test_a_member_that_has_sent_nothing_in_this_view_gets_multicasts() -> None:
    """A member that has sent nothing in the current view may not have started the view yet.

    A datagram could reach it too early. Only a multicast is sure to arrive after the view has started.
    """
    three = Three()
    three.step(request(7, "a"))
    (ordered,) = three.sent
    assert isinstance(ordered, messages.Append) and three.datagrams == []
    follower = Three(3)
    follower.step(request(7, "a"))
    (changes,) = follower.sent
    assert isinstance(changes, messages.Propose) and follower.datagrams == []


def test_a_message_too_large_for_a_datagram_goes_through_the_group() -> None:
    three = Three().enable_datagrams()
    three.step(Request(7, (Write("a", random.Random(1).randbytes(200_000)),), (), "test", 0.0))
    assert [type(message) for message in three.sent] == [messages.Append] and three.datagrams == []


def test_changes_are_taken_in_their_order_however_they_come() -> None:
    three = Three(3).enable_datagrams()
    first, second = three.changes(1, "a"), three.changes(2, "b", after=1)
    three.deliver_datagram(1, three.ordered(2, second))
    assert three.replica.tree.read("b") is None
    three.deliver_datagram(1, three.ordered(1, first))
    assert three.replica.tree.read("a") is not None and three.replica.tree.read("b") is not None
    version = three.replica.version
    three.deliver_datagram(1, three.ordered(1, first))
    three.deliver(1, three.ordered(2, second))
    assert three.replica.version == version, "a duplicate is ignored"


def test_a_members_messages_are_ordered_as_it_made_them() -> None:
    three = Three().enable_datagrams()
    three.deliver_datagram(2, three.changes(2, "b", after=1))
    assert three.datagrams == []
    three.deliver_datagram(2, three.changes(1, "a"))
    datagrams = [message for _, message in three.datagrams]
    assert [
        datagram.changes[0].request_number for datagram in datagrams if isinstance(datagram, messages.Append)
    ] == [1, 2]
    three.deliver(2, three.changes(1, "a"))
    assert len(three.datagrams) == 2, "a duplicate is ignored"


def test_a_member_acknowledges_only_if_another_waits_for_it() -> None:
    three = Three().enable_datagrams()
    three.step(request(7, "a"))
    three.datagrams.clear()
    three.sync()
    assert three.sent == [] and three.datagrams == [], "the replica's own change needs no message"
    three.deliver_datagram(2, three.changes(1, "b"))
    three.datagrams.clear()
    three.sync()
    assert three.sent == []
    assert three.datagrams == [((2,), messages.Ack(three.view, 2))]


def test_a_message_is_acknowledged_when_its_last_record_is_on_disk() -> None:
    three = Three().enable_datagrams()
    first, second = three.changes(1, "a"), three.changes(2, "b")
    three.deliver_datagram(2, messages.Propose(first.changes + second.changes))
    three.datagrams.clear()
    three.step(DiskSynced(three.serial - 1))
    assert three.datagrams == []
    three.sync()
    three.sync()
    assert three.datagrams == [((2,), messages.Ack(three.view, 1))]


def test_a_message_without_records_is_acknowledged_as_soon_as_the_earlier_ones_are_on_disk() -> None:
    three = Three().enable_datagrams()

    def acknowledged() -> list[int]:
        return [message.seqno for _, message in three.datagrams if isinstance(message, messages.Ack)]

    three.deliver_datagram(2, three.changes(1, "a"))
    three.deliver_datagram(2, three.changes(2, "a", Expect("a", None), after=1))
    assert acknowledged() == []
    three.sync()
    assert acknowledged() == [2]
    three.deliver_datagram(2, three.changes(3, "a", Expect("a", None), after=2))
    assert acknowledged() == [2, 3]


def test_a_datagram_counts_like_a_multicast() -> None:
    three = Three().enable_datagrams()
    three.step(request(7, "a"))
    assert three.deliver_datagram(2, messages.Ack(three.view, 1)) == []
    assert three.deliver_datagram(2, messages.Ack(three.view, 1)) == [], "a duplicate is ignored"
    assert three.sync() == []
    assert three.deliver(3, messages.Ack(three.view, 1)) == [Answer(7, Outcome.DONE, three.replica.version)]


def test_a_datagram_may_overtake_the_change_that_it_acknowledges() -> None:
    three = Three(3).enable_datagrams()
    three.step(request(7, "a"))
    ((_, changes),) = three.datagrams
    assert isinstance(changes, messages.Propose)
    assert three.acknowledge_up_to(1) == []
    three.deliver_datagram(1, three.ordered(1, changes, sender=3))
    assert three.sync() == [Answer(7, Outcome.DONE, three.replica.version)]


def test_a_datagram_of_another_view_or_of_no_member_is_ignored() -> None:
    three = Three().enable_datagrams()
    three.step(request(7, "a"))
    three.sync()
    for node in (2, 3):
        assert three.deliver_datagram(node, messages.Ack(three.view - 1, 1)) == []
    assert three.deliver_datagram(4, messages.Ack(three.view, 1)) == []
    assert three.step(DatagramReceived(2, b"\x03\x03garbage")) != [], "the garbage is logged"
    assert three.deliver_datagram(2, messages.AckRequest(three.view, 1)) == []
    assert three.deliver_datagram(2, messages.Ack(three.view, 1)) == []
    three.datagrams.clear()
    three.deliver_datagram(2, messages.Propose(()))
    three.deliver_datagram(
        2, replace(three.changes(1, "b"), changes=(replace(three.changes(1, "b").changes[0], view=99),))
    )
    assert three.datagrams == [] and three.replica.tree.read("b") is None


def test_a_datagram_in_an_unknown_version_is_ignored() -> None:
    three = Three().enable_datagrams()
    three.step(request(7, "a"))
    three.sync()
    (frame,) = frames.split(messages.encode(messages.Ack(three.view, 1)), 3)
    for node in (2, 3):
        assert three.step(DatagramReceived(node, b"\x04" + frame[1:])) == []
    assert len(three.acknowledge_up_to(1)) == 1


def test_the_last_moment_together_is_known_also_where_nothing_was_written_and_all_lost_power() -> None:
    """Even an idle replica regularly writes to disk when it last saw the other members.

    An administrator uses this time to decide whether to discard the other nodes' changes.
    """
    three = Three()
    view_time = three.replica.view.time
    hours = [view_time + 3600.0 * hour for hour in range(1, 50)]
    written = []
    for number, date in enumerate(hours):
        for moment in (0.0, 1.0):  # two clock events per hour must write only one record
            effects = three.step(Clock(101.0 + 2 * number + moment, date + moment))
            written += [effect.record.view for effect in effects if isinstance(effect, Persist)]
        three.sync()
    assert 20 < len(written) <= len(hours)
    assert all(view is not None and view.members == three.replica.view.members for view in written)
    assert hours[-1] - written[-1].time <= 2 * 3600


@pytest.mark.parametrize("end", ["the others are gone", "the store stops"])
def test_a_waiting_member_reports_when_it_last_saw_the_others(end: str) -> None:
    three = Three()
    parted_at = three.replica.view.time + 1800.0
    three.step(Clock(101.0, parted_at))
    if end == "the store stops":
        effects = three.step(Left("the store is stopping"))
    else:
        effects = three.step(MembersChanged((1, 2), frozenset({(1, 1)}), parted_at, b"here"))
        state = three.sent.pop()
        assert isinstance(state, messages.State)
        for frame in Wire().frames(state):
            effects += three.step(Deliver(1, frame))
    (written,) = [effect.record.view for effect in effects if isinstance(effect, Persist)]
    assert written is not None and written.time == parted_at
    tag = messages.Tag((1, 3), ((1, 1),), 0)
    own_state = messages.State(
        tag, "n1", written, written.number, 1, b"", False, Ballot(), {}, parted_at + 60
    )
    waits = views.judge({1: own_state}, {1: Ballot(1, 3, qdevice=1, settled=True)})
    when = datetime.fromtimestamp(parted_at, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    assert f"last seen together at {when}" in waits.reason


def test_an_overdue_acknowledgement_is_requested_and_repeated_by_multicast() -> None:
    three = Three().enable_datagrams()
    three.step(request(7, "a"))
    three.step(RequestOverdue())
    assert three.sent.pop() == messages.AckRequest(three.view, 1)
    three.acknowledge_up_to(1)
    three.step(RequestOverdue())
    assert three.sent == [], "only its own disk is waited for"
    three.sync()
    three.deliver_datagram(2, three.changes(1, "b"))
    three.datagrams.clear()
    three.deliver(2, messages.AckRequest(three.view, 2))
    assert three.sent == [] and three.datagrams == [], "the disk is still busy"
    three.sync()
    assert three.datagrams == [((2,), messages.Ack(three.view, 2))]
    three.deliver(2, messages.AckRequest(three.view, 2))
    assert three.sent == [messages.Ack(three.view, 2)]
    three.deliver_datagram(2, three.changes(2, "c", after=1))
    three.sync()
    assert three.sent[2:] == [messages.Ack(three.view, 3)] and isinstance(three.sent[1], messages.Append)


@pytest.mark.parametrize("me", [1, 3])
def test_a_member_without_datagrams_sends_everything_once_by_multicast(me: int) -> None:
    three = Three(me, endpoint=b"").enable_datagrams()
    three.step(request(7, "a"))
    (sent,) = three.sent
    if isinstance(sent, messages.Propose):  # n1 is the sequencer
        three.deliver(1, three.ordered(1, sent, sender=me))
    three.step(RequestOverdue())
    three.deliver(2, messages.AckRequest(three.view, 1))
    three.deliver(2, messages.Resend(three.view, 0))
    assert three.sent == [sent] and three.datagrams == []
    three.sync()
    (answer,) = three.acknowledge_up_to(1)
    assert answer.outcome is Outcome.DONE


def test_changes_lost_on_their_way_to_the_sequencer_are_repeated_once_by_multicast() -> None:
    three = Three(3).enable_datagrams()
    three.step(request(7, "a"))
    ((_, changes),) = three.datagrams
    three.step(RequestOverdue())
    assert three.sent == [changes, messages.Resend(three.view, 0)]
    three.step(RequestOverdue())
    assert three.sent[2:] == [messages.Resend(three.view, 0)]
    three.step(request(8, "b"))
    assert isinstance(three.sent[-1], messages.Propose), "what follows soon is sent by multicast, too"


def test_changes_lost_on_their_way_from_the_sequencer_are_repeated_once_by_multicast() -> None:
    three = Three().enable_datagrams()
    three.step(request(7, "a"))
    three.step(request(8, "b"))
    (_, first), (_, second) = three.datagrams
    three.deliver(3, messages.Resend(three.view, 1))
    assert three.sent == [second], "the first change had arrived"
    three.deliver(2, messages.Resend(three.view, 0))
    assert three.sent == [second, first]
    three.deliver(2, messages.Resend(three.view, 0))
    assert three.sent == [second, first]


def test_a_member_that_is_asked_about_a_missed_change_reports_the_gap() -> None:
    three = Three(3).enable_datagrams()
    three.deliver(2, messages.AckRequest(three.view, 1))
    assert three.sent == [messages.Resend(three.view, 0)]


def test_a_member_acknowledges_a_refused_change_at_once_if_all_earlier_ones_are_on_disk() -> None:
    three = Three().enable_datagrams()
    three.step(request(7, "a"))
    three.sync()
    three.datagrams.clear()
    three.deliver_datagram(2, three.changes(1, "a", Expect("a", None)))
    (_, ordered), second_datagram = three.datagrams
    assert isinstance(ordered, messages.Append) and second_datagram == ((2,), messages.Ack(three.view, 2))


def test_requests_are_batched_while_two_messages_are_unacknowledged() -> None:
    three = Three().enable_datagrams()
    for number in range(1, 7):
        three.step(request(number, f"f{number}"))
    three.sync()
    assert len(three.datagrams) == 2
    three.acknowledge_up_to(1)
    _, third = three.datagrams[-1]
    assert isinstance(third, messages.Append) and len(three.datagrams) == 3
    assert [change.request_number for change in third.changes] == [3, 4, 5, 6]


def test_a_lease_is_answered_when_every_member_has_received_it() -> None:
    three = Three()
    three.step(Claim(9, "a", "n1/1", 5.0))
    (hold,) = three.sent
    assert three.deliver(1, hold) == []
    (hold_message,) = three.sent[1:]
    assert three.deliver(1, hold_message) == [] and three.deliver(3, hold_message) == []
    assert [answer.outcome for answer in three.deliver(2, hold_message)] == [Outcome.DONE]


def test_a_view_that_never_began_does_not_count_as_the_direct_predecessor() -> None:
    """A node must not continue alone from a view that it wrote to disk but that never became active.

    Another member may lack this view, and continue alone from the previous view (simulation seed 22106).
    """
    three = Three()
    replica = Replica(1, "n1", "n1/life", Stored(), Ballot(1, 3, 1, True))
    three.replica, three.serial = replica, 0
    three.step(MembersChanged((1, 1), frozenset({(1, 1), (2, 2)}), 0.0))
    (state,) = three.sent
    assert isinstance(state, messages.State)
    ahead = replace(state, name="n2", view=messages.View(3, {2: "n2"}), kept_quorum=True)
    three.deliver(1, state)
    three.deliver(2, ahead)
    three.sync()
    assert replica.view.number == 4 and not replica.status.writable
    three.sent.clear()
    three.step(MembersChanged((1, 2), frozenset({(1, 1)}), 0.0))
    (lone_state,) = three.sent
    assert (
        isinstance(lone_state, messages.State) and lone_state.view.number == 4 and not lone_state.kept_quorum
    )


def test_a_member_with_a_new_address_rejoins_and_keeps_its_waiting_requests() -> None:
    three = Three()
    three.step(request(7, "a"))
    three.sync()
    effects = three.step(Moved("the address of this node is now 10.0.0.9"))
    effect_types = [type(effect) for effect in effects if isinstance(effect, Withdraw | Rejoin | Answer)]
    assert effect_types == [Withdraw, Rejoin]
    status = three.replica.status
    assert not status.writable and status.changing and "10.0.0.9" in status.reason


def test_a_replica_without_a_group_does_not_rejoin() -> None:
    three = Three()
    three.step(Left("corosync is gone"))
    assert three.step(Moved("another address")) == []
