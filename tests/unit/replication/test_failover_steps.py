"""Tests the table of a failover's steps, in every situation."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace

import msgspec

from kvorum.replication.copies.failover_steps import (
    ATTEMPTS,
    LONGEST_PAUSE_S,
    Situation,
    Step,
    next_step,
    refused,
)
from kvorum.replication.records import failover
from kvorum.replication.records.record import Failover, Record

NODES = ("n1", "n2", "n3")
BEGUN = Failover(vmid=100, job="100-0", source="n1", target="n2", at=1.0, lost_s=2.0)
SWITCHED = msgspec.structs.replace(BEGUN, settled=True)


def situations() -> Iterator[Situation]:
    flags = [(False, True)] * 4
    for owner, failures, *values in itertools.product(("", *NODES), (0, ATTEMPTS), *flags):
        yield Situation("", owner, values[0], failures, *values[1:])


def steps(record: Failover, now: Situation) -> dict[str, Step]:
    by_node = {node: next_step(record, replace(now, node=node)) for node in NODES}
    return {node: step for node, step in by_node.items() if step is not Step.NOTHING}


def test_a_pending_failover_always_has_a_next_step_and_only_the_chosen_node_uses_its_replica() -> None:
    for now in situations():
        taken = steps(BEGUN, now)
        assert taken.keys() == ({now.owner} if now.owner else {*NODES}), now
        may_switch = now.owner == "n2" and now.untouched and now.failures < ATTEMPTS
        assert (Step.PROMOTE in taken.values()) == may_switch, now
        assert Step.UNDO not in taken.values() or (now.source_exists and now.untouched), now


def test_a_record_protects_the_old_disks_until_the_source_has_taken_them_over() -> None:
    for now in situations():
        if Step.FORGET in steps(SWITCHED, now).values():
            assert not now.source_exists, now
        assert all(node == "n1" for node, step in steps(SWITCHED, now).items() if step is Step.HAND_OVER)


def test_a_completed_failover_waits_only_for_the_replication_back() -> None:
    for now in situations():
        if not steps(SWITCHED, now):
            assert now.owner and now.source_exists and now.replicates_back and not now.replicated_back, now
        if now.owner:
            assert steps(msgspec.structs.replace(SWITCHED, untidy=True), now) == {now.owner: Step.TIDY}


def test_a_restore_point_that_keeps_failing_is_tried_ever_more_rarely() -> None:
    refusals = [refused(None, BEGUN, "full", 0.0)]
    for _ in range(5):
        refusals.append(refused(refusals[-1], BEGUN, "full", 0.0))
    assert [each.check_at for each in refusals] == [15, 60, 240, 960, LONGEST_PAUSE_S, LONGEST_PAUSE_S]
    assert refused(refusals[-1], msgspec.structs.replace(BEGUN, at=9.0), "full", 0.0).check_at == 15


def test_a_second_failover_keeps_the_record_of_the_first_even_if_it_is_undone() -> None:
    second = msgspec.structs.replace(BEGUN, source="n2", target="n3")
    record = Record("n2").failing_over(SWITCHED).failing_over(second)
    assert record.failovers == (second, SWITCHED)
    assert record.forgetting(second).failovers == (SWITCHED,)


def test_the_names_of_a_last_state_are_those_that_version_0_2_has_chosen() -> None:
    assert failover.fingerprint(msgspec.structs.replace(SWITCHED, untidy=True)) == "d0d709"
