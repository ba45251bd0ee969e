"""Tests that a storage probe's caller can be cancelled, even if the answer arrives at the same moment."""

import asyncio

import pytest

from kvorum.storage.probe import Probe


@pytest.mark.parametrize("turns", range(5))
async def test_an_answer_does_not_hide_a_cancellation(turns, monkeypatch):
    probe, answer = Probe("a storage", int), asyncio.get_running_loop().create_future()
    monkeypatch.setattr(probe, "_start_thread", lambda: answer)
    asking = asyncio.create_task(probe.ask(30))
    await asyncio.sleep(0)
    answer.set_result(1)
    for _ in range(turns):
        await asyncio.sleep(0)
    was_waiting = asking.cancel()
    await asyncio.wait({asking})
    assert asking.cancelled() == was_waiting
