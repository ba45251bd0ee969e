"""Tells whether a container's first process gets the signal that asks it to end.

The kernel drops a signal to the first process of a pid namespace, unless that process catches or blocks it.
"""

from __future__ import annotations

import contextlib
import signal
from pathlib import Path

from kvorum.guests.model.container_config import ContainerConfig

_SIGTIMEDWAIT = ("128", "177", "421")
"""The system call's numbers for programs of 64 and of 32 bits."""


def number_of(config: ContainerConfig) -> int | None:
    """Returns an application's stop signal, or ``None`` if Kvorum can't know it."""
    if any(line.key == "lxc.include" for line in config.raw):
        return None
    names = [line.unquoted for line in config.raw if line.key == "lxc.signal.halt"]
    name = (names[-1] if names else "TERM").upper().removeprefix("SIG")
    with contextlib.suppress(ValueError, KeyError):
        if name.isdecimal():
            return int(name) or None
        if name.startswith(("RTMIN", "RTMAX")):
            return signal.Signals[f"SIG{name[:5]}"] + int(name[5:] or 0)
        return signal.Signals[f"SIG{name}"]
    return None


def is_deaf(pid: int, number: int) -> bool:
    """Returns whether a process certainly neither catches nor blocks a signal, nor waits for it."""
    if number == signal.SIGKILL:  # from outside its namespace, this one always arrives
        return False
    process = Path(f"/proc/{pid}")
    try:
        # While a process waits for signals, as tini does, its status shows them as not blocked.
        calls = [(process / "syscall").read_text()]
        status = (process / "status").read_text(errors="replace")
        calls.append((process / "syscall").read_text())
    except OSError:
        return False
    if any(call.partition(" ")[0] in _SIGTIMEDWAIT for call in calls):
        return False
    masks = (line.split()[1] for line in status.splitlines() if line.startswith(("SigBlk:", "SigCgt:")))
    return not any(int(mask, 16) >> (number - 1) & 1 for mask in masks)
