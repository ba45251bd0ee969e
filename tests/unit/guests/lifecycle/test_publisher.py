"""Tests that events keep the guests' status and their failed disks up to date, without a poll."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from built import daemon_in
from driven_clock import elapse
from memory_store import MemoryStore
from msgspec.structs import replace
from skips import needs_qemu

from kvorum.api.declaration import Services
from kvorum.core import clock
from kvorum.core.background import cancelled_on_exit
from kvorum.core.reconciler import TICK_S
from kvorum.guests.lifecycle import disk_probe
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.publisher import BOOT_S
from kvorum.guests.model.status.statistics import SILENT, GuestRecord, read_records
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.io_errors import IoError
from kvorum.store import viewers

pytestmark = needs_qemu
CONFIG, VOLUME = "nodes/n1/qemu-server/100.conf", "local:100/vm-100-disk-0.raw"


@pytest.fixture
async def services(tmp_path: Path) -> Services:
    """The clock stands just after a tick, and only ``elapse`` moves it."""
    services = daemon_in(tmp_path, MemoryStore("n1"), await guests_world.qemu_facts()).services
    clock.current().set_speed(1e-4)
    clock.current().advance(60.5 - clock.now() % 60)
    return services


@pytest.fixture
async def manager(services: Services) -> AsyncIterator[GuestManager]:
    manager = services.get(GuestManager)
    manager.starter.files.prepare()
    async with (
        cancelled_on_exit(asyncio.create_task(manager.publisher.run())),
        services.get(DiskFailures).running(),
    ):
        await elapse(0.5)
        yield manager
    await manager.end(100, "the test is over")


@pytest.fixture
async def guest(manager: GuestManager) -> RunningGuest:
    disk = manager.storages.node_folder / "vz/images/100/vm-100-disk-0.raw"
    disk.parent.mkdir(parents=True)
    disk.write_bytes(bytes(4096))
    await manager.store.write(CONFIG, f"memory: 32\nvga: none\nvirtio0: {VOLUME}\n")
    await manager.start(100)
    guest = manager.require_qemu(100)
    guest.record = replace(guest.record, running_since=time.time() - BOOT_S)
    await guest.refresh()
    await elapse(2)
    return guest


async def published(manager: GuestManager, after_s: float = 0.3) -> GuestRecord:
    await elapse(after_s)
    return read_records(manager.store)["n1"][0]


async def test_a_stopped_guest_needs_no_timer_and_its_edits_are_published(manager: GuestManager) -> None:
    for name in ("old", "new"):
        await manager.store.write(CONFIG, f"name: {name}\n")
        assert (await published(manager)).name == name
    assert not clock.current()._alarms


async def test_what_qemu_does_by_itself_is_published(manager: GuestManager, guest: RunningGuest) -> None:
    assert (await published(manager)).qmpstatus == "running"
    await guest.monitor.execute("stop")
    assert (await published(manager)).qmpstatus == "paused"
    guest.mark_unresponsive()
    assert (await published(manager)).qmpstatus == SILENT


async def test_figures_come_at_each_tick_and_faster_for_a_page(
    manager: GuestManager, guest: RunningGuest
) -> None:
    async def is_renewed(within_s: float) -> bool:
        before = await published(manager, 0)
        guest.record = replace(guest.record, running_since=guest.record.running_since - 1000)
        return (await published(manager, within_s)).uptime > before.uptime

    assert not await is_renewed(3) and await is_renewed(TICK_S - 3)
    await manager.store.publish(*viewers.SIGN)
    assert await is_renewed(1.5) and await is_renewed(1.5)


async def test_a_failed_probe_counts_before_the_next_tick(
    services: Services, guest: RunningGuest, monkeypatch: pytest.MonkeyPatch
) -> None:
    failures = services.get(DiskFailures)
    monkeypatch.setattr(disk_probe, "read_error", lambda path: "Input/output error")
    await failures._probe(100)
    await elapse(0.3)
    assert failures.of(100)


async def test_an_error_that_qemu_reports_counts_before_the_next_tick(
    services: Services, guest: RunningGuest
) -> None:
    error = IoError(key="virtio0", volume=VOLUME, cause="Input/output error", at=time.time())
    guest.passed_error = error
    await guest.monitor.execute("stop")  # any event of QEMU
    await elapse(0.3)
    assert services.get(DiskFailures).all()[100].error == error
