"""Tests the process of pve-ha-lrm."""

import asyncio
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.core.systemd.descriptors import DescriptorStore
from kvorum.ha.daemons import leaving, watchdog_devices
from kvorum.ha.daemons.early_feeding import EarlyFeeding
from kvorum.ha.daemons.lrm import Lrm
from kvorum.ha.daemons.watchdog import Watchdog
from kvorum.ha.fencing.watchdogs import Driver
from kvorum.server import ha_lrm


@pytest.fixture
def paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Paths:
    for name in ("SYS", "DEV"):  # so that the test machine's watchdogs are never opened
        monkeypatch.setattr(watchdog_devices, name, tmp_path)
    monkeypatch.setattr(leaving, "_systemctl", AsyncMock(return_value=b""))
    paths = Paths.under(tmp_path)
    for folder in (paths.run, paths.state):
        folder.mkdir(parents=True, exist_ok=True)
    return paths


def running(paths: Paths) -> AbstractAsyncContextManager[None]:
    return ha_lrm.running(
        DescriptorStore("", {}), EarlyFeeding({}, paths.run, lambda: False), MemoryStore("n1"), paths
    )


async def test_the_daemon_ends_with_an_armed_watchdog_when_its_work_fails(
    paths: Paths, monkeypatch: pytest.MonkeyPatch
) -> None:
    watchdog, leave = Mock(Watchdog), AsyncMock()

    def fail(self: Lrm) -> bool:
        self._guard.armed = {Driver("/dev/watchdog0", "softdog"): watchdog}
        raise RuntimeError("nobody foresaw this")

    monkeypatch.setattr(Lrm, "_needs_heartbeats", fail)
    monkeypatch.setattr(Lrm, "leave", leave)
    with pytest.raises(ExceptionGroup) as caught:
        async with asyncio.timeout(5), running(paths):
            await asyncio.Event().wait()
    assert caught.group_contains(RuntimeError)
    assert [name for name, *_ in watchdog.method_calls] == ["leave_armed"]
    leave.assert_not_called()


async def test_the_daemon_leaves_in_order_when_it_is_stopped(
    paths: Paths, monkeypatch: pytest.MonkeyPatch
) -> None:
    working, leave = asyncio.Event(), AsyncMock()

    async def work(self: Lrm) -> None:
        working.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(Lrm, "run", work)
    monkeypatch.setattr(Lrm, "leave", leave)
    async with running(paths):
        await working.wait()
    leave.assert_awaited_once()


def test_only_needed_units_that_have_begun_their_restart_are_started_out_of_order() -> None:
    jobs = b"""
        1 corosync.service    start   waiting
        2 pve-cluster.service restart running
        3 pvedaemon.service   restart waiting
        4 pve-ha-crm.service  stop    running
        5 pve-guests.service  start   waiting
    """
    assert leaving.units_held_back(jobs) == ["corosync.service", "pve-cluster.service"]
