"""Tests that a start which is cancelled leaves no process behind."""

import asyncio
import threading

import psutil
import pytest

from kvorum.guests.qemu import process


async def test_a_cancellation_while_the_program_is_spawned_ends_it(tmp_path, monkeypatch):
    loop, spawn, pids = asyncio.get_running_loop(), process._spawn, []
    has_spawned, may_return = asyncio.Event(), threading.Event()

    def slow_spawn(*arguments):
        pids.append(spawn(*arguments))
        loop.call_soon_threadsafe(has_spawned.set)
        may_return.wait(60)
        return pids[0]

    monkeypatch.setattr(process, "_spawn", slow_spawn)
    start = asyncio.create_task(process.Process.start(["sleep", "60"], (), tmp_path / "log", None))
    await has_spawned.wait()
    start.cancel()
    may_return.set()
    with pytest.raises(asyncio.CancelledError):
        await start
    assert not psutil.pid_exists(pids[0])
