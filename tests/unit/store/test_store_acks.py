"""Tests that an acknowledgement goes to waiting members by datagram, or to all by multicast."""

from __future__ import annotations

from kvorum.store.protocol.acks import PendingAcks, Recipients
from kvorum.store.protocol.fallback import FALLBACK_LENGTH, FALLBACK_MAX, MulticastFallback


def new_acks(*reached: int) -> PendingAcks:
    return PendingAcks(MulticastFallback(reached or (1, 2, 3)))


def idle() -> PendingAcks:
    pending_acks = new_acks()
    assert pending_acks.take_recipients(0) == Recipients(all=True)
    return pending_acks


def test_the_beginning_of_a_view_is_acknowledged_by_multicast() -> None:
    pending_acks = new_acks()
    assert pending_acks.take_recipients(-1) == Recipients()
    assert pending_acks.take_recipients(0) == Recipients(all=True)
    assert pending_acks.take_recipients(0) == Recipients(), "once"


def test_a_waiting_member_gets_a_datagram_once_the_position_is_on_disk() -> None:
    pending_acks = idle()
    pending_acks.add_waiter(2, 3)
    assert pending_acks.take_recipients(2) == Recipients()
    assert pending_acks.take_recipients(3) == Recipients(members=(2,))
    assert pending_acks.take_recipients(3) == Recipients(), "once"


def test_each_waiting_member_gets_an_acknowledgement_of_its_own_position() -> None:
    pending_acks = idle()
    pending_acks.add_waiter(2, 3)
    pending_acks.add_waiter(3, 4)
    assert pending_acks.take_recipients(3) == Recipients(members=(2,))
    assert pending_acks.take_recipients(4) == Recipients(members=(3,))


def test_two_members_whose_places_one_sync_covers_share_a_datagram() -> None:
    pending_acks = idle()
    pending_acks.add_waiter(2, 3)
    pending_acks.add_waiter(3, 4)
    assert pending_acks.take_recipients(4) == Recipients(members=(2, 3))


def test_a_member_that_no_datagram_reaches_gets_a_multicast() -> None:
    pending_acks = new_acks(1, 2)
    pending_acks.take_recipients(0)
    pending_acks.add_waiter(3, 2)
    pending_acks.add_waiter(2, 2)
    assert pending_acks.take_recipients(2) == Recipients(all=True), "the other member also gets the multicast"


def test_a_member_that_asked_again_gets_multicasts_for_a_while() -> None:
    pending_acks = idle()
    pending_acks.add_waiter(2, 3)
    pending_acks.take_recipients(3)
    pending_acks.on_ack_request(2, 3, on_disk=3)
    assert pending_acks.take_recipients(3) == Recipients(all=True)
    pending_acks.add_waiter(2, 3 + FALLBACK_LENGTH)
    assert pending_acks.take_recipients(3 + FALLBACK_LENGTH) == Recipients(all=True)
    pending_acks.add_waiter(2, 4 + FALLBACK_LENGTH)
    assert pending_acks.take_recipients(4 + FALLBACK_LENGTH) == Recipients(members=(2,))


def test_a_member_that_asks_during_a_sync_gets_a_datagram_as_others_do() -> None:
    pending_acks = idle()
    pending_acks.add_waiter(2, 3)
    pending_acks.on_ack_request(2, 3, on_disk=2)
    assert pending_acks.take_recipients(2) == Recipients()
    assert pending_acks.take_recipients(3) == Recipients(members=(2,))


def test_the_multicasts_last_longer_each_time_a_datagram_is_lost() -> None:
    fallback, position, spans = MulticastFallback((2,)), 0, []
    for _ in range(12):
        fallback.mark_lost(2, position)
        lost_at = position
        while not fallback.uses_datagrams(2, position + 1):
            position += 1
        spans.append(position - lost_at)
        position += 1
    assert spans == [8, 16, 32, 64, 128, 256, 512, *[FALLBACK_MAX] * 5]
    position += 2 * FALLBACK_MAX
    fallback.mark_lost(2, position)
    assert fallback.uses_datagrams(2, position + FALLBACK_LENGTH + 1), "datagrams worked for a long time"
    assert not fallback.uses_datagrams(3, position), "no message has come from this member"
