"""Tests HA's decisions for a guest whose local disk is missing or damaged while its node is up."""

from __future__ import annotations

import math
from dataclasses import replace

import pytest

from kvorum.guests.placement.affinity import Constraints, NodeAffinity
from kvorum.ha.agent import Action, Agent, Job, finish, plan
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Decisions, Facts, Lock, Takeover
from kvorum.ha.manager.status_file import parse_status, render_status
from kvorum.ha.model import (
    FailedDisk,
    ManagerStatus,
    Mode,
    Move,
    Node,
    NodeState,
    Request,
    Resource,
    Result,
    State,
    Status,
)

SID = "vm:1"


class Guest:
    """A guest that runs on n1, and the manager's record of it."""

    def __init__(self, **resource: object) -> None:
        self.resource = replace(Resource(SID, node="n1", copies={"n2": 1.0, "n3": 2.0}), **resource)
        self.now, self.rules = 0.0, Constraints()
        self.nodes = {name: Node(name) for name in ("n1", "n2", "n3")}
        entry = Status(State.STARTED, "n1", "first", seen=True, running=True)
        self.record = ManagerStatus({SID: entry}, dict.fromkeys(self.nodes, NodeState.ONLINE))

    @property
    def status(self) -> Status:
        return self.record.resources[SID]

    def report(self, result: Result | None, disk: FailedDisk | None = None) -> Decisions:
        """Let the guest's node report a result for its current order, and the manager decide."""
        results = {self.status.uid: result} if result else {}
        nodes = {name: replace(node, results=results) for name, node in self.nodes.items()}
        resource = self.resource.with_failed_disk(disk, self.status)
        decisions = decide(self.record, Facts(nodes, {SID: resource}, self.rules, now=self.now))
        self.record = parse_status(render_status(decisions.status, "n1", 0))
        for takeover in decisions.takeovers:
            self.resource = replace(self.resource, node=takeover.target)
        return decisions

    def fail(self) -> list[str]:
        """Report the damage, and confirm that the guest is off. Returns the targets of the takeovers."""
        assert self.report(Result.DAMAGED).takeovers == ()
        return [takeover.target for takeover in self.report(Result.OK).takeovers]


def test_the_damage_is_reported_after_max_restart() -> None:
    guest, agent = Guest(max_restart=2), Agent("n1")
    resources = {SID: guest.resource}
    for _ in range(3):
        assert not agent.results
        agent, (job,) = plan(agent, guest.record, resources, ())
        agent = finish(agent, job, False, resources, damaged=True)
    assert plan(agent, guest.record, resources, ()) == (agent, [])
    assert agent.results == {"first": Result.DAMAGED}


def test_the_guest_fails_over_only_after_its_node_has_confirmed_that_it_stays_off() -> None:
    guest = Guest()
    assert guest.report(Result.DAMAGED).takeovers == guest.report(None).takeovers == ()
    assert plan(Agent("n1"), guest.record, {SID: guest.resource}, ())[0].results == {
        guest.status.uid: Result.OK
    }
    assert guest.report(Result.OK).takeovers == (Takeover(SID, "n1", "n3", Lock.NONE, 2.0, is_damaged=True),)
    guest.report(Result.OK)
    assert (guest.status.node, guest.status.running, guest.status.avoided_nodes) == ("n3", True, ("n1",))


def test_a_start_that_a_restarted_daemon_has_begun_ends_the_failover() -> None:
    guest = Guest()
    guest.report(Result.DAMAGED)
    uid, resources = guest.status.uid, {SID: guest.resource}
    confirmed = Agent("n1", results={uid: Result.OK})
    assert plan(confirmed, guest.record, resources, (), busy={SID}) == (Agent("n1"), [])
    agent, jobs = plan(confirmed, guest.record, resources, {SID})
    assert not jobs and guest.report(agent.results[uid]).takeovers == ()
    assert (guest.status.state, guest.status.node) == (State.STARTED, "n1")


@pytest.mark.parametrize(
    "change", [{"request": Request.STOPPED}, {"lock": "rollback"}, {"node": "n2"}, {"copies": {}}]
)
def test_a_change_before_the_confirmation_ends_the_failover(change: dict[str, object]) -> None:
    guest = Guest()
    guest.report(Result.DAMAGED)
    guest.resource = replace(guest.resource, **change)
    assert guest.report(Result.OK).takeovers == ()


@pytest.mark.parametrize(
    ("resource", "reason"),
    [
        ({"copies": {}}, "No other node that is online has a complete replica"),
        ({"lags": {"n2": 90.0, "n3": 70.0}, "max_replica_age": 60}, "on n3 is 70 s behind"),
        ({"lags": {"n2": 0.1, "n3": 9.0}, "max_replica_age": 0}, "on n2 is 1 s behind"),
        (
            {"lags": {"n2": 0.1, "n3": 9.0}, "max_replica_age": 0, "is_sync_limit": True},
            "on n2 is not in sync, and a guest with a synchronous job accepts no loss unless",
        ),
        ({"max_relocate": 0}, "max_relocate is 0"),
    ],
)
def test_the_status_says_why_the_guest_does_not_fail_over(resource: dict[str, object], reason: str) -> None:
    guest = Guest(**resource)
    assert guest.fail() == [] and guest.status.state is State.ERROR
    assert reason in guest.report(None).waiting[SID].sentence


def test_a_guest_whose_disks_are_on_another_node_does_not_count_as_damaged() -> None:
    """Somebody has moved its configuration, so it may still run on the node with its disks."""
    assert Guest(copies={"n2": 1.0, "n3": math.inf}).fail() == []


def test_the_guest_fails_over_when_the_node_with_its_replica_is_back() -> None:
    guest = Guest(copies={})
    assert guest.fail() == []
    guest.resource = replace(guest.resource, copies={"n2": 1.0})
    guest.report(None)
    assert plan(Agent("n1"), guest.record, {SID: guest.resource}, ())[1] == [
        Job(Action.START, SID, guest.status.uid)
    ], "its disk may have been repaired"
    assert guest.fail() == ["n2"]


def test_ha_starts_the_guest_after_an_administrator_has_recovered_it() -> None:
    guest = Guest(max_relocate=0)
    assert guest.fail() == []
    guest.resource = replace(guest.resource, node="n2")
    guest.report(None)
    assert (guest.status.state, guest.status.node) == (State.STARTED, "n2")


def test_each_replica_is_tried_once_if_the_failovers_are_undone() -> None:
    guest = Guest()
    for targets in (["n3"], ["n2"], []):
        assert guest.fail() == targets
        guest.resource = replace(guest.resource, node="n1")
        decisions = guest.report(Result.WRONG_NODE)
    assert guest.status.state is State.ERROR and "n3, n2" in decisions.waiting[SID].sentence
    guest.resource = replace(guest.resource, request=Request.DISABLED)
    guest.report(None)
    assert (guest.status.damaged, guest.status.tried_replicas) == (False, ())


def test_a_node_in_maintenance_is_the_last_resort() -> None:
    for copies, target in (({"n2": 1.0, "n3": 2.0}, "n2"), ({"n3": 2.0}, "n3")):
        guest = Guest(copies=copies)
        guest.nodes["n3"] = Node("n3", mode=Mode.MAINTENANCE)
        guest.record = replace(guest.record, maintenance=frozenset({"n3"}))
        assert guest.fail() == [target]


@pytest.mark.parametrize("sign_of_life", [[Result.OK], [Result.DAMAGED, Result.IGNORED]])
def test_the_time_of_the_first_damage_holds_until_the_guest_runs(sign_of_life: list[Result]) -> None:
    guest = Guest(copies={})
    guest.now = 100.0
    assert guest.fail() == []
    guest.now, guest.resource = 900.0, replace(guest.resource, copies={"n2": 1.0, "n3": 2.0})
    guest.report(None)
    assert guest.fail() == ["n3"]
    guest.resource = replace(guest.resource, node="n1")
    guest.report(Result.WRONG_NODE)
    assert guest.status.damaged_at == 100.0
    for result in sign_of_life:
        guest.report(result)
    assert guest.status.damaged_at == 0.0


DISK = FailedDisk("write failed")
LAGS = {"n2": 90.0, "n3": 70.0}


@pytest.mark.parametrize("result", [Result.OK, Result.FAILED], ids=["it runs", "its storage is gone"])
@pytest.mark.parametrize(
    ("resource", "targets"),
    [
        ({"lags": {"n3": 70.0}}, ["n2"]),
        ({"lags": LAGS, "max_replica_age": 80}, ["n3"]),
        ({"lags": LAGS, "max_replica_age": 60}, []),
        ({"lags": LAGS}, []),
        ({"max_relocate": 0}, []),
    ],
)
def test_a_failed_disk_costs_writes_only_within_an_explicit_limit(
    result: Result, resource: dict[str, object], targets: list[str]
) -> None:
    guest = Guest(**resource)
    decisions = guest.report(result, DISK)
    if not targets:
        assert guest.status.state is (State.STARTED if result is Result.OK else State.ERROR)
        assert "qm timeline 1" in decisions.waiting[SID].sentence
    assert [takeover.target for takeover in guest.report(Result.OK).takeovers] == targets


def test_a_running_guest_is_ended_only_while_its_disk_still_fails() -> None:
    guest = Guest()
    guest.report(Result.OK, DISK)
    situation = (Agent("n1"), guest.record, {SID: guest.resource}, {SID})
    agent, [job] = plan(*situation, busy={SID}, failed_disks={SID})
    assert job.gives_up and not finish(agent, job, True, {}).results
    agent, jobs = plan(*situation)
    assert not jobs and not guest.report(agent.results[guest.status.uid]).takeovers
    assert (guest.status.state, guest.status.failed_disk) == (State.STARTED, False)


def test_a_guest_does_not_return_to_its_failed_disk_when_its_replica_is_back() -> None:
    guest = Guest()
    guest.report(Result.OK, DISK)
    guest.resource = replace(guest.resource, copies={})
    guest.report(Result.OK)
    guest.resource = replace(guest.resource, copies={"n2": 1.0})
    for mode, state in ((Mode.RESTART, State.ERROR), (Mode.ACTIVE, State.REQUEST_STOP)):
        guest.nodes["n1"] = Node("n1", mode=mode)
        assert not guest.report(None).takeovers and guest.status.state is state
    assert [takeover.target for takeover in guest.report(Result.OK).takeovers] == ["n2"]


def homebound() -> Guest:
    """Returns a guest whose rule prefers n1, and which HA does not fail over by itself."""
    guest = Guest(max_relocate=0)
    guest.rules = Constraints({SID: NodeAffinity("home", frozenset({SID}), {"n1": 1})})
    return guest


def recover_on_n2(guest: Guest) -> None:
    """Do what ``pvesr recover`` does. It ends the guest first, and n1 then reports no failed disk."""
    guest.report(Result.OK)
    guest.resource = replace(guest.resource, node="n2", copies={"n1": 1.0, "n3": 2.0})
    guest.report(Result.WRONG_NODE)


@pytest.mark.parametrize(
    ("result", "disk"),
    [(Result.OK, DISK), (Result.FAILED, DISK), (Result.DAMAGED, None)],
    ids=["it runs", "its storage is gone", "it can't start"],
)
def test_a_rule_does_not_return_a_recovered_guest_to_its_failed_disk(
    result: Result, disk: FailedDisk | None
) -> None:
    guest = homebound()
    guest.report(result, disk)
    recover_on_n2(guest)
    for on_n2 in (None, Result.OK, Result.OK):
        guest.report(on_n2)
        assert (guest.status.state, guest.status.node) == (State.STARTED, "n2")

    guest.nodes["n1"] = Node("n1", mode=Mode.MAINTENANCE)  # the disk is replaced
    guest.record = replace(guest.record, maintenance=frozenset({"n1"}))
    guest.report(Result.OK)
    guest.nodes["n1"], guest.record = Node("n1"), replace(guest.record, maintenance=frozenset())
    guest.report(Result.OK)
    assert (guest.status.state, guest.status.target) == (State.MIGRATE, "n1")


def test_a_rule_returns_a_guest_that_has_left_a_sound_disk() -> None:
    guest = homebound()
    recover_on_n2(guest)
    assert (guest.status.state, guest.status.target) == (State.MIGRATE, "n1")


def test_a_migration_to_the_node_of_a_failed_disk_ends_its_avoidance() -> None:
    guest = homebound()
    guest.report(Result.OK, DISK)
    recover_on_n2(guest)
    guest.report(Result.OK)
    guest.record = replace(
        guest.record, resources={SID: replace(guest.status, order=Move(State.MIGRATE, "n1"))}
    )
    guest.report(None)
    guest.resource = replace(guest.resource, node="n1", copies={"n2": 1.0})
    guest.report(Result.OK)
    assert (guest.status.node, guest.status.avoided_nodes) == ("n1", ())


def test_a_node_that_lacks_the_guest_does_not_vouch_for_its_watchdog() -> None:
    guest = Guest(node="n2")
    guest.record = replace(guest.record, resources={SID: replace(guest.status, seen=False)})
    guest.report(Result.WRONG_NODE)
    assert (guest.status.node, guest.status.seen) == ("n2", False)
    guest.report(Result.OK)
    assert guest.status.seen
