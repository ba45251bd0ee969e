import asyncio

import pytest

from kvorum.api.access.networks import network_of
from kvorum.api.access.throttle import LONGEST_DELAY_S, MAX_WAITING, USER_FAILURES_DIVISOR, Throttle, delay_s
from kvorum.core.errors import AuthenticationError


def test_the_delay_doubles_and_is_bounded() -> None:
    assert [delay_s(n) for n in range(5)] == [0.0, 0.5, 1.0, 2.0, 4.0]
    assert delay_s(10_000) == LONGEST_DELAY_S


async def fail(throttle: Throttle, address: str = "a", user: str = "root@pam") -> None:
    with pytest.raises(AuthenticationError):
        async with throttle.attempt(address, user):
            raise AuthenticationError("wrong")


async def test_failures_slow_down_their_own_address_and_user_only(monkeypatch: pytest.MonkeyPatch) -> None:
    slept: list[float] = []

    async def sleep(seconds: float) -> None:
        slept.append(seconds)

    monkeypatch.setattr("kvorum.api.access.throttle.clock.sleep", sleep)
    now = 1000.0
    throttle = Throttle(lambda: now)
    for _ in range(3):
        await fail(throttle)
    await fail(throttle, address="b")
    await fail(throttle, user="joe@pve")
    assert slept == [0.0, 0.5, 1.0, 0.0, 0.0]
    async with throttle.attempt("a", "root@pam"):
        pass
    await fail(throttle)
    assert slept[5:] == [2.0, 0.0]  # a successful login resets the account's delay
    now += 10_000
    await fail(throttle)
    assert slept[7:] == [0.0]  # the delay is also reset after a long time


async def test_too_many_at_once_are_refused_without_waiting() -> None:
    throttle = Throttle()
    inside, leave = asyncio.Event(), asyncio.Event()

    async def hold() -> None:
        async with throttle.attempt("a", "u"):
            inside.set()
            await leave.wait()

    async with asyncio.timeout(5), asyncio.TaskGroup() as group:
        for _ in range(MAX_WAITING):
            group.create_task(hold())
        await inside.wait()
        with pytest.raises(AuthenticationError, match="too many"):
            async with throttle.attempt("a", "u"):
                pass
        leave.set()


@pytest.mark.parametrize(
    ("address", "network"),
    [
        ("192.0.2.1", "192.0.2.1"), ("::ffff:192.0.2.1", "192.0.2.1"),
        ("2001:db8:1:2:3::4", "2001:db8:1:2::/64"), ("fe80::1%eth0", "fe80::/64"),
        ("local", "local"), ("", ""),
    ],
)  # fmt: skip
def test_an_ipv6_address_counts_as_its_network(address: str, network: str) -> None:
    assert network_of(address) == network


async def test_guessing_from_many_addresses_is_throttled_too(monkeypatch: pytest.MonkeyPatch) -> None:
    slept: list[float] = []

    async def sleep(seconds: float) -> None:
        slept.append(seconds)

    monkeypatch.setattr("kvorum.api.access.throttle.clock.sleep", sleep)
    throttle = Throttle(lambda: 1000.0)
    for number in range(4 * USER_FAILURES_DIVISOR):
        await fail(throttle, address=f"192.0.2.{number}")
    await fail(throttle, address="192.0.2.254", user="joe@pve")
    assert [slept[0], slept[USER_FAILURES_DIVISOR], slept[-2], slept[-1]] == [0.0, 0.5, 2.0, 0.0]
