"""Tests that a storage probe's caller can be cancelled, even if the answer arrives at the same moment."""

import asyncio

import pytest

from kvorum.storage.host.probe import Probe


@pytest.mark.parametrize("iterations", range(5))
async def test_an_answer_does_not_hide_a_cancellation(iterations, monkeypatch):
    probe, answer = Probe("a storage", int), asyncio.get_running_loop().create_future()
    monkeypatch.setattr(probe, "_start_thread", lambda: answer)
    ask_task = asyncio.create_task(probe.ask(30))
    await asyncio.sleep(0)
    answer.set_result(1)
    for _ in range(iterations):
        await asyncio.sleep(0)
    was_waiting = ask_task.cancel()
    await asyncio.wait({ask_task})
    assert ask_task.cancelled() == was_waiting
