"""Sends a notification when a guest of this node has crashed, also if HA has started it again since."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable

from kvorum.core.reconciler import Reconciler
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.status.crashes import CrashRecord
from kvorum.notifications.conditions import INTERVAL_S
from kvorum.notifications.model import Event


def reporter(manager: GuestManager, notify: Callable[[Event], Awaitable[None]]) -> Reconciler:
    """Returns the reconciler that reports each crash when it is due (see ``CrashRecord.is_due``)."""

    async def report() -> float | None:
        for record in manager.crashes.due(time.time()):
            await notify(event(record, manager.store.node))
            await manager.crashes.mark_reported(record, time.time())
        return INTERVAL_S if manager.crashes.due(math.inf) else None

    return Reconciler("crashed guests", report, on=[manager.changes])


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
