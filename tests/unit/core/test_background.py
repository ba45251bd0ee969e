"""Tests background tasks."""

import asyncio

import pytest

from kvorum.core import background


async def test_a_block_that_fails_ends_its_tasks() -> None:
    task = asyncio.create_task(asyncio.Event().wait())
    with pytest.raises(KeyError):
        async with background.cancelled_on_exit(task):
            raise KeyError
    assert task.cancelled()


async def test_a_started_task_stays_in_its_set_until_it_ends() -> None:
    tasks: set[asyncio.Task[None]] = set()
    task = background.start_task(asyncio.sleep(0), keep_in=tasks, name="short")
    assert tasks == {task} and task.get_name() == "short"
    await task
    assert not tasks
