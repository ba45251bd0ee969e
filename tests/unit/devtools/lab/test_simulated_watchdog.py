"""Tests that the watchdog of a lab machine loses power together with the machine."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from kvorum.devtools.lab.watchdog import SimulatedWatchdog


@pytest.mark.parametrize("is_off", [False, True])
async def test_a_feeding_that_is_read_after_a_power_cut_arms_nothing(tmp_path: Path, is_off: bool) -> None:
    watchdog = SimulatedWatchdog(tmp_path, AsyncMock())
    connection = asyncio.StreamReader()
    serving = asyncio.create_task(watchdog._serve(connection, AsyncMock(asyncio.StreamWriter)))
    connection.feed_data(b"feed 60\n")
    await asyncio.sleep(0)
    if is_off:
        watchdog.power_off()
    connection.feed_data(b"feed 0\n")
    connection.feed_eof()
    await serving
    await asyncio.sleep(0.01)
    assert watchdog.resets == (0 if is_off else 1)
