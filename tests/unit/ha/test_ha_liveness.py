"""Tests heartbeats, leases and the detection of lost nodes."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from kvorum.ha.daemons.cluster import DeviceVote
from kvorum.ha.fencing.ballots import Ballot, Ballots
from kvorum.ha.fencing.heartbeat import Incarnation
from kvorum.ha.fencing.jitter import MAX_S, Jitter
from kvorum.ha.fencing.liveness import Liveness
from kvorum.ha.fencing.timing import FAST, Timing, announced_timing
from kvorum.ha.manager.crm import Owner, Record, StoredState, observe_node, write
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Facts
from kvorum.ha.model import ManagerStatus, NodeState, Resource, State, Status
from kvorum.store.api import Member, Membership

VOTES = {"n1": 1, "n2": 1, "n3": 1}
TIMING = Timing()


def start(name: str, now: float = 0.0, records: dict[str, int] | None = None) -> Liveness:
    return Liveness(name, Incarnation(1, 1), [Ballot(1, VOTES)], TIMING, records or {}, now)


def exchange(nodes: list[Liveness], now: float) -> None:
    """Lets all nodes exchange heartbeats twice, so that the second round acknowledges the first."""
    for _ in range(2):
        for heartbeat in [node.beat(now, idle=False) for node in nodes]:
            for node in nodes:
                node.receive_beat(heartbeat, now)


def test_a_lease_needs_a_majority_and_runs_from_the_heartbeat_on() -> None:
    n1, n2 = start("n1"), start("n2")
    n1.beat(10.0, idle=False)
    assert not n1.lease.holds(10.0)
    exchange([n1, n2], 11.0)
    assert n1.lease.until == 11.0 + TIMING.lease
    assert not n1.lease.holds(16.0)


def certain(node: Liveness, other: str, now: float) -> float:
    """Returns the seconds until ``node`` can be sure that the node ``other`` has been reset."""
    return node.beat(now, idle=True).reports[other].reset_in_s


def test_a_node_with_a_short_lease_is_waited_for_less_once_its_usual_lease_has_ended() -> None:
    n1, n2 = start("n1"), start("n2")
    exchange([n1, n2], 1.0)
    assert (n1.lease.until, n1.lease.watchdog) == (1.0 + TIMING.lease, TIMING.watchdog)
    for now in (2.0, 9.0):
        for _ in range(2):
            n2.receive_beat(n1.beat(now, idle=False, timing=FAST), now)
            n1.receive_beat(n2.beat(now, idle=True), now)
        # In the first round, the normal lease from the earlier heartbeat has not expired yet.
        assert certain(n2, "n1", now) == pytest.approx(max(1.0 + TIMING.fenced - now, FAST.fenced))
    assert (n1.lease.until, n1.lease.watchdog) == (9.0 + FAST.lease, FAST.watchdog)


def test_an_armed_watchdog_keeps_its_timeout_when_the_lease_gets_longer() -> None:
    assert (
        announced_timing(TIMING, fast=False, armed=FAST.watchdog).fenced
        == TIMING.lease + FAST.watchdog + TIMING.margin
    )


def test_short_times_need_heartbeats_that_are_confirmed_in_time() -> None:
    jitter = Jitter()
    jitter.record_delay(0.0, 0.1)
    assert "less than two minutes" in jitter.obstacle()
    for minute in range(1, 4):
        jitter.record_delay(minute * 60.0, 0.1)
    jitter.record_delay(200.0, 9.0)  # an outage
    assert jitter.obstacle() == ""
    jitter.record_delay(240.0, MAX_S + 0.5)
    assert "up to 1.2 s late" in jitter.obstacle()


def test_short_times_need_two_to_three_minutes_of_heartbeats() -> None:
    for first in range(60):
        jitter = Jitter()
        for second in range(120):
            jitter.record_delay(first + second, 0.1)
        assert "less than two minutes" in jitter.obstacle(), first
        for second in range(120, 181):
            jitter.record_delay(first + second, 0.1)
        assert jitter.obstacle() == "", first


def test_echoes_of_an_earlier_incarnation_renew_no_lease() -> None:
    n1, n2 = start("n1"), start("n2")
    exchange([n1, n2], 1.0)
    restarted = Liveness("n1", Incarnation(2, 1), [Ballot(1, VOTES)], TIMING, {}, 0.0)
    restarted.beat(2.0, idle=False)
    restarted.receive_beat(n2.beat(2.0, idle=False), 2.0)
    assert not restarted.lease.holds(2.0)


def test_a_node_with_a_fencing_record_gets_no_echo_until_the_deletion_is_acknowledged() -> None:
    n1, n2 = start("n1"), start("n2")
    n2.apply_records({"n1": 7})
    exchange([n1, n2], 1.0)
    assert not n1.lease.holds(1.0)
    n2.apply_records({})
    exchange([n1, n2], 2.0)
    assert not n1.lease.holds(2.0)
    assert n2.question is not None
    n2.answer(n2.question, 9)
    exchange([n1, n2], 3.0)
    assert n1.lease.holds(3.0)


def test_a_fencing_record_is_obeyed_after_a_restart_of_the_daemon() -> None:
    n1, n2 = start("n1"), start("n2", records={"n1": 7})
    exchange([n1, n2], 1.0)
    assert not n1.lease.holds(1.0)


def test_the_lrm_acts_only_on_acknowledged_records() -> None:
    n1, n2 = start("n1"), start("n2")
    exchange([n1, n2], 1.0)
    assert not n1.may_act(1.0, version=5)
    question = n1.question
    assert question is not None
    n1.answer(question, 5)
    assert n1.may_act(1.0, version=5)
    assert not n1.may_act(1.0, version=6)
    n1.beat(9.0, idle=False)
    exchange([n1, n2], 9.0)
    assert not n1.may_act(9.0, version=5), "the daemon was paused: what it read may be old"


@pytest.mark.parametrize("had_a_lease", [False, True])
def test_a_node_that_gets_a_lease_reads_the_store_again(had_a_lease: bool) -> None:
    n1, n2 = start("n1"), start("n2")
    if had_a_lease:
        exchange([n1, n2], 1.0)
    assert n1.question is not None
    n1.answer(n1.question, 5)
    for now in range(2, 20):
        n1.beat(float(now), idle=True)
    exchange([n1, n2], 20.0)
    assert n1.lease.holds(20.0)
    assert not n1.may_act(20.0, version=5), "its guests may have been taken over meanwhile"
    assert n1.question is not None
    n1.answer(n1.question, 5)
    exchange([n1, n2], 21.0)
    assert n1.may_act(21.0, version=5)


def test_with_a_quorum_device_an_acknowledged_transaction_renews_the_lease_of_a_lone_node() -> None:
    n1 = Liveness("n1", Incarnation(1, 1), [Ballot(1, {"n1": 1, "n2": 1}, 1)], TIMING, {}, 0.0)
    for now in range(1, 30):
        n1.beat(float(now), idle=False)
        if question := n1.question:
            n1.answer(question, 1)
        assert n1.lease.holds(now + 0.5) or now < 3
    n1.apply_records({"n1": 7})
    for now in range(30, 40):
        n1.beat(float(now), idle=False)
        if question := n1.question:
            n1.answer(question, 1)
    assert not n1.lease.holds(40.0), "a node with a fencing record must not get a lease"


def test_without_a_quorum_device_transactions_renew_no_lease() -> None:
    n1 = start("n1")
    for now in range(1, 9):
        n1.beat(float(now), idle=False)
        if question := n1.question:
            n1.answer(question, 1)
    assert not n1.lease.holds(8.0)


MEMBERS = (Member("n1", 1, "", True), Member("n2", 2, "", False))
TWO = Ballot(1, {"n1": 1, "n2": 1}, 1)


def test_the_device_votes_for_a_side_since_the_store_has_settled() -> None:
    vote = DeviceVote()
    vote.update_membership(Membership("c", MEMBERS, True, 1), TWO, 10.0)
    assert vote.since is None, "the members still compare their states"
    vote.update_membership(Membership("c", MEMBERS, False, 2), TWO, 11.0)
    vote.update_membership(Membership("c", MEMBERS, True, 3, settled=True), TWO, 15.0)
    vote.update_membership(Membership("c", MEMBERS, True, 4, settled=True), TWO, 16.0)
    assert vote.since == 15.0
    vote.update_membership(Membership("c", MEMBERS, True, 9, settled=True), TWO, 30.0)
    assert vote.since == 30.0, "a membership in between was missed: the vote may have been elsewhere"
    both = tuple(replace(member, online=True) for member in MEMBERS)
    vote.update_membership(Membership("c", both, True, 10, settled=True), TWO, 31.0)
    assert vote.since is None


def test_a_quorum_device_that_answers_too_late_is_refused() -> None:
    with pytest.raises(
        ValueError, match=r"The QDevice removes a silent node after 10 s.*quorum.device.timeout"
    ):
        Timing(qdevice=10)


def lost_node(seconds: float) -> tuple[StoredState, list[Liveness]]:
    """Returns the state of a cluster in which n3 runs a guest, and the ``Liveness`` of n1 and n2.

    n3 sent its last heartbeat at the time ``100 - seconds``.
    """
    nodes = [start(name) for name in ("n1", "n2", "n3")]
    exchange(nodes, 100.0 - seconds)
    stored = StoredState(
        2,
        ManagerStatus(
            {"vm:1": Status(State.STARTED, "n3", "1", seen=True)}, {"n3": NodeState.ONLINE}, number=1
        ),
        2,
        {},
        {"vm:1": Owner("n3", 1)},
    )
    return stored, nodes[:2]


def test_a_takeover_waits_for_the_lease_and_expects_all_versions() -> None:
    stored, nodes = lost_node(11.0)
    resources = {"vm:1": Resource("vm:1", node="n3")}
    for node in nodes:
        node.apply_records({})
    exchange(nodes, 100.0)
    facts = Facts(
        {name: observe_node(name, stored, nodes[0].judge, ["n1", "n2"], 100.0) for name in VOTES}, resources
    )
    fence = write(decide(stored.status, facts), facts.nodes, stored, nodes[0].judge)
    assert (fence.fence, fence.move) == ({"n3": 1}, {})

    stored = StoredState(3, fence.status or stored.status, 3, {"n3": Record(3, 1)}, stored.owners)
    for node in nodes:
        node.apply_records({"n3": 3})
    for now, moves in ((100.5, {}), (101.5, {"vm:1": "n1"})):
        exchange(nodes, now)
        facts = Facts(
            {name: observe_node(name, stored, nodes[0].judge, ["n1", "n2"], now) for name in VOTES}, resources
        )
        written = write(decide(stored.status, facts), facts.nodes, stored, nodes[0].judge)
        assert written.move == moves
    assert (written.status_version, written.record_versions, written.owner_versions) == (
        3,
        {"n3": 3},
        {"vm:1": 1},
    )


def test_only_a_boot_that_had_no_lease_proves_that_a_lost_node_restarted() -> None:
    n1, n2, n3 = start("n1"), start("n2"), start("n3")
    exchange([n1, n2, n3], 1.0)
    rebooted = Liveness("n3", Incarnation(2, 1), [Ballot(1, VOTES)], TIMING, {}, 0.0)
    exchange([n2, rebooted], 2.0)  # n1 does not learn of the reboot
    for node in (n1, n2):
        node.apply_records({"n3": 7})
    exchange([n1, n2], 6.0)
    n1.receive_beat(rebooted.beat(6.0, idle=False), 6.0)
    assert rebooted.lease.holds(6.0)
    assert not n1.judge.restarted("n3", 7, ["n1", "n2"])
    restarted = Liveness("n3", Incarnation(3, 1), [Ballot(1, VOTES)], TIMING, {}, 0.0)
    n1.receive_beat(restarted.beat(7.0, idle=False), 7.0)
    assert n1.judge.restarted("n3", 7, ["n1", "n2"])
    assert not n1.judge.restarted("n3", 8, ["n1", "n2"])


def test_a_change_of_votes_needs_both_majorities_until_all_nodes_know_it() -> None:
    old, new = Ballot(1, {"n1": 1, "n2": 1, "n3": 1}), Ballot(2, {"n1": 3, "n2": 1, "n3": 1})
    ballots = Ballots([old])
    ballots.add(new)
    assert not ballots.majority(["n1"])
    assert not ballots.majority(["n2", "n3"])
    assert ballots.majority(["n1", "n2"])
    for node in ("n1", "n2"):
        ballots.mark_applied(node, 2)
    assert ballots.active == (old, new)
    assert Ballots(ballots.active).active == (old, new)
    ballots.mark_applied("n3", 2)
    assert ballots.active == (new,)
    assert ballots.majority(["n1"])


def test_a_node_that_joins_is_confirmed_and_one_that_left_is_not() -> None:
    n1, n2 = start("n1"), start("n2")
    four = Liveness("n4", Incarnation(1, 1), [Ballot(2, {"n1": 1, "n2": 1, "n4": 1})], TIMING, {}, 0.0)
    exchange([n1, n2, four], 1.0)
    assert not four.lease.holds(1.0)
    for node in (n1, n2):
        node.apply_ballot(Ballot(2, {"n1": 1, "n2": 1, "n4": 1}), 1.0)
    exchange([n1, n2, four], 2.0)
    assert four.lease.holds(2.0)
    n3 = start("n3")
    exchange([n1, n2, n3], 3.0)
    assert not n3.lease.holds(3.0)


def test_a_node_that_sends_heartbeats_keeps_its_resources_unless_it_runs_none() -> None:
    n1, n2, n3 = (start(name) for name in ("n1", "n2", "n3"))
    for idle in (False, True):
        for now in range(1, 6):
            beats = [n1.beat(now, idle=False), n2.beat(now, idle=False), n3.beat(now, idle=idle)]
            for node in (n1, n2):
                for heartbeat in beats:
                    node.receive_beat(heartbeat, now)
        assert n1.judge.silent("n3", ["n1", "n2"], 5.0) == idle
