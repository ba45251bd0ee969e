"""Tests the decisions of a node that has lost the QDevice, alone or together with other nodes."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from memory_store import MemoryStore

from kvorum.cluster import borrowed_votes
from kvorum.cluster.borrowed_votes import Action, decide, lacking, stranded
from kvorum.cluster.qdevice import status
from kvorum.cluster.quorum import Device, Shape, Voter
from kvorum.core.errors import Conflict
from kvorum.monitoring.problems.checks import qdevice


def shape(present: int, nodes: int = 2) -> Shape:
    device = Device(nodes - 1, False, "lms") if nodes % 2 else Device(1, False, "ffsplit")
    return Shape(tuple(Voter(f"n{n + 1}", 1, n < present) for n in range(nodes)), device)


@pytest.mark.parametrize(
    ("present", "nodes", "votes"), [(1, 2, 1), (1, 3, 2), (2, 3, 1), (1, 4, 2), (2, 4, 1)]
)
def test_a_node_borrows_just_enough_for_a_majority_of_all_votes(present: int, nodes: int, votes: int) -> None:
    assert lacking(shape(present, nodes)._replace(expected=nodes)) == votes


def test_votes_are_borrowed_only_while_the_same_survivors_need_them() -> None:
    assert decide(shape(1), {"n1"}) is Action.BORROW
    assert decide(shape(1)._replace(borrowed=1), {"n1"}) is Action.WAIT
    assert decide(shape(1, 4), {"n1", "n2"}) is Action.WAIT
    assert decide(shape(2)._replace(expected=4, borrowed=1), {"n1"}) is Action.GIVE_BACK


async def test_a_node_that_the_qdevice_has_outvoted_borrows_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(borrowed_votes, "present_shape", AsyncMock(return_value=(shape(1), False)))
    monkeypatch.setattr(
        status, "ask", AsyncMock(side_effect=[{"State": "Connect failed"}, {"State": "Connected"}])
    )
    assert await stranded(MemoryStore("n1")) == shape(1)
    with pytest.raises(Conflict, match="probably running"):
        await stranded(MemoryStore("n1"))


async def test_only_a_lasting_loss_of_the_qdevice_is_a_problem(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = SimpleNamespace(device=SimpleNamespace(model="net", host="192.0.2.10"))
    monkeypatch.setattr(qdevice, "configuration_of", lambda store: cluster)
    check = qdevice.DeviceCheck(
        MemoryStore("n1"), SimpleNamespace(installed=lambda: True, borrowed_votes=tmp_path / "none")
    )
    for now, is_connected, codes in (
        (0, False, []),
        (30, False, ["qdevice-lost"]),
        (60, True, []),
        (90, False, []),
    ):
        monkeypatch.setattr(qdevice, "time", SimpleNamespace(monotonic=lambda now=now: now))
        monkeypatch.setattr(status, "is_connected", AsyncMock(return_value=is_connected))
        assert [problem.code for problem in await check.find()] == codes
