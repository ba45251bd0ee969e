"""Tests that a job that becomes synchronous keeps its guest's protection until the first sync."""

from __future__ import annotations

import pytest
from sync_world import JOB, running_world
from three_nodes import until

from kvorum.ha.daemons.facts import GuestFacts
from kvorum.replication.records.config import FILE, changed

PATH = f"/cluster/replication/{JOB}"


async def test_ha_accepts_a_loss_until_the_first_sync(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_world(tmp_path_factory.mktemp("c"), monkeypatch) as world:
        cluster, store = world.cluster, world.cluster.store

        def limit() -> int | None:
            return GuestFacts(store).resources(placed=False)["vm:100"].max_replica_age

        await cluster.create(100, scsi0="local:0.01,format=raw")
        await world.operate("POST", "status/start")
        assert any("asynchronously" in warning for warning in await world.add_job())
        await cluster.run_replication(100)
        await cluster.manage(100)
        assert limit() is None
        await cluster["n1"].kill()
        await until(lambda: "n2" in cluster.runs_on(100))
        assert limit() is None
        await cluster["n1"].boot()
        await until(lambda: world.session)
        assert limit() == 0

        await cluster.call("PUT", PATH, {"disable": 1})
        await until(lambda: not world.session)
        await cluster.call("PUT", PATH, {"mode": "sync"})
        assert limit() == 0, "the mode has not changed"
        await cluster.call("PUT", PATH, {"mode": "async"})
        await store.write(FILE, changed(store.read(FILE).text, JOB, {"mode": "sync"}).encode())
        assert limit() == 0, "a stored job may be like this"
        for mode in ("async", "sync"):
            await cluster.call("PUT", PATH, {"mode": mode})
            assert limit() is None
