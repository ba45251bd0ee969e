"""Tests the withdrawal of a failed join, which asks the cluster to remove the joining node again.

An undelivered withdrawal is stored, and is repeated until it arrives or is obsolete.
"""

import time
from dataclasses import replace
from pathlib import Path

import pytest

from kvorum.cluster.join.withdrawal import MAX_QUEUED_S, RETRY_FOR_S, Withdrawal, Withdrawals
from kvorum.core.errors import AuthenticationError, Unreachable
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

TEXT = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"})).text
NOTES = {"host": "10.0.0.1", "fingerprint": "AB", "secret": "cd", "configuration": TEXT}


def sample_withdrawal() -> Withdrawal:
    withdrawal = Withdrawal.of("n2", NOTES)
    assert withdrawal is not None and withdrawal.cluster == "home"
    return withdrawal


def test_incomplete_notes_give_no_withdrawal() -> None:
    assert Withdrawal.of("n2", {"host": "10.0.0.1"}) is None


async def test_a_withdrawal_is_repeated_until_it_arrives(tmp_path: Path) -> None:
    withdrawals, received, log = Withdrawals(tmp_path / "w"), list[str](), list[str]()
    withdrawals.add(sample_withdrawal())
    assert (tmp_path / "w").stat().st_mode & 0o777 == 0o600

    async def dead(withdrawal: Withdrawal) -> None:
        raise Unreachable("no answer")

    async def deliver(withdrawal: Withdrawal) -> None:
        received.append(withdrawal.secret)

    assert await withdrawals.send_pending(dead, log.append) and not log
    assert not await Withdrawals(tmp_path / "w").send_pending(deliver, log.append)
    assert received == ["cd"] and log == ["10.0.0.1 no longer lists this node"]
    assert not await withdrawals.send_pending(deliver, log.append) and received == ["cd"]


@pytest.mark.parametrize(
    ("age_s", "answered", "error", "remains", "message"),
    [
        (0, True, AuthenticationError("no"), False, "has no record"),
        (0, False, AuthenticationError("no"), True, ""),  # the join request may still be queued
        (MAX_QUEUED_S + 1, False, AuthenticationError("no"), False, "has no record"),
        (RETRY_FOR_S + 1, True, Unreachable("dead"), False, "run 'pvecm delnode n2'"),
    ],
)
async def test_a_withdrawal_is_given_up_only_when_it_is_obsolete(
    tmp_path: Path, age_s: float, answered: bool, error: Exception, remains: bool, message: str
) -> None:
    withdrawals, log = Withdrawals(tmp_path / "w"), list[str]()
    withdrawals.add(
        replace(sample_withdrawal(), since=time.time() - age_s, cluster="home" if answered else "")
    )

    async def refuses(withdrawal: Withdrawal) -> None:
        raise error

    assert await withdrawals.send_pending(refuses, log.append) is remains
    assert message in "".join(log) and bool(message) == bool(log)


def test_a_successful_join_cancels_the_withdrawal_for_that_peer(tmp_path: Path) -> None:
    withdrawals = Withdrawals(tmp_path / "w")
    withdrawals.add(sample_withdrawal())
    withdrawals.add(replace(sample_withdrawal(), host="10.9.0.1", cluster="other"))
    withdrawals.forget("home")
    assert [withdrawal.cluster for withdrawal in withdrawals.read()] == ["other"]
