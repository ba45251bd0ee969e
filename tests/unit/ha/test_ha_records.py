"""Tests round trips of the manager's record and of orders to the manager."""

from __future__ import annotations

import json

import pytest

from kvorum.ha.manager.orders import parse_order, render_order
from kvorum.ha.manager.status_file import parse_status, render_status
from kvorum.ha.model import Disarm, ManagerStatus, Move, NodeState, State, Status, Stop


def test_the_record_is_read_as_it_was_written() -> None:
    status = ManagerStatus(
        {
            "vm:100": Status(
                State.STARTED, "n1", "a", order=Move(State.MIGRATE, "n2"), seen=True, running=True
            ),
            "ct:101": Status(State.REQUEST_STOP, "n2", "b", timeout=0, order=Stop(5)),
            "vm:102": Status(State.MIGRATE, "n1", "c", "n3", failed_nodes=("n2",), maintenance_node="n2"),
            "vm:103": Status(State.STARTED, "n2", "d", avoided_nodes=("n1",)),
        },
        {"n1": NodeState.ONLINE, "n2": NodeState.FENCE},
        frozenset({"n3"}),
        Disarm(freeze=False, complete=True),
        uneven_since=2.5,
        number=77,
    )
    text = render_status(status, "n1", 1000)
    assert parse_status(text) == status
    assert json.loads(text)["service_status"]["vm:100"]["cmd"] == "migrate vm:100 n2"


def test_an_empty_record_is_read_and_a_wrong_one_is_refused_with_a_message() -> None:
    assert parse_status("") == ManagerStatus()
    for text in ("[]", '{"service_status": {"vm:100": {}}}', '{"node_status": {"n1": "asleep"}}', "{"):
        with pytest.raises(ValueError, match=r"\w+"):
            parse_status(text)


@pytest.mark.parametrize(
    "line",
    [
        "migrate vm:100 n2",
        "relocate ct:101 n2",
        "stop vm:100 0",
        "enable-node-maintenance n1",
        "disable-node-maintenance n1",
        "disarm-ha freeze",
        "fence-confirm n3",
        "disarm-ha ignore",
        "arm-ha",
    ],
)
def test_an_order_is_read_as_it_was_written(line: str) -> None:
    assert render_order(parse_order(line)) == line


@pytest.mark.parametrize("line", ["", "migrate vm:100", "stop vm:100 soon", "disarm-ha", "dance"])
def test_a_line_that_is_no_order_is_refused(line: str) -> None:
    with pytest.raises(ValueError, match="is not an order to the HA manager"):
        parse_order(line)
