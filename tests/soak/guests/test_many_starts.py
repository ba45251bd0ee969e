"""Starts QEMU thousands of times, to find races in its first connection."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from skips import needs_qemu
from system.guests.test_first_connection import serve_nothing

from kvorum.guests.qemu.runtime import RunFiles

pytestmark = needs_qemu


@pytest.mark.timeout(900)
async def test_no_start_fails_on_a_busy_node(tmp_path: Path) -> None:
    """If QEMU does not wait, about one of 600 starts fails."""

    async def outputs(vmid: int) -> set[str]:
        return {await serve_nothing(vmid, RunFiles(tmp_path)) for _ in range(500)}

    assert await asyncio.gather(*map(outputs, range(100, 106))) == [{""}] * 6
