"""Tests that a network change is kept only if every host that answered before answers again."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.host_network.rollback import CONFIRM_S, SETTLE_S, Reachability, Trial, Verdict

ALONE = Reachability()
AMONG = Reachability(frozenset({"n2", "n3"}), quorate=True, gateway=True)


def test_other_nodes_must_answer_without_a_break_until_corosync_would_have_noticed() -> None:
    trial = Trial(AMONG, remote=False).observe(AMONG, 1)
    assert trial.verdict is Verdict.WAIT
    trial = trial.observe(Reachability(frozenset({"n2"}), quorate=True, gateway=True), 3)
    assert (trial.verdict, trial.reason) == (Verdict.WAIT, "no answer from n3")
    trial = trial.observe(AMONG, 4).observe(AMONG, 4 + SETTLE_S - 0.1)
    assert trial.verdict is Verdict.WAIT, "the wait starts when all hosts answer again"
    trial = trial.observe(AMONG, 4 + SETTLE_S)
    assert trial.verdict is Verdict.KEEP
    assert trial.reason == "the node is reachable: n2, n3 answer, the default gateway answers"


@pytest.mark.parametrize(
    ("now", "message"),
    [
        (Reachability(frozenset(), quorate=True, gateway=True), "no answer from n2, n3"),
        (Reachability(AMONG.nodes, quorate=False, gateway=True), "no quorum"),
        (Reachability(AMONG.nodes, quorate=True, gateway=False), "no answer from the default gateway"),
        (Reachability(), "no answer from n2, n3, no quorum, no answer from the default gateway"),
    ],
)
def test_a_host_that_stays_silent_causes_a_rollback(now: Reachability, message: str) -> None:
    trial = Trial(AMONG, remote=False).observe(now, CONFIRM_S - 1)
    assert trial.verdict is Verdict.WAIT
    trial = trial.observe(now, CONFIRM_S)
    assert trial.verdict is Verdict.ROLL_BACK
    assert trial.reason == f"the node was not reachable again within 60 s: {message}"


def test_a_remote_caller_must_confirm() -> None:
    trial = Trial(ALONE, remote=True).observe(ALONE, 1)
    assert (trial.verdict, trial.reason) == (Verdict.WAIT, "no request from the client that made the change")
    assert trial.observe(ALONE, CONFIRM_S).verdict is Verdict.ROLL_BACK
    confirmed = trial.record_confirmation().observe(ALONE, 2)
    assert (confirmed.verdict, confirmed.reason) == (
        Verdict.KEEP,
        "the node is reachable: the client that made the change is connected",
    )


def test_a_host_that_was_silent_before_need_not_answer() -> None:
    assert Trial(Reachability(gateway=False), remote=False).observe(ALONE, 0).verdict is Verdict.KEEP
    one_off = Reachability(frozenset({"n2"}), quorate=False)
    trial = Trial(one_off, remote=False).observe(one_off, 0).observe(one_off, SETTLE_S)
    assert trial.verdict is Verdict.KEEP


def test_with_no_host_to_check_the_change_is_kept_and_that_is_reported() -> None:
    assert "no other node, gateway or client" in Trial(ALONE, remote=False).observe(ALONE, 0).reason


PROBES = st.builds(Reachability, st.frozensets(st.sampled_from(["n2", "n3"])), st.booleans(), st.booleans())


@given(PROBES, st.booleans(), st.lists(st.tuples(PROBES, st.booleans(), st.floats(0.1, 9)), max_size=40))
def test_it_is_never_kept_while_something_that_answered_is_silent_and_always_decided(
    before: Reachability, remote: bool, observations: list[tuple[Reachability, bool, float]]
) -> None:
    trial, clock = Trial(before, remote), 0.0
    for now, confirmed, later in [*observations, (Reachability(), False, CONFIRM_S)]:
        clock += later
        trial = (trial.record_confirmation() if confirmed else trial).observe(now, clock)
        if trial.verdict is Verdict.KEEP:
            assert before.nodes <= now.nodes and before.quorate <= now.quorate
            assert before.gateway <= now.gateway and (trial.confirmed or not remote)
        if trial.verdict is not Verdict.WAIT:
            return
    raise AssertionError("it was never decided")
