"""Reads the figures that a node's record lacks from /proc."""

from __future__ import annotations

import os

import psutil

from kvorum.core import node_memory
from kvorum.monitoring.metrics.tables import Host


def measure() -> Host:
    """Returns the node's load, CPU times, swap and traffic. Nothing is known if /proc can't be read."""
    try:
        times, swap = psutil.cpu_times(), psutil.swap_memory()
        nics = psutil.net_io_counters(pernic=True, nowrap=False)
        seconds = (times.user, times.nice, times.system, times.idle, times.iowait)
        return Host(
            load=os.getloadavg(),
            ticks=tuple(round(each * 100) for each in seconds),
            swap=(swap.total, swap.used, swap.free),
            arc=node_memory.read().zfs_cache,
            nics=tuple((name, nic.bytes_recv, nic.bytes_sent) for name, nic in nics.items()),
        )
    except OSError:
        return Host()
