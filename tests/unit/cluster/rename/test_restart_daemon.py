"""Tests that the daemon restarts after a rename, but never during another change of the cluster."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.cluster.rename import restart_daemon


async def test_the_restart_waits_for_a_change_that_began_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    restarted = asyncio.Event()

    class Systemd:
        async def __aenter__(self) -> Systemd:
            return self

        async def __aexit__(self, *_: object) -> None:
            pass

        async def enqueue_restart(self, unit: str) -> None:
            assert unit == "pvedaemon.service"
            restarted.set()

    monkeypatch.setattr(restart_daemon, "Systemd", Systemd)
    changing = asyncio.Lock()
    async with changing:  # such as ``pvecm leave``
        restart_daemon.restart_daemon(0.0, changing)
        for _ in range(20):
            await asyncio.sleep(0)
        assert not restarted.is_set()
    async with asyncio.timeout(10):
        await restarted.wait()
    assert changing.locked(), "no change may start just before the restart"
    (task,) = restart_daemon._restart_tasks
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
