"""Containers keep their data and their confinement where two features meet."""

from __future__ import annotations

import pytest
from guests_world import Lines
from plain_containers import cluster, create, mounted, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import ThreeNodes

from kvorum.guests import GuestLocked, GuestManager
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.point_in_time import PointsInTime
from kvorum.guests.snapshots import tree

# ruff: noqa: F811
pytestmark = needs_mounts
CT, CONFIG = "/nodes/n1/lxc/200", "nodes/n1/lxc/200.conf"
JOB = {"id": "200-0", "type": "local", "target": "n2", "schedule": "2099-1-1"}


@pytest.mark.parametrize("way", ["migration", "recovery"])
async def test_restore_points_keep_their_raw_lines_as_snapshots(cluster: ThreeNodes, way: str) -> None:
    await create(cluster)
    await cluster.store.write(CONFIG, f"{cluster.store.read(CONFIG).text}lxc.cap.drop: sys_time\n")
    await cluster.call("POST", "/cluster/replication", {**JOB, "points": 5})
    for _ in range(2):
        await cluster.run_replication(200)
    if way == "migration":
        await cluster.run("POST", f"{CT}/migrate", {"target": "n2"})
    else:
        newest = (await cluster.call("GET", "/kvorum/copies/200"))[0]["copy"]
        await cluster.run("POST", "/kvorum/copies/200/recover", {"copy": newest, "start": 0})
    config = cluster["n2"].service(GuestManager).registry.container_config(200)
    assert tree.snapshots(config)
    for name in tree.snapshots(config):
        assert [line.value for line in tree.rolled_back(config, name, "").raw] == ["sys_time"]


async def test_volumes_that_an_administrator_has_mounted_are_not_read(cluster: ThreeNodes) -> None:
    await create(cluster, storage="shared")
    volumes, registry = cluster["n1"].service(ContainerVolumes), cluster["n1"].service(GuestManager).registry
    await volumes.mount(registry.container_config(200), print)
    try:
        with pytest.raises(GuestLocked, match="pct unmount 200"):
            async with cluster["n1"].service(PointsInTime).take(200, "replication", Lines()):
                pass
    finally:
        await volumes.unmount(200)
