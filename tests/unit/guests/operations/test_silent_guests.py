"""Tests that the end of a guest's pause or hang is noticed once."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from driven_clock import elapse, settle

from kvorum.core.reconciler import Signal, running
from kvorum.guests.operations.vm.found_running import LOOK_S, SilentGuests


@pytest.mark.parametrize("silence", ["hang", "pause", "pause and kill"])
async def test_the_end_of_a_silence_is_told_once(silence: str) -> None:
    guest, changes, ended = SimpleNamespace(vmid=100, hang="hangs" * (silence == "hang")), Signal(), []
    guests, pauses = [guest], {100: "paused" * (silence != "hang")}
    manager = SimpleNamespace(
        changes=changes.watch,
        publisher=SimpleNamespace(states=changes),
        all_running=lambda: guests,
        gate=SimpleNamespace(pause_of=pauses.get),
    )
    async with running(SilentGuests(manager, ended.append).reconciler):
        await settle()
        if silence == "pause and kill":
            guests.clear()
        changes.notify()
        await elapse(5 * LOOK_S)
        assert ended == []
        guest.hang = pauses[100] = ""
        if silence == "hang":  # the end of a pause needs no event
            changes.notify()
        await elapse(5 * LOOK_S)
        assert ended == [100]
