"""Tests the scheduling of replication jobs."""

from __future__ import annotations

import pytest

from kvorum.core.calendar_event import CalendarEvent
from kvorum.replication.jobs.schedule import (
    FIRST_RETRY_S,
    MAX_AT_ONCE,
    Changed,
    Configured,
    Ended,
    Requested,
    State,
    TargetBack,
    Tick,
    keeps_waiting,
    step,
)

NOON = 1_800_000_000.0  # a full minute
EVERY_MINUTE = CalendarEvent.parse("*:*")
EVERY_SECOND = CalendarEvent.parse("*:*:*")
ENDS = (Ended("100-0", sync=NOON), Ended("100-0", error="no route"), Ended("100-0", error="busy", busy=True))


def initial_state(event: CalendarEvent = EVERY_MINUTE, ids: tuple[str, ...] = ("100-0",)) -> State:
    state, started = step(State(), Configured(dict.fromkeys(ids, event)), NOON)
    assert started == ids[:MAX_AT_ONCE]
    return state


def test_a_new_job_runs_at_once_and_then_by_its_schedule() -> None:
    state, _ = step(initial_state(), Ended("100-0", sync=NOON), NOON + 2)
    assert state.jobs["100-0"].last_sync == NOON and state.jobs["100-0"].duration == 2
    assert step(state, Tick(), NOON + 59)[1] == ()
    assert step(state, Tick(), NOON + 60)[1] == ("100-0",)


def test_a_job_keeps_its_interval_in_the_repeated_hour(summer_time_ends: float) -> None:
    state, _ = step(State(), Configured({"100-0": EVERY_MINUTE}), summer_time_ends)
    state, started = step(state, Ended("100-0", sync=summer_time_ends), summer_time_ends + 2)
    assert (started, state.jobs["100-0"].due) == ((), summer_time_ends + 60)


def test_a_job_never_runs_twice_at_once() -> None:
    state = initial_state(EVERY_SECOND)
    for after in range(1, 10):
        state, started = step(state, Tick(), NOON + after)
        assert started == ()


def test_the_times_that_a_run_has_missed_are_made_up_by_one_run() -> None:
    state, started = step(initial_state(), Ended("100-0", sync=NOON), NOON + 200)
    assert started == ("100-0",)
    state, started = step(state, Ended("100-0", sync=NOON + 200), NOON + 202)
    assert started == () and state.jobs["100-0"].due == NOON + 240


@pytest.mark.parametrize("end", ENDS)
def test_a_request_during_a_run_starts_another_one(end: Ended) -> None:
    state, started = step(initial_state(), Requested("100-0"), NOON + 1)
    assert started == ()
    state, _ = step(state, Configured({"100-0": CalendarEvent.parse("yearly")}), NOON + 1.5)
    state, started = step(state, end, NOON + 2)
    assert started == ("100-0",)
    assert step(state, end, NOON + 3)[1] == ()


def test_no_scheduled_run_follows_a_requested_one_at_once() -> None:
    """A migration requests a run, and needs the replica's volumes right afterwards.

    A scheduled run at that moment would open the volumes again.
    """
    state, _ = step(initial_state(EVERY_SECOND), Ended("100-0", sync=NOON), NOON + 0.2)
    state, _ = step(state, Requested("100-0"), NOON + 0.8)
    state, started = step(state, Ended("100-0", sync=NOON + 0.8), NOON + 1.9)
    assert started == ()
    state, started = step(state, Tick(), NOON + 2.8)
    assert started == () and step(state, Tick(), NOON + 3)[1] == ("100-0",)


@pytest.mark.parametrize("end", ENDS)
def test_a_job_that_is_removed_during_its_run_does_not_start_again(end: Ended) -> None:
    state, _ = step(initial_state(EVERY_SECOND), Requested("100-0"), NOON + 1)
    state, _ = step(state, Configured({}), NOON + 1)
    assert step(state, end, NOON + 9) == (State(), ())
    state, started = step(state, Configured({"100-0": EVERY_SECOND}), NOON + 2)
    assert started == () and step(state, end, NOON + 9)[1] == ("100-0",)


def test_a_failed_job_is_retried_with_a_growing_delay() -> None:
    state, now, pauses = initial_state(EVERY_SECOND), NOON, []
    for _ in range(9):
        state, started = step(state, Ended("100-0", error="no route"), now)
        assert started == ()
        due = state.jobs["100-0"].due
        assert due is not None
        pauses.append(due - now)
        state, started = step(state, Tick(), now := due)
        assert started == ("100-0",)
    assert pauses == [5, 10, 20, 40, 80, 160, 300, 300, 300]
    state, _ = step(state, Ended("100-0", sync=now), now)
    assert (state.jobs["100-0"].failures, state.jobs["100-0"].error) == (0, "")


def test_a_failed_job_is_tried_at_once_when_its_target_is_back() -> None:
    state, now = initial_state(EVERY_MINUTE, ("100-0", "101-0")), NOON
    state, _ = step(state, Ended("101-0", sync=now), now)
    for _ in range(9):
        state, _ = step(state, Ended("100-0", error="no route"), now)
        now = state.jobs["100-0"].due or 0.0
        state, _ = step(state, Tick(), now)
    state, _ = step(state, Ended("100-0", error="no route"), now)
    state, _ = step(state, Ended("101-0", sync=now), now)
    state, started = step(state, TargetBack(("100-0", "101-0")), now + 1)
    assert started == ("100-0",), "the other one has not failed"
    # The target may need some more seconds before it answers.
    state, _ = step(state, Ended("100-0", error="no route"), now + 2)
    assert state.jobs["100-0"].due == now + 2 + FIRST_RETRY_S and state.jobs["100-0"].failures == 11


def test_a_job_catches_up_after_its_targets_return_unless_it_keeps_failing() -> None:
    state, _ = step(initial_state(), Ended("100-0", error="refused"), NOON)
    assert not state.jobs["100-0"].is_catching_up
    state, _ = step(state, TargetBack(("100-0",)), NOON + 1)
    assert not step(state, Ended("100-0", sync=NOON), NOON + 2)[0].jobs["100-0"].is_catching_up
    during_runs = []
    for now in range(100, 500, 100):
        during_runs.append(state.jobs["100-0"].is_catching_up)
        state, _ = step(state, Ended("100-0", error="no space"), NOON + now)
        assert not state.jobs["100-0"].is_catching_up, "a new error counts"
        state, _ = step(state, Tick(), NOON + now + 90)
    assert during_runs == [True, True, True, False]


def test_the_backoff_is_reset_if_the_target_returns_during_a_run() -> None:
    state, now = initial_state(), NOON
    for _ in range(6):
        state, _ = step(state, Ended("100-0", error="no route"), now)
        now = state.jobs["100-0"].due or 0.0
        state, _ = step(state, Tick(), now)
    state, started = step(state, TargetBack(("100-0",)), now)
    assert started == ()
    state, _ = step(state, Ended("100-0", error="no answer"), now)
    assert state.jobs["100-0"].due == now + FIRST_RETRY_S


def test_the_job_that_waits_longest_goes_first() -> None:
    ids = tuple(f"{100 + n}-0" for n in range(MAX_AT_ONCE + 2))
    state = initial_state(EVERY_SECOND, ids)
    state, started = step(state, Ended("100-0", sync=NOON), NOON + 5)
    assert started == (ids[MAX_AT_ONCE],)


def test_a_clock_that_is_set_back_delays_no_job() -> None:
    state, _ = step(initial_state(), Ended("100-0", sync=NOON), NOON + 2)
    state, started = step(state, Tick(), NOON - 3600)
    assert started == () and state.jobs["100-0"].due == NOON - 3540


def test_a_job_runs_at_once_when_it_is_asked_for_and_ends_with_its_configuration() -> None:
    state, _ = step(initial_state(), Ended("100-0", sync=NOON), NOON + 2)
    assert step(state, Requested("100-0"), NOON + 3)[1] == ("100-0",)
    assert step(state, Configured({}), NOON + 3)[0].jobs == {}


def test_a_busy_guest_is_no_failure() -> None:
    state = initial_state(EVERY_MINUTE)
    for now in (NOON, NOON + 5, NOON + 10):
        state, _ = step(state, Ended("100-0", error="busy", busy=True), now)
        assert (state.jobs["100-0"].failures, state.jobs["100-0"].due) == (0, now + 5)
        state, started = step(state, Tick(), now + 5)
        assert started == ("100-0",)


@pytest.mark.parametrize(("jobs", "duration_s"), [(20, 0.8), (7, 2.7)])
def test_many_frequent_jobs_of_one_node_stay_recent(jobs: int, duration_s: float) -> None:
    """The jobs run every 5 s on a busy node.

    With 7 jobs of 2.7 s each, some runs end only after the job's next run is due.
    """
    schedule = CalendarEvent.parse("*:*:0/5")
    ids = [f"{100 + number}-0" for number in range(jobs)]
    state, started = step(State(), Configured(dict.fromkeys(ids, schedule)), NOON)
    ends, oldest = dict.fromkeys(started, NOON + duration_s), 0.0
    for tenth in range(1, 600):
        now = NOON + tenth / 10
        for id in [id for id, end in ends.items() if end <= now]:
            started_at = ends.pop(id) - duration_s
            state, more = step(state, Ended(id, sync=started_at), now)
            ends |= dict.fromkeys(more, now + duration_s)
        state, more = step(state, Tick(), now)
        ends |= dict.fromkeys(more, now + duration_s)
        if tenth > 100:
            oldest = max(oldest, *(now - job.last_sync for job in state.jobs.values()))
    assert oldest < 10


@pytest.mark.parametrize("end", ENDS)
def test_the_jobs_of_one_guest_take_turns(end: Ended) -> None:
    """Only one run can read a guest's disks, so a second one would fail."""
    ids = ("100-0", "100-1", "100-2", "1000-0", "101-0", "102-0")
    state, started = step(State(), Configured(dict.fromkeys(ids, EVERY_SECOND)), NOON)
    assert started == ("100-0", "1000-0", "101-0", "102-0"), "a job that waits for its turn takes no slot"
    state, started = step(state, end, NOON + 9)
    assert started == ("100-1",)
    state, _ = step(state, Configured(dict.fromkeys(ids[:3], EVERY_SECOND)), NOON + 9)
    state, started = step(state, Ended("101-0", sync=NOON), NOON + 10)
    assert started == () and step(state, Requested("100-2"), NOON + 10)[1] == ()
    assert step(state, Ended("100-1", sync=NOON + 9), NOON + 11)[1] == ("100-2",)


def test_a_failing_job_does_not_hold_up_the_other_job_of_its_guest() -> None:
    """Each retry may wait for minutes for a target that does not answer."""
    state, _ = step(State(), Configured(dict.fromkeys(("100-0", "100-1"), EVERY_MINUTE)), NOON)
    state, _ = step(state, Ended("100-0", error="no answer"), NOON + 1)
    state, _ = step(state, Ended("100-1", sync=NOON + 1), NOON + 2)
    state, started = step(state, Tick(), NOON + 6)
    assert started == ("100-0",) and step(state, Tick(), NOON + 60)[1] == ("100-1",)


@pytest.mark.parametrize("during_run", [False, True])
def test_a_change_of_the_guest_starts_one_run_outside_the_schedule(during_run: bool) -> None:
    change, end = Changed({"100-0"}), Ended("100-0", sync=NOON)
    state, _ = step(initial_state(), change if during_run else end, NOON + 1)
    state, started = step(state, end if during_run else change, NOON + 2)
    assert started == ("100-0",) and state.jobs["100-0"].on_change
    state, _ = step(state, Ended("100-0", error="busy", busy=True), NOON + 3)
    state, started = step(state, Tick(), NOON + 3 + FIRST_RETRY_S)
    assert started == ("100-0",) and state.jobs["100-0"].on_change, "its retry is no scheduled run either"
    state, _ = step(state, end, NOON + 10)
    assert step(state, Tick(), NOON + 59)[1] == ()
    assert not step(state, Tick(), NOON + 60)[0].jobs["100-0"].on_change


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("during_run", [False, True])
def test_a_job_with_another_target_forgets_its_results_and_runs_at_once(end: Ended, during_run: bool) -> None:
    moved = Configured({"100-0": EVERY_MINUTE}, {"100-0": "n3"})
    state, _ = step(initial_state(), moved if during_run else end, NOON + 1)
    state, started = step(state, end if during_run else moved, NOON + 2)
    job = state.jobs["100-0"]
    assert started == ("100-0",) and (job.last_sync, job.failures, job.error) == (0, 0, "")


def test_long_runs_hold_up_no_job_of_another_guest() -> None:
    ids = tuple(f"{100 + n}-0" for n in range(MAX_AT_ONCE + 2))
    state = initial_state(ids=ids)
    assert step(state, Tick(ids[:1]), NOON + 1)[1] == step(state, Tick(), NOON + 9)[1] == ()
    assert step(state, Tick(ids[:1]), NOON + 9)[1] == (ids[MAX_AT_ONCE],)


def test_a_long_run_makes_way_for_a_job_of_its_guest_unless_that_fails() -> None:
    state, _ = step(State(), Configured(dict.fromkeys(("100-0", "100-1"), EVERY_MINUTE)), NOON)
    assert keeps_waiting(state, "100-0", NOON)
    state, started = step(state, Ended("100-0", error="no route"), NOON + 1)
    assert started == ("100-1",) and not keeps_waiting(state, "100-1", NOON + 99)
    assert keeps_waiting(step(state, TargetBack(["100-0"]), NOON + 99)[0], "100-1", NOON + 99)
