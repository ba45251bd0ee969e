"""Tests that a refused sleep keeps no second vote, and that the setup of a QDevice takes one back."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from sleeping_nodes import MAC, Home
from three_nodes import TaskFailed, ThreeNodes

from kvorum.api.declaration import Work
from kvorum.api.tasks import TaskRunner
from kvorum.cluster.methods import qdevice
from kvorum.cluster.qdevice.changer import Changer
from kvorum.core.errors import Conflict, KvorumError
from kvorum.node import node_config
from kvorum.node.sleep.alarms import Alarms, Armed
from kvorum.store import Edit
from kvorum.store.corosync import Configuration

SLEEP = "/kvorum/nodes/n2/sleep"
QUIET = {"wake": "03:00", "test": 0, "second-vote": 1}


def votes(nodes: ThreeNodes) -> list[int]:
    return [node.votes for node in Configuration.read(Edit(nodes.store).text("corosync.conf")).nodes]


async def two_nodes(nodes: ThreeNodes, votes_of_n1: int) -> Home:
    home = Home(nodes)
    await home.keep_two_nodes(votes_of_n1)
    nodes.patch.setattr("kvorum.cluster.methods.votes.wait_until_applied", home.apply_votes)
    return home


async def test_a_sleep_without_a_schedule_says_that_the_node_stays_off(three_nodes: ThreeNodes) -> None:
    await two_nodes(three_nodes, 2)
    assert "n2 has no schedule, so it stays off" in (await three_nodes.run("POST", SLEEP, {})).log


async def test_a_refused_sleep_leaves_the_votes_as_they_were(three_nodes: ThreeNodes) -> None:
    nodes, home, closed = three_nodes, await two_nodes(three_nodes, 1), asyncio.Event()

    async def shell(log: object) -> None:
        await closed.wait()

    upid = nodes["n2"].service(TaskRunner).start(Work("vncshell", "", shell), "root@pam")
    assert "shell-open" in [each["code"] for each in (await nodes.call("GET", SLEEP))["obstacles"]]
    with pytest.raises(Conflict, match="its task vncshell runs"):
        await nodes.call("POST", SLEEP, QUIET)
    closed.set()
    await nodes.wait(upid)
    home.armed = Armed(False, "")
    assert not (await nodes.call("GET", SLEEP))["can_wake"]
    with pytest.raises(Conflict, match="Neither the clock nor a network card"):
        await nodes.call("POST", SLEEP, QUIET)
    nodes.patch.setattr(Alarms, "can_wake", lambda *_: True)  # only the attempt shows a clock's reach
    with pytest.raises(TaskFailed, match="Neither the clock nor a network card"):
        await nodes.run("POST", SLEEP, QUIET)
    assert votes(nodes) == [1, 1] and home.orders == {}
    await nodes.run("POST", SLEEP, {**QUIET, "wakeonlan": MAC})
    assert votes(nodes) == [2, 1] and node_config.option(nodes.store, "n2", "wakeonlan") == MAC


async def test_the_setup_of_a_qdevice_takes_the_second_vote_back(three_nodes: ThreeNodes) -> None:
    nodes, seen = three_nodes, list[list[int]]()
    await two_nodes(nodes, 2)

    async def setup(*arguments: object) -> None:
        seen.append(votes(nodes))
        if len(seen) == 1:
            raise KvorumError("QNetd does not answer")

    nodes.patch.setattr(qdevice, "setup", setup)
    nodes.patch.setattr(Changer, "call_on_all_nodes", AsyncMock(return_value={}))
    nodes.patch.setattr(qdevice, "kept_request", Mock())
    nodes.patch.setattr(qdevice, "parse_signed", Mock())
    nodes.patch.setattr(qdevice, "guest_at", AsyncMock(return_value=None))
    request = {"address": "192.0.2.9", "answer": "signed"}
    with pytest.raises(TaskFailed, match="QNetd does not answer"):
        await nodes.run("POST", "/kvorum/cluster/qdevice", request)
    assert votes(nodes) == [2, 1]
    await nodes.run("POST", "/kvorum/cluster/qdevice", request)
    assert seen == [[1, 1], [1, 1]] and votes(nodes) == [1, 1]
