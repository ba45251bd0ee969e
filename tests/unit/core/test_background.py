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


@pytest.mark.parametrize("cancellations", [1, 2])
async def test_work_goes_to_its_end_however_often_its_caller_is_cancelled(cancellations: int) -> None:
    may_end = asyncio.Event()
    work = asyncio.create_task(may_end.wait())
    caller = asyncio.create_task(background.to_its_end(work))
    for _ in range(cancellations):
        await asyncio.wait([caller], timeout=0.01)
        caller.cancel()
    await asyncio.wait([caller], timeout=0.01)
    may_end.set()
    assert await work
    await asyncio.wait([caller])
    assert caller.cancelled()
