"""Reads the start time of a process. Pids are reused, but pid and start time together are unique."""

from __future__ import annotations

from pathlib import Path


def start_ticks(pid: int) -> int | None:
    """Returns when a process started, in clock ticks since boot (see proc_pid_stat(5)).

    Returns ``None`` if the process does not exist.
    """
    try:
        stat = Path(f"/proc/{pid}/stat").read_bytes()
    except OSError:
        return None
    return int(stat.rpartition(b")")[2].split()[19])
