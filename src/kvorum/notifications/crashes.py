"""Sends a notification when a guest of this node has crashed, also if HA has started it again since."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable

from kvorum.core.background import cancelled_on_exit
from kvorum.guests.status.crashes import CrashRecord
from kvorum.lifecycle.manager import GuestManager
from kvorum.notifications.conditions import INTERVAL_S
from kvorum.notifications.model import Event


async def report_forever(manager: GuestManager, notify: Callable[[Event], Awaitable[None]]) -> None:
    """Report each crash when it is due (see ``CrashRecord.is_due``), until cancelled."""
    changed = asyncio.Event()

    async def watch() -> None:
        async for _ in manager.changes():
            changed.set()

    async with cancelled_on_exit(asyncio.create_task(watch())):
        while True:
            changed.clear()
            for record in manager.crashes.due(time.time()):
                await notify(event(record, manager.store.node))
                await manager.crashes.mark_reported(record, time.time())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(INTERVAL_S):
                    await changed.wait()


def event(record: CrashRecord, node: str) -> Event:
    """Returns the event for a guest's latest crash."""
    is_named = record.name.replace(" ", "") != record.label.replace(" ", "")
    data = {
        "vmid": record.vmid,
        "guest": f"{record.label} ({record.name})" if is_named else record.label,
        "node": node,
        "time": record.time,
        "reason": record.crash.reason,
        "details": record.crash.message,
        "count": record.unreported,
    }
    return Event("guest-crashed", "error", {"hostname": node}, data)
