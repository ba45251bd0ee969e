"""Tests background tasks, and that the daemons' loops survive unexpected errors."""

import asyncio
import re
from pathlib import Path

import pytest

import kvorum
from kvorum.core import background


async def test_a_loop_that_fails_is_logged_and_starts_again(monkeypatch, caplog) -> None:
    monkeypatch.setattr(background, "RESTART_S", 0)
    errors = [OSError("the disk is full"), ExceptionGroup("group", [KeyError("x")])]

    async def loop() -> None:
        if errors:
            raise errors.pop(0)

    await background.keep_running("backup jobs", loop)
    assert errors == []
    assert caplog.text.count("'backup jobs' failed") == 2 and "the disk is full" in caplog.text


async def test_a_cancelled_loop_ends() -> None:
    task = background.keep_running("waiting", asyncio.Event().wait)
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_a_block_that_fails_ends_its_tasks() -> None:
    task = background.keep_running("waiting", asyncio.Event().wait)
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


def test_no_service_starts_an_unwatched_loop() -> None:
    bare = re.compile(r"asyncio\.create_task\(.*\.(run|run_forever)\(\)")
    services = list(Path(kvorum.__file__).parent.glob("*/service.py"))
    assert services and [path for path in services if bare.search(path.read_text())] == []
