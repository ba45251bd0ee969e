"""Finds the problems of a thin pool and of a volume group, for the list of problems. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator

from kvorum.core.problems import Object, Problem, Severity
from kvorum.storage.kinds.lvm import remedies
from kvorum.storage.kinds.lvm.report import Logical, Report

METADATA_LIMIT_PERCENT = 90
"""From this usage of its metadata, a pool gets no new disks or snapshots. Full metadata stops all writes."""
WARNING_PERCENT = 80
AREA_WARNING_PERCENT, AREA_ERROR_PERCENT = 60, 90
"""The warning comes early, because the remedy needs a disk, and some room in the old area."""


def group_problems(node: str, storage: str, group: str, report: Report) -> Iterator[Problem]:
    """Yields the problems of a volume group."""
    if (percent := report.area_percent) >= AREA_WARNING_PERCENT:
        command = remedies.larger_area(group, report)
        yield Problem(
            code="lvm-metadata-filling",
            severity=Severity.ERROR if percent >= AREA_ERROR_PERCENT else Severity.WARNING,
            object=Object.storage(storage),
            message=(
                f"The metadata area of volume group {group} on {node} is {percent} % full; a full one takes "
                "no more disks or snapshots."
            ),
            remedy=f"Delete snapshots, keep fewer earlier replicas, or run on {node}: {command}",
            values={"node": node, "group": group, "percent": percent, "command": command},
        )


def pool_problems(node: str, storage: str, group: str, report: Report, pool: Logical) -> Iterator[Problem]:
    """Yields the problems of a thin pool in the group that ``report`` describes."""
    name = f"{group}/{pool.name}"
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
        command = remedies.larger_pool(group, report, pool)
        yield Problem(
            code="thin-pool-filling",
            severity=Severity.ERROR if data >= 95 else Severity.WARNING,
            object=place,
            message=f"Thin pool {name} on {node} is {data} % full.",
            remedy=f"Delete snapshots, trim the guests' disks, or run on {node}: {command}",
            values={**values, "percent": data, "command": command},
        )
    if metadata >= WARNING_PERCENT:
        command = remedies.larger_pool_metadata(group, report, pool)
        yield Problem(
            code="thin-pool-metadata",
            severity=Severity.ERROR if metadata >= METADATA_LIMIT_PERCENT else Severity.WARNING,
            object=place,
            message=f"The metadata of thin pool {name} on {node} is {metadata} % full.",
            remedy=f"Before writes fail, delete snapshots, or run on {node}: {command}",
            values={**values, "percent": metadata, "command": command},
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
