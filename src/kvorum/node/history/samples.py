"""Builds the samples for the history databases from node, guest and storage records.

The module's only I/O is to read some of the node's values from /proc.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import psutil

from kvorum.core import node_memory
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.node.record import NodeRecord
from kvorum.storage.statistics import StorageRecord

Sample = Mapping[str, float | int | None]

_PRESSURE = Path("/proc/pressure")
_PHYSICAL_PREFIXES = ("eth", "en", "wl", "ib", "usb")
"""The name prefixes of physical network interfaces.

Only these count towards the node's traffic. Including bridges and taps would count the same bytes twice.
"""


def node_sample(record: NodeRecord) -> Sample:
    """Returns the sample for this node's database."""
    memory, swap = node_memory.read(), psutil.swap_memory()
    counters = psutil.net_io_counters(pernic=True)
    physical = [nic for name, nic in counters.items() if name.startswith(_PHYSICAL_PREFIXES)]
    return {
        "loadavg": psutil.getloadavg()[0],
        "maxcpu": record.maxcpu,
        "cpu": record.cpu,
        "iowait": record.wait,
        "memtotal": memory.total,
        "memused": record.mem,
        "memavailable": memory.available,
        "swaptotal": swap.total,
        "swapused": swap.used,
        "roottotal": record.maxdisk,
        "rootused": record.disk,
        "netin": sum(nic.bytes_recv for nic in physical),
        "netout": sum(nic.bytes_sent for nic in physical),
        **pressure(),
    }


def pressure(folder: Path = _PRESSURE) -> Sample:
    """Returns the pressure stall information (PSI) of the last ten seconds, in per cent."""
    sample: dict[str, float | int | None] = {}
    for resource in ("cpu", "io", "memory"):
        try:
            lines = (folder / resource).read_text().splitlines()
        except OSError:
            continue  # a kernel without PSI
        for line in lines:
            kind, _, rest = line.partition(" ")
            if kind == "some" or (kind == "full" and resource != "cpu"):
                sample[f"pressure{resource}{kind}"] = float(rest.partition("avg10=")[2].partition(" ")[0])
    return sample


def guest_sample(record: GuestRecord) -> Sample:
    """Returns the sample for a guest's database."""
    running = record.status == "running"
    return {
        "maxcpu": record.cpus,
        "cpu": record.cpu if running else None,
        "maxmem": record.maxmem,
        "mem": record.shown_mem if running else None,
        "maxdisk": record.maxdisk,
        "disk": record.disk,
        "netin": record.netin if running else None,
        "netout": record.netout if running else None,
        "diskread": record.diskread if running else None,
        "diskwrite": record.diskwrite if running else None,
    }


def storage_sample(record: StorageRecord) -> Sample:
    """Returns a storage's total and used space. Both are ``None`` if the storage is unavailable."""
    if not record.available:
        return {"total": None, "used": None}
    return {"total": record.maxdisk, "used": record.disk}


def line(schema: str, name: str, timestamp: int, sample: Sample, columns: tuple[str, ...]) -> str:
    """Returns one line of /etc/pve/.rrd: ``SCHEMA/NAME:TIME:VALUE:…``. Unknown values are ``U``."""
    values = ("U" if sample.get(column) is None else f"{sample[column]:.10g}" for column in columns)
    return f"{schema}/{name}:{timestamp}:{':'.join(values)}"
