"""Finds out why an HA daemon is being stopped, and defines how long it may delay its exit."""

from __future__ import annotations

import asyncio
import signal
from asyncio.subprocess import DEVNULL, PIPE

from kvorum.ha.agent import Leaving

LEAVE_S = {Leaving.RESTART: 25.0, Leaving.REBOOT: 900.0, Leaving.POWER_OFF: 900.0}
"""How many seconds an exiting LRM waits for its resources to be frozen, stopped or moved, by reason."""


async def why_we_end() -> Leaving:
    """Ask systemd whether the node shuts down or only this daemon ends."""
    argv = ("systemctl", "list-jobs", "--no-legend", "--full")
    try:
        while True:
            asked = await asyncio.create_subprocess_exec(*argv, stdout=PIPE, stderr=DEVNULL)
            jobs, _ = await asked.communicate()
            if asked.returncode != -signal.SIGTERM:  # the signal for this daemon may also reach its new child
                break
    except OSError:
        return Leaving.RESTART
    if b"reboot.target" in jobs:
        return Leaving.REBOOT
    return Leaving.POWER_OFF if b"shutdown.target" in jobs else Leaving.RESTART
