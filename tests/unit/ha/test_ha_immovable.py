"""Tests that a guest that can't migrate blocks neither a maintenance nor a shutdown, and says why."""

from __future__ import annotations

from dataclasses import replace

import pytest

from kvorum.guests.placement.affinity import ResourceAffinity, Rule, compile_rules
from kvorum.guests.placement.model import Fit
from kvorum.ha.agent import Action, Agent, Leaving, Policy, finish, leave, may_end, plan
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Facts
from kvorum.ha.manager.status_file import parse_status, render_status
from kvorum.ha.model import MOVE_ATTEMPTS, ManagerStatus, Mode, Node, NodeState, Resource, State, Status
from kvorum.ha.outlook import overview
from kvorum.ha.status.reports import CrmReport, FailedJob, LrmReport, with_useful_retries

NODES = ("n1", "n2", "n3")
STUCK, FREE = "vm:100", "vm:101"
PINNED = Fit(pinned="usb0 is a device of node 'n1'.")
NO_ISO = Fit(refusals={"n2": "n2 lacks the ISO.", "n3": "n3 lacks the ISO."})


class World:
    """The manager and the LRM of n1, which runs two guests. ``failure`` ends each migration of ``STUCK``."""

    def __init__(self, fit: Fit, failure: FailedJob | None = None, rules: tuple[Rule, ...] = ()) -> None:
        self.resources = {STUCK: Resource(STUCK, node="n1", fit=fit), FREE: Resource(FREE, node="n1")}
        started = {sid: Status(State.STARTED, "n1", sid, seen=True, running=True) for sid in self.resources}
        self.record = ManagerStatus(started, dict.fromkeys(NODES, NodeState.ONLINE))
        self.agent, self.running = Agent("n1"), {STUCK, FREE}
        self.failure, self.rules, self.now, self.attempts = failure, compile_rules(rules, NODES), 1000.0, 0

    def run(self, seconds: int) -> None:
        for _ in range(seconds):
            self.now += 1
            self.agent, jobs = plan(self.agent, self.record, self.resources, self.running)
            reported = dict(self.resources)
            for job in jobs:
                fails = job.action is Action.MIGRATE and job.sid == STUCK and self.failure is not None
                self.attempts += job.action is Action.MIGRATE and job.sid == STUCK
                if fails:
                    reported[STUCK] = with_useful_retries(reported[STUCK], self.failure)
                else:
                    self.running.discard(job.sid)
                    moved = replace(self.resources[job.sid], node=job.target or "n1")
                    self.resources[job.sid] = reported[job.sid] = moved
                self.agent = finish(self.agent, job, not fails, self.resources)
            nodes = {name: Node(name) for name in NODES}
            nodes["n1"] = Node("n1", mode=self.agent.mode, results=self.agent.results)
            decisions = decide(self.record, Facts(nodes, reported, self.rules, now=self.now))
            self.record, self.waiting = (
                parse_status(render_status(decisions.status, "n2", 1)),
                decisions.waiting,
            )

    def maintain(self, seconds: int) -> None:
        self.record = replace(self.record, maintenance=frozenset({"n1"}))
        self.run(seconds)

    def row(self, id: str) -> overview.Row:
        """Returns a row of the status. No LRM reports a failure, as after a restart of pvedaemon."""
        crms, lrms = (
            {"n2": CrmReport(1, waiting=self.waiting)},
            {"n1": LrmReport("active", Mode.MAINTENANCE, 1)},
        )
        facts = overview.Facts("n2", True, NODES, self.record, "n2", 1, crms, lrms, self.resources)
        return next(row for row in overview.overview(facts) if row["id"] == id)


CASES = [
    (PINNED, None, 0, "usb0 is a device"),
    (NO_ISO, None, 0, "lacks the ISO"),
    (Fit(), FailedJob("never", "QEMU does not allow it"), 1, "QEMU does not allow it"),
    (Fit(), FailedJob("not-here", "no space left"), MOVE_ATTEMPTS, "no space left"),
]


@pytest.mark.parametrize(("fit", "failure", "attempts", "reason"), CASES)
def test_a_maintenance_ends_with_the_guests_that_stay_and_their_reasons(
    fit: Fit, failure: FailedJob | None, attempts: int, reason: str
) -> None:
    world = World(fit, failure)
    world.maintain(1)
    assert FREE in world.row("lrm:n1")["kvorum-maintenance"]["leaving"]
    world.run(50)
    assert (world.running, world.attempts) == ({STUCK}, attempts)
    assert world.row("lrm:n1")["kvorum-maintenance"] == {"leaving": [], "staying": [STUCK], "done": True}
    assert reason in str(world.row(f"service:{STUCK}")["kvorum-trouble"])


@pytest.mark.parametrize("why", [Leaving.REBOOT, Leaving.POWER_OFF])
@pytest.mark.parametrize(("fit", "failure", "attempts", "reason"), CASES)
def test_a_shutdown_stops_and_freezes_the_guest_and_no_other_guest_returns(
    fit: Fit, failure: FailedJob | None, attempts: int, reason: str, why: Leaving
) -> None:
    world = World(fit, failure)
    world.agent = leave(world.agent, why, Policy.MIGRATE)
    world.run(50)
    assert may_end(world.agent, world.record, world.running) and world.attempts == attempts
    stuck, free = world.record.resources[STUCK], world.record.resources[FREE]
    assert (stuck.state, stuck.node) == (State.FREEZE, "n1")
    assert free.state is State.STARTED and free.node != "n1"


def test_a_refused_guest_moves_only_after_its_configuration_has_changed() -> None:
    world = World(Fit(), FailedJob("never", "QEMU does not allow it"))
    world.maintain(700)
    assert world.attempts == 1
    world.failure, world.resources[STUCK] = None, replace(world.resources[STUCK], revision=2)
    world.run(3)
    assert not world.running and not world.record.resources[STUCK].error


def test_a_guest_goes_to_the_node_that_takes_it() -> None:
    world = World(Fit(refusals={"n2": "n2 lacks the ISO."}))
    world.maintain(3)
    assert world.resources[STUCK].node == "n3"


def test_a_guest_stays_with_a_partner_that_cannot_migrate() -> None:
    world = World(PINNED, rules=(ResourceAffinity("pair", frozenset({STUCK, FREE}), True),))
    world.maintain(3)
    assert world.running == {STUCK, FREE} and f"together with {STUCK}" in world.waiting[FREE].sentence


def test_moves_that_failed_earlier_do_not_delay_or_end_a_maintenance() -> None:
    world = World(Fit())
    old = replace(world.record.resources[STUCK], failed_moves=7, retry_at=world.now + 600)
    world.record = replace(world.record, resources={**world.record.resources, STUCK: old})
    world.maintain(3)
    assert not world.running
