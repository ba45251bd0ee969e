"""Finds the problems of a thin pool, for the list of problems. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator

from kvorum.core.problems import Object, Problem, Severity
from kvorum.storage.kinds.lvm.report import Logical
from kvorum.storage.kinds.lvm.thin import METADATA_LIMIT_PERCENT

WARNING_PERCENT = 80


def pool_problems(node: str, storage: str, name: str, pool: Logical) -> Iterator[Problem]:
    """Yields the problems of the pool ``name``, which is written as ``GROUP/POOL``."""

    place, values = Object.storage(storage), {"node": node, "pool": name}
    data, metadata = int(pool.data_percent or 0), int(pool.metadata_percent or 0)
    if pool.is_broken:
        yield Problem(
            code="thin-pool-broken",
            severity=Severity.ERROR,
            object=place,
            message=f"Thin pool {name} on {node} is read-only or needs a repair.",
            remedy=f"Stop its VMs, deactivate the pool, and run 'lvconvert --repair {name}'.",
            values=values,
        )
    if data >= WARNING_PERCENT:
        yield Problem(
            code="thin-pool-filling",
            severity=Severity.ERROR if data >= 95 else Severity.WARNING,
            object=place,
            message=f"Thin pool {name} on {node} is {data} % full.",
            remedy="Delete snapshots, trim the guests' disks, or enlarge the pool with lvextend.",
            values={**values, "percent": data},
        )
    if metadata >= WARNING_PERCENT:
        yield Problem(
            code="thin-pool-metadata",
            severity=Severity.ERROR if metadata >= METADATA_LIMIT_PERCENT else Severity.WARNING,
            object=place,
            message=f"The metadata of thin pool {name} on {node} is {metadata} % full.",
            remedy=f"Delete snapshots, or run 'lvextend --poolmetadatasize +1G {name}', before writes fail.",
            values={**values, "percent": metadata},
        )
    if not pool.zeroes_new_blocks:
        yield Problem(
            code="thin-pool-unzeroed",
            severity=Severity.WARNING,
            object=place,
            message=f"Thin pool {name} on {node} can show a guest the old data of other guests.",
            remedy=f"Run 'lvchange --zero y {name}'. Until then, the storage creates no disks.",
            values=values,
        )
