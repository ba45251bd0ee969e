"""Finds the problems of a thin pool, for the list of problems. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator

from kvorum.core.problems import Object, Problem, Severity
from kvorum.storage.kinds.lvm.report import Logical
from kvorum.storage.kinds.lvm.thin import METADATA_LIMIT_PERCENT

WARNING_PERCENT = 80


def pool_problems(node: str, storage: str, name: str, pool: Logical) -> Iterator[Problem]:
    """Yields the problems of the pool ``name``, which is written as ``GROUP/POOL``."""

    def problem(code: str, is_error: bool, message: str, remedy: str, **values: int) -> Problem:
        return Problem(
            code=code,
            severity=Severity.ERROR if is_error else Severity.WARNING,
            object=Object.storage(storage),
            message=message,
            remedy=remedy,
            values={"node": node, "pool": name, **values},
        )

    data, metadata = int(pool.data_percent or 0), int(pool.metadata_percent or 0)
    if pool.is_broken:
        yield problem(
            "thin-pool-broken", True, f"Thin pool {name} on {node} is read-only or needs a repair.",
            f"Stop its VMs, deactivate the pool, and run 'lvconvert --repair {name}'.",
        )  # fmt: skip
    if data >= WARNING_PERCENT:
        yield problem(
            "thin-pool-filling", data >= 95, f"Thin pool {name} on {node} is {data} % full.",
            "Delete snapshots, trim the guests' disks, or enlarge the pool with lvextend.", percent=data,
        )  # fmt: skip
    if metadata >= WARNING_PERCENT:
        yield problem(
            "thin-pool-metadata", metadata >= METADATA_LIMIT_PERCENT,
            f"The metadata of thin pool {name} on {node} is {metadata} % full; at 100 %, writes fail.",
            f"Delete snapshots, or run 'lvextend --poolmetadatasize +1G {name}'.", percent=metadata,
        )  # fmt: skip
    if not pool.zeroes_new_blocks:
        yield problem(
            "thin-pool-unzeroed", False,
            f"Thin pool {name} on {node} can show a guest the old data of other guests.",
            f"Run 'lvchange --zero y {name}'. Until then, the storage creates no disks.",
        )  # fmt: skip
