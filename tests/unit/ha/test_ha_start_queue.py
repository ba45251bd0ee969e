"""Tests in which order, and how many at a time, a node starts its guests under HA."""

from __future__ import annotations

from dataclasses import replace

from kvorum.guests.model.config.values import Startup
from kvorum.ha.start_queue import PATIENCE_S, StartQueue, advance, started


def guests(*startups: str) -> dict[str, Startup]:
    parsed = (Startup.parse(text) if text else Startup(None, None, None) for text in startups)
    return {f"vm:{100 + number}": startup for number, startup in enumerate(parsed)}


def start_times(waiting: dict[str, Startup], slots: int, hanging: str = "") -> list[float]:
    """Returns when each guest's start begins, if a start takes one second."""
    queue, began = StartQueue(), dict[str, float]()
    for now in range(200):
        for sid in queue.admitted.keys() - {hanging}:
            queue, waiting = started(queue, sid, now), {key: waiting[key] for key in waiting.keys() - {sid}}
        queue = advance(queue, waiting, now, slots)
        began = {**queue.admitted, **began}
    assert not queue.holds_back
    return [began[sid] for sid in sorted(began)]


def test_guests_start_in_their_order_and_wait_for_the_longest_delay_before_them() -> None:
    waiting = guests("", "order=2,up=3", "order=1,up=10", "order=1,up=5", "order=2")
    assert start_times(waiting, slots=4) == [15, 11, 0, 0, 11]


def test_only_a_few_guests_start_at_once() -> None:
    assert start_times(guests(*[""] * 5), slots=2) == [0, 0, 1, 1, 2]


def test_a_start_that_hangs_holds_up_neither_its_slot_nor_later_guests_for_ever() -> None:
    times = start_times(guests("order=1", "order=1", "order=2"), slots=1, hanging="vm:100")
    assert times == [0, PATIENCE_S, PATIENCE_S + 1]


def test_a_guest_that_must_start_later_does_not_wait_for_an_earlier_delay() -> None:
    waiting = guests("order=1,up=600", "order=2")
    queue = started(advance(StartQueue(), {"vm:100": waiting["vm:100"]}, 0, 4), "vm:100", 1)
    assert "vm:101" in advance(queue, {"vm:101": waiting["vm:101"]}, 2, 4).admitted


def test_a_guest_that_keeps_crashing_delays_the_others_only_once() -> None:
    both = guests("order=1,up=60", "order=2")
    queue, later = StartQueue(), {"vm:101": both["vm:101"]}
    for now in (0, 20, 40):
        queue = advance(started(advance(queue, both, now, 4), "vm:100", now), later, now, 4)
        assert not queue.admitted
    queue = advance(queue, later, 61, 4)
    assert "vm:101" in queue.admitted
    queue = started(advance(advance(queue, {}, 62, 4), both, 900, 4), "vm:100", 900)
    assert not advance(queue, later, 901, 4).admitted


def of_tenants(names: str, *startups: str) -> dict[str, Startup]:
    pairs = zip(guests(*startups).items(), names, strict=True)
    return {sid: replace(each, tenants=frozenset(name.strip())) for (sid, each), name in pairs}


def test_a_tenants_delays_bind_its_own_guests_and_hold_up_the_others_for_a_minute_in_all() -> None:
    waiting = of_tenants("aaabb", "0,up=50", "1,up=100", "2", "3,up=5", "")
    assert start_times(waiting, slots=4) == [0, 51, 152, 60, 66]


def test_an_administrators_delay_binds_everybody() -> None:
    assert start_times(of_tenants("a b", f"0,up={10**400}", "1,up=100", ""), slots=4) == [0, 60, 161]
