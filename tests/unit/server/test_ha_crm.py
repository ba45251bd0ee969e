"""Tests the process of pve-ha-crm."""

import asyncio
from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.ha.daemons.crm import Crm
from kvorum.server import ha_crm


async def test_the_daemon_ends_when_its_work_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(self: Crm) -> None:
        raise RuntimeError("nobody foresaw this")

    monkeypatch.setattr(Crm, "run", fail)
    with pytest.raises(ExceptionGroup) as caught:
        async with asyncio.timeout(5), ha_crm.running(MemoryStore("n1"), Paths.under(tmp_path)):
            await asyncio.Event().wait()
    assert caught.group_contains(RuntimeError)


async def test_the_daemon_stops_without_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    working = asyncio.Event()

    async def work(self: Crm) -> None:
        working.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(Crm, "run", work)
    async with ha_crm.running(MemoryStore("n1"), Paths.under(tmp_path)):
        await working.wait()
