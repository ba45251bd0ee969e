"""Takes a job with hourly and daily restore points through thirty days, on a driven clock."""

from __future__ import annotations

import time
from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest
from guest_copies import LOCAL, power
from system.together.test_earlier_states import cloned, fail_over, migrate, points
from three_nodes import ThreeNodes

from kvorum.guests.model.snapshot_tree import restore_points

START = datetime(2024, 1, 1)
MINUTES_APART = {9: 60, 29: 40}
"""The pause between the runs of the busy days. The other days have two runs."""
RUNS = [
    START + timedelta(days=day, minutes=minute)
    for day in range(30)
    for minute in range(0, 24 * 60, MINUTES_APART.get(day, 12 * 60))
]
MIGRATIONS = (START + timedelta(days=9, hours=20), START + timedelta(days=29, hours=6))
FAILOVERS = (START + timedelta(days=10, hours=12), START + timedelta(days=29, hours=16))


def by_the_rules(runs: list[datetime]) -> set[datetime]:
    """Returns the last 3 runs, and then the last runs of 24 earlier hours and of 7 earlier days."""
    kept = runs[-3:]
    for count, zeroes in ((24, {"minute": 0}), (7, {"minute": 0, "hour": 0})):
        last_of = {run.replace(**zeroes): run for run in runs if run < kept[0].replace(**zeroes)}
        kept = [*last_of.values()][-count:] + kept
    return set(kept)


async def mark_in(cluster: ThreeNodes, point: str) -> int:
    """Returns the byte in a clone of a restore point, which lies in the replica or in the guest's disk."""
    if (name := f"replica-{point}") not in restore_points(cluster.config(100)):
        return await cloned(cluster, point)
    newid = int(await cluster.call("GET", "/cluster/nextid"))
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"snapname": name, "newid": newid})
    return cluster.read(newid)


@pytest.mark.timeout(2400)
async def test_each_run_leaves_exactly_the_points_of_the_rules(three_nodes: ThreeNodes) -> None:
    cluster, clock = three_nodes, SimpleNamespace(monotonic=time.monotonic, time=START.timestamp)
    for module in ("guests.operations.point_in_time.points", "replication.transfer.renewal"):
        cluster.patch.setattr(f"kvorum.{module}.time", clock)
    await cluster.create(100, scsi0=LOCAL, start=1)
    job = {"id": "100-0", "target": "n2", "schedule": "2099-1-1"}
    await cluster.call(
        "POST", "/cluster/replication", job | {"prune-points": "keep-last=3,keep-hourly=24,keep-daily=7"}
    )
    ids: dict[int, str] = {}
    for number, now in enumerate(RUNS):
        await cluster.write(100, number)
        clock.time = now.timestamp
        await cluster.run_replication(100)
        found = await points(cluster)
        assert set(map(datetime.fromtimestamp, found)) == by_the_rules(RUNS[: number + 1]), now
        assert all(ids.setdefault(at, id) == id for at, id in found.items())
        if now in MIGRATIONS:
            await migrate(cluster, "n2" if cluster.node_of(100) == "n1" else "n1")
        elif now in FAILOVERS:
            await fail_over(cluster)
            if not cluster.runs_on(100):
                await power(cluster, "start")
    assert len(found) == 34
    for at in sorted(found)[::8]:
        assert await mark_in(cluster, found[at]) == RUNS.index(datetime.fromtimestamp(at))
