"""Tests saving and loading a guest's memory when QEMU does not report completion in time."""

from __future__ import annotations

from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from kvorum.core.guest_errors import GuestError, QmpLate
from kvorum.guests.operations.snapshots import memory


class SilentMonitor:
    """Answers commands, but sends no event."""

    def __init__(self) -> None:
        self.commands: list[str] = []

    @asynccontextmanager
    async def listen(self, *names):
        yield self

    async def until(self, matches, deadline_s):
        raise QmpLate("late")

    async def execute(self, command, *arguments, **options):
        self.commands.append(command)
        if command == "query-migrate-capabilities":
            return [{"capability": "mapped-ram", "state": True}]
        return {"status": "active"}


async def test_a_slow_cancellation_still_resets_the_settings() -> None:
    monitor = SilentMonitor()
    await memory.cancel_and_reset(monitor)
    assert monitor.commands[-1] == "migrate-set-capabilities"


async def test_a_slow_load_names_its_file() -> None:
    with pytest.raises(GuestError, match=r"could not be loaded within .* from '/state'"):
        await memory.load(SilentMonitor(), Path("/state"), 64, print)
