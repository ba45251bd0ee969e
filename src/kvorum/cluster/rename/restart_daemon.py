"""Makes pvedaemon restart itself after a renaming, because it reads the node's name only at its start."""

from __future__ import annotations

import asyncio
import logging

from kvorum.core import clock
from kvorum.core.background import start_task
from kvorum.core.systemd import Systemd

UNIT = "pvedaemon.service"
END_S = 30.0
"""Seconds to wait for systemd to stop this daemon, after the restart was requested."""
_logger = logging.getLogger(__name__)
_restart_tasks: set[asyncio.Task[None]] = set()


def restart_daemon(after_s: float, change_lock: asyncio.Lock) -> None:
    """Restart this daemon through systemd after a delay.

    The lock ``change_lock`` is held while this node creates, joins or leaves a cluster, or is renamed. The
    restart waits for the end of such a change, and then holds the lock so that no new change can begin.
    """

    async def restart() -> None:
        await clock.sleep(after_s)
        async with change_lock:
            async with Systemd() as systemd:
                await systemd.enqueue_restart(UNIT)
            await clock.sleep(END_S)

    task = start_task(restart(), keep_in=_restart_tasks)
    task.add_done_callback(_on_restart_done)


def _on_restart_done(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        _logger.error("can't restart pvedaemon: %s; run 'systemctl restart pvedaemon'", error)
