"""Tests that repeated failovers in sync leave no last state."""

from __future__ import annotations

import pytest
from guest_copies import LOCAL, power
from sync_world import running_world
from system.together.test_newer_data import fail_over
from three_nodes import until

from kvorum.replication.records import failover


@pytest.mark.parametrize("points", [1, 2])
async def test_failovers_in_sync_leave_no_last_state(
    points: int, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_world(tmp_path_factory.mktemp("c"), monkeypatch) as world:
        cluster = world.cluster
        await cluster.create(100, scsi0=LOCAL)
        await world.add_job(points=points)
        await power(cluster, "start")
        for lost, target in (("n1", "n2"), ("n2", "n1")):
            await world.operate("POST", "snapshot", snapname=f"on_{lost}")
            await cluster.run_replication(100)
            await until(lambda: world.state.session)
            await fail_over(cluster, lost, target)
            entry = failover.read(cluster.store, 100)
            await cluster[lost].boot()
            await until(lambda: world.state.session and failover.read(cluster.store, 100) is None)
            rows = await cluster.call("GET", "/kvorum/copies/100")
            assert "last-state" not in [row["kind"] for row in rows], str(entry)
