"""Tests leases, which have one owner at a time and exist only in memory."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvorum.core.errors import Conflict, ParameterError
from kvorum.core.paths import Paths
from kvorum.store import StoreClient
from kvorum.store.daemon import running_store
from kvorum.store.protocol.leases import LEASES_MAX, MARGIN_SECONDS, SECONDS_MAX, Leases, Refusal
from kvorum.store.protocol.messages import Hold


def long_running(now: float = 100.0) -> Leases:
    """Returns the leases of a replica that has been running for a long time."""
    leases = Leases()
    leases.clock(now)
    leases.clock(now + SECONDS_MAX + MARGIN_SECONDS)
    return leases


def acquires(leases: Leases, owner: str, seconds: float = 10.0, name: str = "a") -> bool:
    follows = leases.grant_to_replace(name, owner)
    assert isinstance(follows, int), follows
    return leases.take(Hold(1, 1, name, owner, seconds, follows))


def test_a_lease_is_taken_once_renewed_and_let_go() -> None:
    leases = long_running()
    assert acquires(leases, "x") and acquires(leases, "x")
    refusal = leases.grant_to_replace("a", "y")
    assert isinstance(refusal, Refusal) and "held by x for another 11 s" in refusal.text
    assert acquires(leases, "x", 0.0)
    assert leases.leases == () and acquires(leases, "y")


def test_of_two_claims_that_follow_the_same_grant_the_first_counts() -> None:
    leases = long_running()
    assert leases.take(Hold(1, 1, "a", "x", 5.0, 0))
    assert not leases.take(Hold(1, 1, "a", "y", 5.0, 0))
    assert [lease.owner for lease in leases.leases] == ["x"]


def test_a_lease_that_was_not_renewed_is_free_after_its_time_and_the_margin() -> None:
    leases = long_running(0.1)
    assert acquires(leases, "x", 10.0)
    now = 0.1 + SECONDS_MAX + MARGIN_SECONDS
    leases.clock(now + 10.0 + MARGIN_SECONDS - 0.1)
    assert isinstance(leases.grant_to_replace("a", "y"), Refusal)
    leases.clock(now + 10.0 + MARGIN_SECONDS)
    assert acquires(leases, "y")


def test_a_renewal_does_not_shorten_the_owners_lease() -> None:
    leases = long_running(0.1)
    acquires(leases, "x", 10.0)
    acquires(leases, "x", 1.0)
    leases.clock(0.1 + SECONDS_MAX + MARGIN_SECONDS + 5.0)
    assert isinstance(leases.grant_to_replace("a", "y"), Refusal)
    acquires(leases, "x", 0.0)
    assert acquires(leases, "y", 1.0)
    assert leases.leases[0].seconds == 1.0


def test_a_late_renewal_does_not_count_once_another_followed() -> None:
    leases = long_running()
    acquires(leases, "x", 1.0)
    late = Hold(1, 2, "a", "x", 1.0, leases.leases[0].number)
    leases.clock(1000.0)
    assert acquires(leases, "y")
    assert not leases.take(late)


def test_a_freshly_started_replica_grants_no_lease_that_may_be_held() -> None:
    leases = Leases()
    leases.clock(50.0)
    refusal = leases.grant_to_replace("a", "x")
    assert isinstance(refusal, Refusal) and "its last holder is unknown" in refusal.text


def test_a_replica_takes_over_its_leaders_leases() -> None:
    leader, joining = long_running(), Leases()
    joining.clock(7.0)
    acquires(leader, "x")
    joining.replace_all(leader.leases, leader.count, leader.pause_seconds)
    assert isinstance(joining.grant_to_replace("a", "y"), Refusal)
    assert joining.grant_to_replace("a", "x") == leader.grant_to_replace("a", "x")
    assert joining.grant_to_replace("b", "y") == 0


@pytest.mark.parametrize("owner", ["x", "y"], ids=["its last known owner", "another owner"])
def test_nobody_gets_a_lease_that_the_lost_nodes_may_have_granted(owner: str) -> None:
    """This node was cut off and then adopted. In between, the other nodes may have given x's lease away."""
    leases = long_running()
    acquires(leases, "x", 10.0)
    leases.clock(200.0)
    leases.pause_grants()
    assert isinstance(leases.grant_to_replace("a", owner), Refusal)
    leases.clock(200.0 + SECONDS_MAX + MARGIN_SECONDS)
    assert acquires(leases, owner)


def test_only_the_owner_can_release_a_lease_while_granting_is_paused() -> None:
    leases = long_running()
    acquires(leases, "x")
    leases.pause_grants()
    assert isinstance(leases.grant_to_replace("a", "y", releasing=True), Refusal)
    assert leases.grant_to_replace("a", "x", releasing=True) == leases.count


def test_leases_are_bounded() -> None:
    leases = long_running()
    for number in range(LEASES_MAX):
        assert acquires(leases, "x", name=str(number))
    assert isinstance(leases.grant_to_replace("one more", "x"), Refusal)


@pytest.fixture
async def clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[StoreClient, StoreClient]]:
    monkeypatch.setattr(Leases, "pause_seconds", 0.0)
    paths = Paths.under(tmp_path)
    async with (
        running_store(paths, node="n1", fuse=False, corosync=False) as host,
        StoreClient(paths.store_socket) as first,
        StoreClient(paths.store_socket) as second,
    ):
        async with asyncio.timeout(10):
            while not host.status.writable:
                await asyncio.sleep(0.01)
        yield first, second


async def test_a_lease_is_taken_over_the_socket_and_others_learn_its_owner(
    clients: tuple[StoreClient, StoreClient],
) -> None:
    first, second = clients
    before = time.clock_gettime(time.CLOCK_BOOTTIME)
    until = await first.hold("crm", "n1/7", 20.0)
    assert before + 20.0 <= until <= time.clock_gettime(time.CLOCK_BOOTTIME) + 20.0
    with pytest.raises(Conflict, match="held by n1/7"):
        await second.hold("crm", "n2/8", 20.0)
    assert first.holder("crm") == second.holder("crm") == "n1/7"
    await first.release_lease("crm", "n1/7")
    await second.hold("crm", "n2/8", 20.0)
    assert second.holder("crm") == "n2/8"
    await first.release_lease("crm", "n1/7")
    with pytest.raises(Conflict, match="held by n2/8"):
        await first.hold("crm", "n1/7", 20.0)


@pytest.mark.parametrize(
    ("name", "owner", "seconds", "word"),
    [
        ("", "x", 5.0, "name"),
        ("a", "x\n", 5.0, "owner"),
        ("a", "x", 61.0, "seconds"),
        ("a", "x", 0.0, "seconds"),
    ],
)
async def test_an_invalid_lease_is_refused(
    clients: tuple[StoreClient, StoreClient], name: str, owner: str, seconds: float, word: str
) -> None:
    with pytest.raises(ParameterError) as caught:
        await clients[0].hold(name, owner, seconds)
    assert list(caught.value.errors) == [word]
