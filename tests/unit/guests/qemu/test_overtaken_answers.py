"""Tests that QEMU's answer does not undo a later event, which reaches ``RunningGuest`` by a shorter way."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from unittest.mock import AsyncMock, Mock

import pytest
from driven_clock import settle

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu import guest as guest_module
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.qmp import Event, Monitor
from kvorum.guests.qemu.sync_nodes import Part

FULL = {"node-name": "drive-scsi0", "action": "stop", "nospace": True}


class Qemu(Monitor):
    """A QEMU whose quorum has failed a write. ``events`` overtake its answer to the command ``overtaken``."""

    def __init__(self) -> None:
        super().__init__("VM 100")
        self.status, self.overtaken, self.events = "io-error", "", []

    async def execute(self, command, arguments=None, **options):
        answer = {
            "cont": {},
            "stop": {},
            "query-status": {"status": self.status},
            "query-block": [{"qdev": "scsi0", "io-status": "failed"}],
            "query-named-block-nodes": [{"node-name": Part.QUORUM + "scsi0"}],
        }[command]
        if command == self.overtaken:
            self.overtaken = ""
            for name, data in self.events:
                self.status = "running" if name == "RESUME" else "io-error"
                for subscription in self._subscriptions:
                    subscription.queue.put_nowait(Event(name, data, 0))
            await settle()
        return answer


@pytest.fixture
async def guest(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[RunningGuest]:
    monkeypatch.setattr(guest_module, "run_heartbeat", AsyncMock())
    config = VmConfig.parse(100, "scsi0: local:100/vm-100-disk-0.qcow2\n")
    guest = RunningGuest(config, Mock(vmid=100, synchronous=True), Mock(ended=asyncio.Event()), Qemu())
    await settle()
    yield guest
    await guest.detach()


async def test_a_guest_whose_event_was_missed_waits_for_its_replica(guest: RunningGuest) -> None:
    assert await guest.refresh() == "io-error"
    assert guest.waits_for_replica and guest.io_error.key == "scsi0"


@pytest.mark.parametrize("command", ["query-status", "query-block", "query-named-block-nodes"])
async def test_a_guest_that_is_released_during_a_refresh_runs(guest: RunningGuest, command: str) -> None:
    guest.monitor.overtaken, guest.monitor.events = command, [("RESUME", {})]
    assert await guest.refresh() == "running"
    assert (guest.status, guest.io_error, guest.waits_for_replica) == ("running", None, False)


async def test_a_guest_that_fails_again_as_it_resumes_is_paused(guest: RunningGuest) -> None:
    guest.monitor.overtaken = "cont"
    guest.monitor.events = [("RESUME", {}), ("BLOCK_IO_ERROR", FULL), ("STOP", {})]
    await guest.resume()
    assert guest.status == "io-error"


@pytest.mark.xfail(strict=True, reason="a pause sets the status in spite of later events")
async def test_a_guest_that_is_released_just_after_a_pause_runs(guest: RunningGuest) -> None:
    guest.monitor.overtaken, guest.monitor.events = "stop", [("STOP", {}), ("RESUME", {})]
    await guest.pause()
    assert guest.status == "running"
