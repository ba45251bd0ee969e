"""Checks that a time service synchronises this node's clock. The check only reads the clock's state."""

from __future__ import annotations

import asyncio
import ctypes
import os
import time
from pathlib import Path

from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.core.systemd import Systemd

SERVICES = ("systemd-timesyncd.service", "chrony.service", "ntpsec.service", "openntpd.service")
"""The units of Debian's packages that provide ``time-daemon``."""
GRACE_S = 300.0
"""The seconds after a boot that a time service gets for its first synchronisation."""
_UNSYNCHRONISED_US = 16_000_000
"""The kernel's maximum error of a clock that nothing synchronises. timedatectl uses the same limit."""
_CONTAINER = Path("/run/systemd/container")

NO_TIME_SERVICE = ProblemType(
    "no-time-service",
    Severity.WARNING,
    values="node",
    message="Node {node} runs no time service, so its clock drifts.",
    remedy="Run 'apt install systemd-timesyncd' and 'timedatectl set-ntp true' on {node}.",
    view=View(node="shell"),
    manual="install.md",
)
CLOCK_UNSYNCHRONISED = ProblemType(
    "clock-unsynchronised",
    Severity.WARNING,
    values="node service",
    message="The clock of node {node} is not synchronised, although {service} runs.",
    remedy="Let {node} reach a time server (UDP port 123). 'journalctl -u {service}' shows why not.",
    view=View(node="shell"),
    manual="install.md",
)


class _NtpTime(ctypes.Structure):
    """``struct ntptimeval`` of ntp_gettime(3)."""

    _fields_ = (("time", ctypes.c_long * 2), ("maxerror", ctypes.c_long), ("rest", ctypes.c_long * 6))


def is_synchronised() -> bool:
    """Returns whether the kernel considers its clock synchronised. Raises ``OSError``."""
    state = _NtpTime()
    if ctypes.CDLL(None, use_errno=True).ntp_gettimex(ctypes.byref(state)) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return bool(state.maxerror < _UNSYNCHRONISED_US)


def judge(node: str, service: str | None, uptime_s: float) -> list[Problem]:
    """Returns the problem of a clock that is not synchronised. ``service`` is the running time service."""
    if service is None:
        return [NO_TIME_SERVICE.at(Object.node(node), node=node)]
    return (
        [CLOCK_UNSYNCHRONISED.at(Object.node(node), node=node, service=service)]
        if uptime_s >= GRACE_S
        else []
    )


async def check(node: str) -> list[Problem]:
    """Returns the problem of this node's clock. A container has none, because its host sets the clock."""
    if await asyncio.to_thread(_CONTAINER.exists) or is_synchronised():
        return []
    async with Systemd() as systemd:
        running = [unit.name for unit in await systemd.units(SERVICES) if unit.active == "active"]
    service = running[0].removesuffix(".service") if running else None
    return judge(node, service, time.clock_gettime(time.CLOCK_BOOTTIME))
