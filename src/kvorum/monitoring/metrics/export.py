"""Builds the rows of ``GET /cluster/metrics/export`` from the nodes' published records. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Literal, TypedDict

from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.node.record import NodeRecord
from kvorum.storage.statistics import StorageRecord

_NODE = {
    "uptime": "uptime", "cpu_current": "cpu", "cpu_iowait": "wait", "cpu_max": "maxcpu", "mem_used": "mem",
    "mem_total": "maxmem", "disk_used": "disk", "disk_total": "maxdisk",
}  # fmt: skip
_GUEST = {"uptime": "uptime", "cpu_max": "cpus", "mem_total": "maxmem", "disk_total": "maxdisk"}
_RUNNING = {"cpu_current": "cpu", "mem_used": "shown_mem"}
_COUNTERS = {"net_in": "netin", "net_out": "netout", "disk_read": "diskread", "disk_write": "diskwrite"}
_STORAGE = {"disk_used": "disk", "disk_total": "maxdisk"}


class Point(TypedDict):
    """One value."""

    id: str
    """The object, such as ``node/n1``, ``qemu/100`` or ``storage/n1/local``."""
    metric: str
    timestamp: int
    type: Literal["gauge", "counter", "derive"]
    value: float


def of_node(node: str, record: NodeRecord, now: int) -> Iterator[Point]:
    """Yields a node's values."""
    return _points(f"node/{node}", record, _NODE, now)


def of_guest(record: GuestRecord, now: int) -> Iterator[Point]:
    """Yields a guest's values. Only a running guest has a load."""
    names = _GUEST | _RUNNING | _COUNTERS if record.status == "running" else _GUEST
    return _points(f"{record.type}/{record.vmid}", record, names, now)


def of_storage(node: str, record: StorageRecord, now: int) -> Iterator[Point]:
    """Yields a storage's sizes, if it answers."""
    return _points(f"storage/{node}/{record.storage}", record, _STORAGE if record.available else {}, now)


def _points(id: str, record: object, names: Mapping[str, str], now: int) -> Iterator[Point]:
    for metric, field in names.items():
        yield Point(
            id=id,
            metric=metric,
            timestamp=now,
            type="derive" if metric in _COUNTERS else "gauge",
            value=getattr(record, field),
        )
