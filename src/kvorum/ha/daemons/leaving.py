"""Finds out why an HA daemon is being stopped: for its own restart, for a reboot or for a power-off.

The reason determines how long pve-ha-lrm may delay its exit (``LEAVE_S``).
"""

from __future__ import annotations

import signal

from kvorum.core import programs
from kvorum.ha.agent import Leaving

LEAVE_S = {Leaving.RESTART: 25.0, Leaving.REBOOT: 900.0, Leaving.POWER_OFF: 900.0}
"""Maps each reason for the LRM's exit to the longest time that the LRM may delay its exit, in seconds.

The LRM waits until each of its resources has stopped, has moved, or is in the state ``freeze``.
"""
OUTLAST_PAUSE_S = 600.0
"""How long a paused node's LRM delays an exit after which it would not be back before the reset."""
_REBOOTS = frozenset({b"reboot.target", b"kexec.target", b"soft-reboot.target"})
_NEEDED = (b"corosync.service", b"pve-cluster.service", b"pvedaemon.service", b"pve-ha-crm.service")
"""The units without which the LRM can't have its resources frozen."""


async def detect_exit_reason() -> Leaving:
    """Ask systemd whether the node is rebooting or powering off, or whether only this daemon is exiting."""
    jobs = await _list_jobs()
    if _REBOOTS & set(jobs.split()):
        return Leaving.REBOOT
    return Leaving.POWER_OFF if b"shutdown.target" in jobs else Leaving.RESTART


async def is_back_at_once() -> bool:
    """Ask systemd whether it restarts this daemon, and need not wait for another unit first."""
    jobs = {row[1]: row[2] for line in (await _list_jobs()).splitlines() if len(row := line.split()) > 2}
    return jobs.get(b"pve-ha-lrm.service") == b"restart" and jobs.keys().isdisjoint(_NEEDED)


async def hasten_needed_units() -> None:
    """Let systemd start the restarting units that the exiting LRM needs, regardless of their order.

    ``systemctl restart pve-cluster pve-ha-lrm`` stops the store at once, but would start it only after the
    LRM has ended. Without the store, the LRM would end with an armed watchdog.
    """
    if units := units_held_back(await _list_jobs()):
        await _systemctl("start", "--no-block", "--job-mode=ignore-dependencies", *units)


def units_held_back(jobs: bytes) -> list[str]:
    """Returns the needed units that are stopping or stopped, and whose start is already queued.

    ``jobs`` is the output of ``systemctl list-jobs``.
    """
    rows = (line.split()[1:] for line in jobs.splitlines())
    states = ([b"restart", b"running"], [b"start", b"waiting"])
    return [row[0].decode() for row in rows if row[1:] in states and row[0] in _NEEDED]


async def _list_jobs() -> bytes:
    return await _systemctl("list-jobs", "--no-legend", "--full")


async def _systemctl(*arguments: str) -> bytes:
    """Returns systemctl's output, which is empty if systemctl can't be run."""
    try:
        while True:
            result = await programs.run(["systemctl", *arguments], None)
            # Try again if the SIGTERM that stops this daemon has also killed systemctl.
            if result.status != -signal.SIGTERM:
                return bytes(result.stdout)
    except OSError:
        return b""
