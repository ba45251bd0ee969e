"""Tests deriving a link's state, latency and loss from Corosync's counters."""

import pytest

from kvorum.cluster.status.links import (
    LinkState,
    LinkStats,
    Sample,
    Trouble,
    measured,
    sentence,
    troubles,
    with_sample,
)

DOWN, LOSS, SLOW = (Trouble(kind, 2, 0) for kind in ("down", "loss", "slow"))


def sample(at: float, pings: int, pongs: int, *, connected: bool = True, downs: int = 0) -> Sample:
    return Sample(at, {(2, 0): LinkStats(connected, 400, pings, pongs, downs)})


def state(loss: float | None = 0.0, latency_us: int = 400, *, connected: bool = True) -> LinkState:
    return LinkState(2, 0, connected, latency_us, loss, 0)


def test_loss_is_counted_over_the_last_minute_alone() -> None:
    samples: tuple[Sample, ...] = ()
    for at, pings, pongs in ((0, 0, 0), (10, 36, 0), (70, 250, 214), (80, 286, 250)):
        samples = with_sample(samples, sample(at, pings, pongs))
    assert measured(samples)[0].loss_percent == 0.0  # the losses of the first ten seconds no longer count
    assert len(samples) <= 3
    samples = with_sample(samples, sample(90, 322, 268))
    assert measured(samples)[0].loss_percent == pytest.approx(100 * (286 - 1 - 268) / 286, abs=0.1)


def test_too_few_pings_give_no_loss_figure() -> None:
    assert measured((sample(0, 0, 0),))[0].loss_percent is None
    assert measured((sample(0, 0, 0), sample(10, 20, 0)))[0].loss_percent is None


def test_counters_that_were_reset_are_not_subtracted() -> None:
    """Corosync was restarted, so a difference from its earlier counters is meaningless."""
    samples = (sample(0, 5000, 5000), sample(10, 10, 10), sample(60, 110, 100))
    assert measured(samples)[0].loss_percent == pytest.approx(9.0, abs=0.1)
    assert measured((sample(0, 5000, 5000), sample(10, 40, 40)))[0].loss_percent is None


@pytest.mark.parametrize(
    ("state", "previous", "expected"),
    [
        (state(), (), set()),
        (state(5.0), (), {LOSS}),
        (state(4.9), (), set()),
        (state(4.9), (LOSS,), {LOSS}),
        (state(1.9), (LOSS,), set()),
        (state(latency_us=10_000), (), {SLOW}),
        (state(latency_us=7_000), (), set()),
        (state(latency_us=7_000), (SLOW,), {SLOW}),
        (state(None, connected=False), (LOSS,), {DOWN}),
    ],
)
def test_a_trouble_begins_at_one_limit_and_ends_at_another(
    state: LinkState, previous: tuple[Trouble, ...], expected: set[Trouble]
) -> None:
    assert troubles([state], {2}, previous) == expected


def test_an_offline_node_gives_no_link_warning() -> None:
    assert troubles([state(None, connected=False)], set(), (DOWN,)) == frozenset()


def test_the_warning_names_the_link_and_its_consequence() -> None:
    assert sentence(DOWN, state(connected=False), ("n1", "n2"), 2).startswith(
        "Link 0 between n1 and n2 is down: Corosync uses the other links"
    )
    assert "goes on" not in sentence(DOWN, state(connected=False), ("n1", "n2"), 1)
    assert "12.5 % of the pings in the last minute" in sentence(LOSS, state(12.5), ("n1", "n2"), 1)
    assert "12.0 ms on average for a round trip" in sentence(SLOW, state(latency_us=12_000), ("n1", "n2"), 1)


def test_pings_to_a_peer_that_was_away_are_not_lost_frames() -> None:
    """The peer lost power at 10 s and was back at 50 s. Meanwhile, 4 pings a second went unanswered."""
    pings = [(0, 0, 0), (10, 40, 40), (20, 80, 50), (50, 200, 50), (60, 240, 90), (70, 280, 130)]
    offline = {20: frozenset({2})}
    samples = tuple(
        Sample(at, {(2, 0): LinkStats(True, 400, sent, answered, at >= 20)}, offline.get(at, frozenset()))
        for at, sent, answered in pings
    )
    assert measured(samples)[0].loss_percent == 0.0
    restarted = (sample(0, 0, 0), sample(10, 40, 20, downs=1), sample(20, 80, 60, downs=1))
    assert measured(restarted)[0].loss_percent == 0.0
    flapping = (sample(0, 0, 0), sample(10, 40, 20, downs=1), sample(20, 80, 40, downs=2))
    assert measured(flapping)[0].loss_percent == pytest.approx(48.8, abs=0.1)
