"""Tests waiting for the first of several tasks to end."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.core.waiting import until_first


async def test_the_first_task_to_end_is_returned_and_the_others_are_ended() -> None:
    quick, slow = asyncio.create_task(asyncio.sleep(0, "done")), asyncio.create_task(asyncio.sleep(60))
    assert await until_first(quick, slow) == {quick}
    assert quick.result() == "done" and slow.cancelled()


async def test_the_timeout_may_pass_without_any_task_ending() -> None:
    slow = asyncio.create_task(asyncio.sleep(60))
    assert await until_first(slow, timeout_s=0.01) == set()
    assert slow.cancelled()


async def test_the_first_task_keeps_its_own_exception() -> None:
    async def fail() -> None:
        raise ValueError("no")

    failing = asyncio.create_task(fail())
    assert await until_first(failing) == {failing}
    with pytest.raises(ValueError, match="no"):
        failing.result()


async def test_a_cancelled_wait_leaves_no_task_behind() -> None:
    slow = asyncio.create_task(asyncio.sleep(60))
    waiting = asyncio.create_task(until_first(slow))
    await asyncio.sleep(0)
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    assert slow.cancelled()
