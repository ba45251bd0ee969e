"""Tests the forecast of what happens to each guest if its node fails, and the reasons that it gives.

The forecast covers guests with and without HA.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from kvorum.ha.admission import Cause, Outlook, Shortage
from kvorum.ha.agent import Policy
from kvorum.ha.model import Request, Resource, State, Status
from kvorum.ha.node_loss import Consequence, OnShutdown, Situation, node_loss

OUTLOOK = Outlook("n1", {"vm:100": "n2", "vm:101": "n3"}, {"vm:101": Shortage(Cause.MEMORY, "No memory.")})
NOW = Situation(
    {sid: Resource(sid, node="n1") for sid in ("vm:100", "vm:101")},
    {"vm:100": Status(State.STARTED, "n1"), "vm:101": Status(State.STARTED, "n1")},
)


def fates(now: Situation, *, quorate: bool = True) -> dict[int, Consequence]:
    loss = node_loss("n1", OUTLOOK, [100, 200], now, quorate=quorate)
    return {fate.vmid: fate for fate in loss.guests}


def test_each_guest_starts_elsewhere_or_stays_off_with_its_reason() -> None:
    by_vmid = fates(NOW)
    assert by_vmid[100] == Consequence(100, "n2")
    assert by_vmid[101] == Consequence(101, "n3", "memory", "No memory.")
    assert (by_vmid[200].target, by_vmid[200].cause) == ("", "unmanaged")
    assert "until n1 is back" in by_vmid[200].message


@pytest.mark.parametrize(
    ("now", "quorate", "cause"),
    [
        (NOW, False, "quorum"),
        (replace(NOW, daemons=False), True, "daemons"),
        (replace(NOW, disarmed=True), True, "disarmed"),
        (replace(NOW, statuses={"vm:100": Status(State.ERROR, "n1")}), True, "error"),
        (replace(NOW, resources={"vm:100": Resource("vm:100", Request.IGNORED)}), True, "ignored"),
    ],
)
def test_obstacles_to_an_ha_start_are_named(now: Situation, quorate: bool, cause: str) -> None:
    fate = fates(now, quorate=quorate)[100]
    assert (fate.target, fate.cause) == ("", cause)
    assert fate.message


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
    loss = node_loss("n1", OUTLOOK, [], replace(NOW, policy=policy), quorate=quorate)
    assert (loss.shutdown, loss.reboot) == (shutdown, reboot)
