"""Tests that the rows of ``ha-manager status`` have the wording that clients expect."""

from __future__ import annotations

import time
from dataclasses import replace

import pytest

from kvorum.core.findings import Finding
from kvorum.guests.model.config.values import Startup
from kvorum.ha.manager.waits import Cause, Wait
from kvorum.ha.model import Disarm, ManagerStatus, Mode, Request, Resource, State, Status
from kvorum.ha.outlook.overview import Facts, Row, overview, shown_state
from kvorum.ha.start_queue import StartQueue, advance
from kvorum.ha.status.reports import CrmReport, Lost, LrmReport, PauseReport

AT = 1_700_000_000
WHEN = time.ctime(AT)
FACTS = Facts(
    "n1",
    True,
    ("n1", "n2", "n3"),
    ManagerStatus(),
    "n2",
    AT - 90,
    {"n2": CrmReport(AT)},
    {"n1": LrmReport("active", Mode.ACTIVE, AT), "n2": LrmReport("idle", Mode.ACTIVE, AT)},
)


def lines(facts: Facts) -> list[str]:
    return [f"{row['type']} {row['status']}" for row in overview(facts)]


def test_a_cluster_that_runs_ha() -> None:
    assert lines(FACTS) == [
        "quorum OK",
        f"master n2 (active, {WHEN})",
        "fencing armed",
        f"lrm n1 (active, watchdog active, {WHEN})",
        f"lrm n2 (idle, watchdog standby, {WHEN})",
        "lrm n3 (unable to read lrm status)",
    ]


def test_a_master_that_is_silent_shows_when_it_last_decided() -> None:
    assert f"master n2 (old timestamp - dead?, {time.ctime(AT - 90)})" in lines(replace(FACTS, crms={}))


def test_maintenance_disarm_and_the_scheduler_are_shown() -> None:
    lrms = {"n1": LrmReport("active", Mode.MAINTENANCE, AT), "n2": LrmReport("idle", Mode.DISARM, AT)}
    record = ManagerStatus(disarm=Disarm(freeze=True, complete=True))
    rows = lines(replace(FACTS, lrms=lrms, record=record, scheduler="static"))
    assert rows[1:5] == [
        f"master n2 (active, {WHEN}) - disarmed, resource mode: freeze - static load CRS",
        "fencing disarmed, resource mode: freeze",
        f"lrm n1 (maintenance mode, watchdog active, {WHEN})",
        f"lrm n2 (idle, watchdog released, {WHEN})",
    ]


def test_a_guest_of_a_lost_node_shows_how_long_it_waits() -> None:
    now = int(time.time())
    record = ManagerStatus({"vm:1": Status(State.FENCE, "n3", seen=True)})
    resources = {"vm:1": Resource("vm:1", node="n3")}

    def fencing(lost: Lost) -> object:
        facts = replace(FACTS, crms={"n2": CrmReport(now, {"n3": lost})}, record=record, resources=resources)
        return overview(facts)[-1]["kvorum-fencing"]

    assert fencing(Lost(now - 3)) in ({"silent": 3}, {"silent": 4})
    assert fencing(Lost(now - 20, now - 1)) in ({"silent": 20, "left": 0}, {"silent": 21, "left": 0})


def test_a_guest_that_may_still_run_on_a_lost_node_waits_for_an_administrator() -> None:
    record = ManagerStatus({"vm:1": Status(State.FENCE, "n3")})
    wait = Wait(Cause.UNPROTECTED, "Confirm that n3 is off.")
    lost = {"n2": CrmReport(AT, {"n3": Lost(AT, AT + 12)}, {"vm:1": wait})}
    facts = replace(FACTS, crms=lost, record=record, resources={"vm:1": Resource("vm:1", node="n3")})
    row = overview(facts)[-1]
    assert isinstance(fencing := row["kvorum-fencing"], dict)
    assert fencing.keys() == {"silent", "unprotected"}
    assert row["kvorum-trouble"] == wait.sentence


def test_a_guest_shows_the_masters_reason_for_waiting() -> None:
    now = int(time.time())
    record = ManagerStatus({"vm:1": Status(State.STARTED, "n3")})
    wait = Wait(Cause.RETRY, "Its move failed.", now + 60)
    facts = replace(FACTS, record=record, resources={"vm:1": Resource("vm:1", node="n3")})

    def row(reporter: str) -> Row:
        return overview(replace(facts, crms={reporter: CrmReport(now, waiting={"vm:1": wait})}))[-1]

    assert row("n2")["kvorum-trouble"] == "Its move failed."
    assert row("n2")["kvorum-waits"] in ({"cause": "retry", "left": seconds} for seconds in (58, 59, 60))
    assert "kvorum-waits" not in row("n1"), "only the master's report counts"


def test_a_guest_shows_that_it_waits_for_its_turn_to_start() -> None:
    startups = {"vm:100": Startup(1, None, None), "vm:101": Startup(2, None, None)}
    queued = tuple(advance(StartQueue(), startups, 0.0, 4).queued)
    facts = replace(
        FACTS,
        record=ManagerStatus(resources={sid: Status(State.STARTED, "n1") for sid in startups}),
        resources={sid: Resource(sid, "n1", Request.STARTED) for sid in startups},
        lrms={"n1": LrmReport("active", Mode.ACTIVE, AT, queued=queued)},
    )
    troubles = [row.get("kvorum-trouble") for row in overview(facts)[-2:]]
    assert troubles == [None, "vm:101 waits for its turn in the start order of n1."]
    behind = advance(StartQueue(), startups, 0.0, 4).behind
    facts = replace(facts, lrms={"n1": LrmReport("active", Mode.ACTIVE, AT, queued=queued, behind=behind)})
    assert overview(facts)[-1]["kvorum-trouble"] == "vm:101 waits for vm:100 in the start order of n1."


def test_resources_are_sorted_by_number() -> None:
    resources = {sid: Resource(sid, node="n1") for sid in ("vm:1000", "vm:200")}
    ids = [row["id"] for row in overview(replace(FACTS, resources=resources)) if row["type"] == "service"]
    assert ids == ["service:vm:200", "service:vm:1000"]


@pytest.mark.parametrize(
    ("request_", "status", "word"),
    [
        (Request.STARTED, None, "queued"),
        (Request.IGNORED, Status(State.STARTED, "n1"), "ignored"),
        (Request.STARTED, Status(State.STARTED, "n1"), "starting"),
        (Request.STARTED, Status(State.STARTED, "n1", running=True), "started"),
        (Request.STOPPED, Status(State.STARTED, "n1", running=True), "stopping"),
        (Request.DISABLED, Status(State.STOPPED, "n1"), "disabled"),
        (Request.STARTED, Status(State.RECOVERY, "n1"), "recovery"),
        (None, Status(State.STARTED, "n1"), "deleting"),
    ],
)
def test_a_resources_state_is_one_word(request_: Request | None, status: Status | None, word: str) -> None:
    resource = Resource("vm:100", request_) if request_ is not None else None
    assert shown_state(resource, status) == word


def test_without_quorum_the_status_gives_the_reason_and_its_remedy() -> None:
    reason = "waiting for n2; start them, or, if they are lost permanently, run: pvecm adopt"
    quorum = overview(replace(FACTS, quorate=False, quorum_reason=reason))[0]
    assert quorum["status"] == "No quorum!" and str(quorum["kvorum-trouble"]).endswith("pvecm adopt")


def test_a_paused_guest_is_said_to_be_paused_and_its_node_is_not_idle() -> None:
    lrms = {**FACTS.lrms, "n2": LrmReport("idle", Mode.ACTIVE, AT, pause=PauseReport(paused=("vm:100",)))}
    record = ManagerStatus(resources={"vm:100": Status(State.STARTED, "n2")})
    shortages = {"vm:100": Finding("replica", "No other node has a replica.")}
    rows = {row["id"]: row for row in overview(replace(FACTS, lrms=lrms, record=record, shortages=shortages))}
    assert rows["service:vm:100"]["kvorum-trouble"] == "vm:100 is paused by HA, because n2 has no majority."
    assert rows["service:vm:100"]["kvorum-paused"] and "kvorum-lacks" not in rows["service:vm:100"]
    assert rows["lrm:n2"]["status"] == f"n2 (active, watchdog active, {WHEN})"
    assert rows["lrm:n2"]["kvorum-pauses"] and not rows["lrm:n1"]["kvorum-pauses"], "n1 has Kvorum 0.6"
