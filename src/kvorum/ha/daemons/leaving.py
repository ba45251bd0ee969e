"""Finds out why an HA daemon is being stopped: for its own restart, for a reboot or for a power-off.

The reason determines how long pve-ha-lrm may delay its exit (``LEAVE_S``).
"""

from __future__ import annotations

import asyncio
import signal
from asyncio.subprocess import DEVNULL, PIPE

from kvorum.ha.agent import Leaving

LEAVE_S = {Leaving.RESTART: 25.0, Leaving.REBOOT: 900.0, Leaving.POWER_OFF: 900.0}
"""Maps each reason for the LRM's exit to the longest time that the LRM may delay its exit, in seconds.

The LRM waits until each of its resources has stopped, has moved, or is in the state ``freeze``.
"""
_REBOOTS = frozenset({b"reboot.target", b"kexec.target", b"soft-reboot.target"})


async def detect_exit_reason() -> Leaving:
    """Ask systemd whether the node is rebooting or powering off, or whether only this daemon is exiting."""
    argv = ("systemctl", "list-jobs", "--no-legend", "--full")
    try:
        while True:
            process = await asyncio.create_subprocess_exec(*argv, stdout=PIPE, stderr=DEVNULL)
            jobs, _ = await process.communicate()
            # Try again if the SIGTERM that stops this daemon has also killed systemctl.
            if process.returncode != -signal.SIGTERM:
                break
    except OSError:
        return Leaving.RESTART
    if _REBOOTS & set(jobs.split()):
        return Leaving.REBOOT
    return Leaving.POWER_OFF if b"shutdown.target" in jobs else Leaving.RESTART
