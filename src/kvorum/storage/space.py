"""Decides whether data fits on a storage, and leaves the storage a reserve. Does no I/O.

A storage that is full pauses the guests that use it. So whatever copies disks asks first::

    if reason := shortage(status, size_bytes, storage="local", node="n2"):
        raise NoSpace(f"{reason}; free some space there")
"""

from __future__ import annotations

from kvorum.storage.model import StorageStatus

RESERVE_FRACTION = 0.05
MAX_RESERVE_BYTES = 4 << 30


def shortage(status: StorageStatus, needed_bytes: int, *, storage: str, node: str) -> str:
    """Returns why ``needed_bytes`` don't fit on a storage, as a clause, or "" if they fit.

    5 % of the storage must stay free, but no more than 4 GiB. A storage of unknown size takes anything.
    """
    reserve = min(int(status.total * RESERVE_FRACTION), MAX_RESERVE_BYTES)
    if not status.total or needed_bytes + reserve <= status.avail:
        return ""
    has = f"storage '{storage}' on node '{node}' has {_size(status.avail)} free"
    needs = f", but {_size(needed_bytes)} are needed" if needed_bytes else ""
    return f"{has}{needs}, and {_size(reserve)} must stay free"


def _size(size_bytes: int) -> str:
    return (
        f"{size_bytes / (1 << 30):.1f} GiB" if size_bytes >= 1 << 30 else f"{size_bytes / (1 << 20):.1f} MiB"
    )
