"""Tests the forecast of what happens to each guest if its node fails, and the reasons that it gives.

The forecast covers guests with and without HA.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from kvorum.cluster.quorum import Device, Rules, Shape, Voter
from kvorum.core.findings import Finding
from kvorum.ha.agent import Policy
from kvorum.ha.model import Request, Resource, State, Status
from kvorum.ha.outlook.admission import Cause, Outlook
from kvorum.ha.outlook.node_loss import (
    Fate,
    OnShutdown,
    Reset,
    Situation,
    Survivors,
    node_loss,
    survivors,
)

OUTLOOK = Outlook("n1", {"vm:100": "n2", "vm:101": "n3"}, {"vm:101": Finding(Cause.MEMORY, "No memory.")})
NOW = Situation(
    {sid: Resource(sid, node="n1") for sid in ("vm:100", "vm:101")},
    dict.fromkeys(("vm:100", "vm:101"), Status(State.STARTED, "n1", seen=True)),
    running={"n1": [100, 200]},
)


def fates(now: Situation, *, quorate: bool = True) -> dict[int, Fate]:
    loss = node_loss("n1", OUTLOOK, [100, 200], now, Survivors(quorate, True, ()))
    return {fate.vmid: fate for fate in loss.guests}


def test_each_guest_starts_elsewhere_or_stays_off_with_its_reason() -> None:
    by_vmid = fates(NOW)
    assert by_vmid[100] == Fate(100, "n2")
    assert by_vmid[101] == Fate(101, "n3", Finding("memory", "No memory."))
    assert (by_vmid[200].target, by_vmid[200].cause) == ("", "unmanaged")
    assert "until n1 is back" in by_vmid[200].why.message


@pytest.mark.parametrize(
    ("now", "quorate", "cause"),
    [
        (NOW, False, "quorum"),
        (replace(NOW, statuses={"vm:100": Status(State.STARTED, "n1")}), True, "unprotected"),
        (replace(NOW, daemons=False), True, "daemons"),
        (replace(NOW, disarmed=True), True, "disarmed"),
        (replace(NOW, statuses={"vm:100": Status(State.ERROR, "n1")}), True, "error"),
        (replace(NOW, resources={"vm:100": Resource("vm:100", Request.IGNORED)}), True, "ignored"),
    ],
)
def test_obstacles_to_an_ha_start_are_named(now: Situation, quorate: bool, cause: str) -> None:
    fate = fates(now, quorate=quorate)[100]
    assert (fate.target, fate.cause) == ("", cause)
    assert fate.why.message


def test_a_guest_that_is_to_be_off_is_not_missed() -> None:
    stopped = replace(NOW, resources={"vm:100": Resource("vm:100", Request.STOPPED, node="n1")})
    assert fates(stopped).keys() == {200}


@pytest.mark.parametrize(
    ("policy", "quorate", "shutdown", "reboot"),
    [
        (Policy.CONDITIONAL, True, OnShutdown.RECOVER, OnShutdown.WAIT),
        (Policy.CONDITIONAL, False, OnShutdown.WAIT, OnShutdown.WAIT),
        (Policy.MIGRATE, False, OnShutdown.MOVE, OnShutdown.MOVE),
    ],
)
def test_an_ordered_shutdown_follows_the_policy(
    policy: Policy, quorate: bool, shutdown: OnShutdown, reboot: OnShutdown
) -> None:
    loss = node_loss("n1", OUTLOOK, [], replace(NOW, policy=policy), Survivors(quorate, True, ()))
    assert (loss.shutdown, loss.reboot) == (shutdown, reboot)


def test_stopped_guests_are_listed_apart() -> None:
    requests = {"vm:100": Request.STOPPED, "vm:102": Request.DISABLED}
    now = replace(NOW, resources={sid: Resource(sid, each, node="n1") for sid, each in requests.items()})
    loss = node_loss("n1", OUTLOOK, [100, 102, 200, 201], now, Survivors(True, True, ()))
    assert [(fate.vmid, fate.target, fate.cause) for fate in loss.stopped] == [
        (100, "n2", ""),
        (102, "", "disabled"),
        (201, "", "unmanaged"),
    ]


def voters(*present: bool) -> tuple[Voter, ...]:
    return tuple(Voter(f"n{number}", 1, each) for number, each in enumerate(present, 1))


@pytest.mark.parametrize(
    ("shape", "lrms", "crms", "quorate", "can_recover", "is_reset"),
    [
        (Shape(voters(True, True, True)), "n1 n2 n3", "n2", True, True, False),
        (Shape(voters(True, True, False)), "n1 n2", "n2", False, False, True),
        (Shape(voters(True, True, True)), "n1 n2", "n2", True, False, True),
        (Shape(voters(True, True, True)), "n1 n2 n3", "n1", True, False, False),
        (Shape(voters(True, True)), "n1 n2", "n2", False, False, True),
        (Shape(voters(True, True), rules=Rules(two_node=True)), "n1 n2", "n2", False, False, True),
        (Shape(voters(True, True), Device(1, True)), "n1 n2", "n2", True, True, False),
        (Shape(voters(True, True), Device(1, False)), "n1 n2", "n2", False, False, True),
        (Shape(voters(True, True), Device(1, True, guest_node="n1")), "n1 n2", "n2", False, False, True),
    ],
)
def test_a_node_that_loses_its_lease_with_the_failed_one_is_named_with_all_its_guests(
    shape: Shape, lrms: str, crms: str, quorate: bool, can_recover: bool, is_reset: bool
) -> None:
    now = replace(
        NOW, lrms=frozenset(lrms.split()), crms=frozenset({crms}), armed=frozenset({"n1", "n2"}),
        running={"n2": [301, 300]}, pause_obstacles={"n2": "It can't."},
    )  # fmt: skip
    others = survivors("n1", shape, now)
    assert others == (quorate, can_recover, (Reset("n2", (300, 301), "It can't."),) if is_reset else (), ())
    assert node_loss("n1", OUTLOOK, [], now, others).guests[0].target == ("n2" if can_recover else "")


@pytest.mark.parametrize(("cause", "immovable"), [(Cause.RULES, "Why."), (Cause.TOO_OLD, "")])
def test_a_guest_whose_replica_is_too_old_can_still_migrate(cause: Cause, immovable: str) -> None:
    outlook = Outlook("n1", {}, {"vm:100": Finding(cause, "Why.")})
    fate = node_loss("n1", outlook, [], NOW, Survivors(True, True, ())).guests[0]
    assert fate == Fate(100, "", Finding(cause, "Why."), immovable)


def test_a_node_that_can_pause_is_named_with_its_ha_guests_and_is_not_reset() -> None:
    both = frozenset({"n1", "n2"})
    now = replace(NOW, lrms=both, crms=both, armed=both, running={"n2": [300, 100]})
    loss = node_loss("n1", OUTLOOK, [], now, survivors("n1", Shape(voters(True, True)), now))
    assert (loss.resets, loss.pauses) == ((), (("n2", (100,)),))
