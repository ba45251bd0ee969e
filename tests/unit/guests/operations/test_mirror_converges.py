"""Tests that mirror jobs end although the guest writes as fast as they copy, and spare it at first."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest
from patient_loop import fast_forward

from kvorum.core.guest_errors import GuestError
from kvorum.guests.operations.disk_move import mirror
from kvorum.guests.operations.migration import transfer
from kvorum.guests.qemu import block_nodes, mirror_jobs
from kvorum.guests.qemu.qmp import Event, Subscription

MIB = 1 << 20
SIZES = {"scsi0": 1000 * MIB, "scsi1": 200 * MIB}


class OutrunMonitor:
    """Its jobs stay 10 MiB behind the guest, until the guest's writes have to wait for the copies."""

    def __init__(self, *, can_change_mode=True):
        self.commands = [{"name": "block-job-change"}] if can_change_mode else []
        self.jobs, self.modes, self.copied_at_change = {}, {}, []
        self.events = Subscription(frozenset())

    def listen(self, *names):
        return contextlib.nullcontext(self.events)

    async def execute(self, command, arguments=None):
        match command:
            case "query-commands":
                return self.commands
            case "blockdev-mirror":
                name = arguments["job-id"]
                size = SIZES[name.partition("-")[2]] if arguments["sync"] == "full" else 0
                self.jobs[name] = {"device": name, "offset": 0, "len": size, "status": "running"}
                self.modes[name] = arguments["copy-mode"]
            case "block-job-pause" | "block-job-resume":
                self.jobs[arguments["device"]]["status"] = "paused" if "pause" in command else "running"
            case "block-job-change":
                self.modes[arguments["id"]] = arguments["copy-mode"]
                self.copied_at_change.append(self.jobs[arguments["id"]]["offset"])
            case "query-block-jobs":
                return [self._advance(job) for job in self.jobs.values()]
        return None

    def _advance(self, job):
        if job["status"] == "running":
            job["offset"] += 100 * MIB
            is_slowed = self.modes[job["device"]] == "write-blocking"
            job["len"] = max(job["len"], job["offset"] + (0 if is_slowed else 10 * MIB))
            job["status"] = "ready" if job["len"] == job["offset"] else "running"
        return {**job, "ready": job["status"] == "ready", "busy": True}


async def move(monitor, seed=None):
    await mirror.mirror_until_synced(monitor, "scsi0", {"driver": "qcow2"}, Mock(), 0, seed)


async def migrate_or_clone(monitor, seed=None):
    targets = {key: {} for key in SIZES}
    await transfer.mirror_disks(monitor, targets, Mock(), Mock(), 0, ["scsi0"] if seed else [], seed)


pytestmark = pytest.mark.parametrize("copy", [move, migrate_or_clone])


@pytest.fixture(autouse=True)
def _nodes(monkeypatch):
    monkeypatch.setattr(block_nodes, "uncovered", AsyncMock(return_value="drive-scsi0"))
    monkeypatch.setattr(block_nodes, "query_nodes", AsyncMock(return_value={}))


@pytest.mark.parametrize("can_change_mode", [True, False])
async def test_a_mirror_that_the_guest_outruns_gets_in_sync(copy, can_change_mode):
    fast_forward()
    monitor = OutrunMonitor(can_change_mode=can_change_mode)
    async with asyncio.timeout(60):
        await copy(monitor)
    assert {job["status"] for job in monitor.jobs.values()} == {"ready"}


async def test_the_guest_is_not_slowed_before_the_largest_disk_is_copied_once(copy):
    fast_forward()
    monitor = OutrunMonitor()
    await copy(monitor)
    assert min(monitor.copied_at_change) >= SIZES["scsi0"]


async def test_no_write_goes_to_the_copy_during_a_seed(copy):
    async def seed(nodes):
        modes.extend(monitor.modes.values())

    fast_forward()
    monitor, modes = OutrunMonitor(), []
    async with asyncio.timeout(60):
        await copy(monitor, seed)
    assert set(modes) == {"background"}
    assert set(monitor.modes.values()) == {"write-blocking"}


@pytest.mark.parametrize("is_gone_first", [False, True])
async def test_a_failed_job_names_its_disk_and_the_cause(copy, is_gone_first):
    fast_forward()
    monitor = OutrunMonitor()
    copying = asyncio.create_task(copy(monitor))
    await asyncio.sleep(0.5)
    name = next(iter(monitor.jobs))
    monitor.events.queue.put_nowait(Event("BLOCK_JOB_COMPLETED", {"device": "another job"}, 0))
    if is_gone_first:
        del monitor.jobs[name]
    await asyncio.sleep(2)
    end = {"device": name, "error": "No space left on device"}
    monitor.events.queue.put_nowait(Event("BLOCK_JOB_COMPLETED", end, 0))
    with pytest.raises(GuestError, match=r"^scsi0: the copy was interrupted: No space left on device$"):
        await copying


class HangingMonitor(OutrunMonitor):
    """Its jobs get no further once they are write-blocking."""

    is_busy = True

    def _advance(self, job):
        if self.modes[job["device"]] == "write-blocking":
            return {**job, "ready": False, "busy": self.is_busy}
        return super()._advance(job)


async def test_a_copy_that_hangs_does_not_block_the_guest_for_ever(copy, monkeypatch):
    fast_forward()
    monkeypatch.setattr(mirror_jobs, "BLOCKED_S", 2)
    monitor = HangingMonitor()
    with pytest.raises(GuestError, match="scsi0: no data has reached the copy"):
        await asyncio.wait_for(copy(monitor), 20)
    monitor = HangingMonitor()
    monitor.is_busy = False  # as under a low rate limit
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(copy(monitor), 20)
