"""Builds the API's rows for pools and for their members. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from kvorum.api.access import Pool
from kvorum.node.resources import PoolRow

Row = dict[str, object]


def pool_of_guest(pools: Mapping[str, Pool]) -> dict[int, str]:
    """Maps the VM id of each guest that is in a pool to the pool's name."""
    return {vmid: name for name, pool in pools.items() for vmid in pool.vms}


def pool_rows(pools: Mapping[str, Pool], is_visible: Callable[[str], bool]) -> list[PoolRow]:
    """Returns the rows of pools in ``/cluster/resources``, sorted by name."""
    return [
        {"id": f"/pool/{name}", "type": "pool", "pool": name}
        for name in sorted(pools)
        if is_visible(f"/pool/{name}")
    ]


def members(
    pool: Pool, guests: Iterable[Row], storages: Iterable[Row], node: str, kind: str | None = None
) -> list[Row]:
    """Lists a pool's members for the API, one row each: first the guests, then the storages.

    ``guests`` and ``storages`` have a row for each guest and storage that the caller may see. ``kind`` limits
    the result to ``qemu``, ``lxc`` or ``storage``. A storage is listed once, even if several nodes have it.
    In that case, the row from ``node`` is preferred.
    """
    rows = [row for row in guests if row["vmid"] in pool.vms and kind in (None, row.get("type"))]
    if kind in (None, "storage"):
        rows_by_storage: dict[str, Row] = {}
        for row in storages:
            name = str(row["storage"])
            if name in pool.storages and (name not in rows_by_storage or row["node"] == node):
                rows_by_storage[name] = row
        rows += [rows_by_storage[name] for name in sorted(rows_by_storage)]
    return rows
