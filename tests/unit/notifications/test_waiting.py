"""Tests when notifications are retried and when they are given up."""

from __future__ import annotations

from kvorum.notifications.model import Notification
from kvorum.notifications.waiting import GIVE_UP_S, LONGEST_PAUSE_S, Waiting, delivered, failed, next_due

TEXT = Notification("title", "message", "info", 0, {})
NOW = 1_773_435_604.0


def waiting_for(*targets: str) -> dict[str, Waiting]:
    return {str(n): Waiting(str(n), target, TEXT, NOW + n) for n, target in enumerate(targets)}


def ids(waiting: dict[str, Waiting], now: float, *busy: str) -> list[str]:
    return [entry.id for entry in next_due(waiting.values(), busy, now)[0]]


def test_each_target_gets_its_oldest_notification_first() -> None:
    waiting = waiting_for("a", "a", "b")
    assert ids(waiting, NOW) == ["0", "2"]
    assert ids(waiting, NOW, "a") == ["2"]
    assert ids(delivered(waiting, waiting["0"]), NOW) == ["1", "2"]


def test_pauses_grow_until_it_is_given_up() -> None:
    waiting, now, pauses = waiting_for("a"), NOW, []
    while waiting:
        assert ids(waiting, now) == ["0"]
        waiting = failed(waiting, waiting["0"], now, refused=False)
        _, next_time = next_due(waiting.values(), (), now)
        if next_time is not None:
            pauses.append(next_time - now)
            now = next_time
    assert pauses == sorted(pauses)
    assert pauses[0] == 10
    assert pauses[-1] == LONGEST_PAUSE_S
    assert GIVE_UP_S <= now - NOW <= GIVE_UP_S + LONGEST_PAUSE_S


def test_nothing_else_is_tried_at_a_server_that_cannot_be_reached() -> None:
    waiting = waiting_for("a", "a", "b")
    waiting = failed(waiting, waiting["0"], NOW, refused=False)
    assert ids(waiting, NOW + 5) == ["2"]
    waiting = delivered(waiting, waiting["0"])
    assert ids(waiting, NOW + 5) == ["1", "2"]


def test_a_refused_notification_holds_up_no_other() -> None:
    waiting = waiting_for("a", "a")
    waiting = failed(waiting, waiting["0"], NOW, refused=True)
    assert ids(waiting, NOW) == ["1"]
    assert ids(delivered(waiting, waiting["1"]), NOW) == []


def test_a_clock_that_was_set_back_delays_nothing() -> None:
    waiting = {"0": Waiting("0", "a", TEXT, NOW + 1e6)}
    waiting = failed(waiting, waiting["0"], NOW + 1e6, refused=False)
    assert ids(waiting, NOW) == ["0"]
