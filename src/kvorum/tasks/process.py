"""Reads the start time of a process. Unlike the pid alone, pid and start time identify a process."""

from __future__ import annotations

from pathlib import Path


def start_ticks(pid: int) -> int | None:
    """Returns the process's start in clock ticks since boot (proc_pid_stat(5)), or ``None`` if it is gone."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_bytes()
    except OSError:
        return None
    return int(stat.rpartition(b")")[2].split()[19])
