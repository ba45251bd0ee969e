"""Tests that a pvedaemon without work sleeps."""

import asyncio
from collections import Counter
from pathlib import Path

import pytest
from built import daemon_in
from memory_store import MemoryStore


async def test_an_idle_daemon_fires_under_thirty_timers_a_minute(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop, fired, store = asyncio.get_running_loop(), Counter(), MemoryStore("n1")
    call_at = loop.call_at

    def counted(when, callback, *arguments, **options):
        def fire():
            fired[callback.__qualname__] += 1
            callback(*arguments)

        return call_at(when, fire, **options)

    async def minute():
        for _ in range(120):
            loop.skip(0.5)
            call_at(loop.time() + 0.002, (paused := asyncio.Event()).set)  # lets threads work
            await paused.wait()

    monkeypatch.setattr(loop, "call_at", counted)
    await store.write("storage.cfg", f"dir: local\n\tpath {tmp_path}/vz\n")
    daemon = daemon_in(tmp_path, store)
    del daemon.parts["cluster"]  # it would look at this machine's Corosync
    async with daemon.running():
        await minute()
        fired.clear()
        await minute()
    print(fired)
    assert 0 < fired.total() < 30
