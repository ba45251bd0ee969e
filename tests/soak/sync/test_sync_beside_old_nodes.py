"""Tests that a target stores nothing that Kvorum 0.4 would misread, while a node can return to it."""

from __future__ import annotations

import pytest
from large_disks import SnapshotWork, at_rest, large_guest
from sync_world import running_world
from system.together.test_newer_data import fail_over
from three_nodes import until

from kvorum.replication.records import legacy
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.replicas import Replicas


@pytest.mark.parametrize("ending", ["failover", "upgrade"])
async def test_overlays_and_owed_points_wait_for_the_last_upgrade(
    ending: str, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    write, deferred = Replicas._write_blocking, set[str]()

    def noting(replicas: Replicas, replica: Replica) -> None:
        deferred.add(replica.deferred)
        write(replicas, replica)

    def has_overlays() -> bool:
        return any(cluster.root.glob("*/state/vz/images/.overlays"))

    monkeypatch.setattr(Replicas, "_write_blocking", noting)
    monkeypatch.setattr(legacy, "is_over", lambda store: False)
    async with running_world(tmp_path_factory.mktemp("c"), monkeypatch) as world:
        cluster = world.cluster
        await large_guest(world)
        assert not has_overlays()
        if ending == "upgrade":
            monkeypatch.setattr(legacy, "is_over", lambda store: True)
            await cluster.run_replication(100)
            await until(lambda: has_overlays() and world.state.session)
            return
        async with world.staying_in_sync():
            await cluster.run_replication(100)
            await world.operate("POST", "migrate", target="n2", online=1, **{"with-local-disks": 1})
            await cluster.run_replication(100)
        await at_rest(cluster)
        await cluster.write(100, 9)
        work = SnapshotWork(cluster)
        await fail_over(cluster, "n2", "n1")
        assert {"make", "go back to"} <= work.take()
        assert cluster.read(100) == 9 and deferred == {""} and not has_overlays()
