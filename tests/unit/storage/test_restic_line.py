"""Tests how often restic's work begins anew while the line is down."""

import asyncio
import gc
import weakref
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest
from driven_clock import hurry

from kvorum.storage.host import programs
from kvorum.storage.kinds.restic import line
from kvorum.storage.kinds.restic.failures import LineDown
from kvorum.storage.kinds.restic.repository import Repository

REPOSITORY = Repository(storage="vault", address="sftp:me@nas:/a", password="x", folder="/nowhere")


@pytest.fixture
def starts(monkeypatch):
    """restic exits with 0, but warns that its connection is lost."""
    monkeypatch.setattr(programs, "result_of", starts := Mock(return_value=Mock(errors="connection lost")))
    return starts


def test_a_short_command_has_three_tries(starts):
    for number in (3, 6):
        with pytest.raises(LineDown):
            REPOSITORY.run("snapshots")
        assert starts.call_count == number


def test_nested_loops_do_not_multiply_their_tries(starts):
    notices = []
    with pytest.raises(LineDown):
        line.patiently(lambda: line.patiently(lambda: REPOSITORY.run("snapshots")), notices.append, [0] * 5)
    assert (starts.call_count, len(notices)) == (6, 1)


async def test_the_event_loop_has_the_same_rule(starts):
    hurry(100_000)
    with pytest.raises(LineDown):
        await line.awaited_patiently(lambda: asyncio.to_thread(REPOSITORY.run, "snapshots"))
    assert starts.call_count == len(line.PAUSES_S) + 1


async def test_a_task_that_begins_within_a_loop_has_its_own_tries(starts):
    async def short_command_after_the_loop():
        await has_ended.wait()
        await asyncio.to_thread(REPOSITORY.run, "snapshots")

    async def work():
        beside = AsyncMock(side_effect=[LineDown("down"), "done"])
        assert await asyncio.create_task(line.awaited_patiently(beside)) == "done"
        return asyncio.create_task(short_command_after_the_loop())

    hurry(100_000)
    has_ended = asyncio.Event()
    task = await line.awaited_patiently(work)
    has_ended.set()
    with pytest.raises(LineDown):
        await task
    assert starts.call_count == 3


def test_a_long_try_begins_the_count_anew(monkeypatch):
    monkeypatch.setattr(line, "_PROGRESS_S", -1.0)
    assert line.patiently(Mock(side_effect=[*[LineDown("down")] * 5, "done"]), pauses_s=[0]) == "done"


async def test_the_relay_keeps_a_connection_that_nothing_else_refers_to(monkeypatch):
    """asyncio refers only weakly to a task that waits for a stream."""
    waiting = weakref.WeakSet()

    async def connect(*arguments, **options):
        waiting.add(future := asyncio.get_running_loop().create_future())
        await future

    monkeypatch.setattr(asyncio, "open_connection", connect)
    monkeypatch.setattr(line.threading, "Thread", Mock())
    monkeypatch.setattr(line.PinnedTls, "_serve", Mock())
    monkeypatch.setattr(line.socket, "create_server", MagicMock())
    relay = line.PinnedTls(REPOSITORY.server, "")
    task = weakref.ref(asyncio.create_task(relay._pass_on(Mock(), to_restic := Mock())))
    await asyncio.sleep(0)
    gc.collect()
    (future,) = waiting
    future.set_exception(ConnectionRefusedError())
    await task()
    to_restic.close.assert_called_once()
