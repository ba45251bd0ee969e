"""Tests that a request waits for a slow node, but not for a dead one."""

import asyncio

import pytest
from patient_loop import fast_forward

from kvorum.core.errors import Unreachable
from kvorum.server.liveness import PROBE_INTERVAL_S, PROBE_TIMEOUT_S, LivenessProbe


@pytest.fixture(autouse=True)
async def quick() -> None:
    fast_forward()


class Listener:
    """A fake node that answers the first ``answers`` probes.

    Later probes raise the exception ``error``, or hang if ``error`` is ``None``.
    """

    def __init__(self, answers: int = 0, error: Exception | None = None) -> None:
        self.answers, self.error, self.probes, self.at_once = answers, error, 0, 0

    async def __call__(self, node: str) -> None:
        self.probes += 1
        self.at_once += 1
        try:
            if self.probes <= self.answers:
                return
            if self.error is not None:
                raise self.error
            await asyncio.get_running_loop().create_future()
        finally:
            self.at_once -= 1


async def test_a_node_that_dies_just_after_a_probe_is_reported_within_three_seconds() -> None:
    assert PROBE_INTERVAL_S + PROBE_TIMEOUT_S < 3 - 0.5  # half a second for everything else


async def test_a_quick_answer_needs_no_probe() -> None:
    listener = Listener()
    async with LivenessProbe(listener).awaiting("n2", "10.0.0.2"):
        await asyncio.sleep(0)
    await asyncio.sleep(5)
    assert listener.probes == 0


async def test_a_slow_node_is_waited_for() -> None:
    listener = Listener(answers=1000)
    async with LivenessProbe(listener).awaiting("n2", "10.0.0.2"):
        await asyncio.sleep(10)
    assert listener.probes > 2


@pytest.mark.parametrize("answers", [0, 3], ids=["from the beginning", "later"])
@pytest.mark.parametrize("error", [None, OSError(113, "No route to host")], ids=["silent", "no route"])
async def test_a_dead_node_is_named(answers: int, error: Exception | None) -> None:
    with pytest.raises(Unreachable, match=r"node 'n2' \(10\.0\.0\.2\) no longer answers"):
        async with LivenessProbe(Listener(answers, error)).awaiting("n2", "10.0.0.2"):
            await asyncio.get_running_loop().create_future()


async def test_a_node_whose_pveproxy_restarts_is_alive() -> None:
    listener = Listener(error=ConnectionRefusedError())
    async with LivenessProbe(listener).awaiting("n2", "10.0.0.2"):
        await asyncio.sleep(5)
    assert listener.probes > 1


async def test_all_waiters_share_the_probes_and_their_result() -> None:
    listener, ends = Listener(answers=2), []
    probe = LivenessProbe(listener)

    async def wait() -> None:
        try:
            async with probe.awaiting("n2", "10.0.0.2"):
                await asyncio.get_running_loop().create_future()
        except Unreachable:
            ends.append(listener.at_once)

    await asyncio.wait_for(asyncio.gather(*(wait() for _ in range(50))), 60)
    assert (len(ends), listener.probes) == (50, 3)
    async with probe.awaiting("n2", "10.0.0.2"):  # and nothing is left behind
        await asyncio.sleep(0)
    assert not probe._nodes


async def test_a_cancelled_wait_gives_no_verdict_on_the_node() -> None:
    async def wait() -> None:
        async with LivenessProbe(Listener()).awaiting("n2", "10.0.0.2"):
            await asyncio.get_running_loop().create_future()

    waiting = asyncio.create_task(wait())
    await asyncio.sleep(0)
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting


async def test_a_timeout_of_the_work_itself_stays_a_timeout() -> None:
    with pytest.raises(TimeoutError):
        async with LivenessProbe(Listener(answers=1000)).awaiting("n2", "10.0.0.2"), asyncio.timeout(0.01):
            await asyncio.get_running_loop().create_future()
