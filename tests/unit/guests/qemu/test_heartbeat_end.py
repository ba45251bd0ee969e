"""Tests that QEMU's heartbeat ends by itself, because a start that fails late leaves nobody to cancel it."""

import asyncio
from unittest.mock import AsyncMock, Mock

from driven_clock import settle

from kvorum.guests.qemu.heartbeat import run_heartbeat


async def test_the_heartbeat_ends_with_its_process():
    guest = Mock(hang="", memory=AsyncMock())
    guest.process.ended, guest.monitor.closed = asyncio.Event(), asyncio.Event()
    heartbeat = asyncio.create_task(run_heartbeat(guest, ""))
    await settle()
    assert not heartbeat.done()
    guest.process.ended.set()
    await settle()
    assert heartbeat.done()
