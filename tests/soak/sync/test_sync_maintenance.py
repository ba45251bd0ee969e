"""Tests maintenance and the cluster's update with a synchronous guest on two nodes. The third only votes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
from dummy_packages import Package
from sync_world import World, running_world
from three_nodes import until
from updating_nodes import NEEDS_REBOOT, PATH, ended, machines_of

from kvorum.core.recovery import DaemonLog
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.daemons import node_shutdown
from kvorum.ha.daemons.node_shutdown import NodeShutdown


@pytest.fixture
async def world(
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> AsyncIterator[World]:
    monkeypatch.setattr(node_shutdown, "GRACE_S", 0.0)
    async with running_world(tmp_path_factory.mktemp("c"), monkeypatch) as world:
        await world.cluster.call("PUT", "/storage/local", {"nodes": "n1,n2"})
        await world.start()
        yield world
        assert len(world.witness.boots) == 1
    lines = [record.getMessage() for record in caplog.get_records("call")]
    reasons = [line for line in lines if "leaves sync" in line or "is paused" in line]
    assert reasons and all(line.endswith("is shutting down") for line in reasons), reasons


async def shut_down(world: World, name: str) -> None:
    """Do what pve-guests does. The guest's writes must not depend on the node afterwards."""
    shutdown = world.cluster[name].service(NodeShutdown)
    shutdown.announce(going=True)
    async with shutdown.around_guests(DaemonLog()):
        pass
    assert not world.session
    guest = world.cluster[world.cluster.node_of(100)].service(GuestManager).require_qemu(100)
    await until(lambda: not guest.replica_session)


async def migration_logs(world: World) -> list[str]:
    return [task.log for node in ("n1", "n2") for task in await world.cluster.tasks(node, "qmigrate")]


async def test_maintenance_moves_the_guest_away_and_back_in_sync(world: World) -> None:
    cluster = world.cluster
    await cluster.manage(100)
    async with world.staying_in_sync():
        await cluster.call("POST", "/kvorum/cluster/ha/maintenance", {"node": "n1", "enable": 1})
        await world.witness.sees_writes("n2")
        await until(lambda: cluster.ha_state(100) == "started")
        session = await world.in_sync()
    await shut_down(world, "n1")
    await cluster["n1"].stop_ha()
    await cluster["n1"].kill()
    await world.witness.sees_writes("n2")
    await cluster["n1"].boot()
    session = await world.in_sync(after=session)
    async with world.staying_in_sync():
        await cluster.call("POST", "/kvorum/cluster/ha/maintenance", {"node": "n1", "enable": 0})
        await world.witness.sees_writes("n1")
        await world.in_sync(after=session)
    await world.assert_equal_disks()


@pytest.mark.parametrize("is_managed", [True, False], ids=["ha", "plain"])
async def test_one_button_updates_and_reboots_both_nodes(world: World, is_managed: bool) -> None:
    cluster, machines = world.cluster, machines_of(world.cluster)
    machines.shut_down = lambda name: shut_down(world, name)
    if is_managed:
        await cluster.manage(100)
    for name in ("n1", "n2"):
        machines.systems[name].install(Package("tool", "1"))
    machines.systems["n1"].repository.publish(Package("tool", "2", postinst=NEEDS_REBOOT))
    await cluster.run("POST", f"{PATH}/refresh")
    await cluster.call("POST", PATH)
    await until(lambda: machines.boots["n2"])
    await until(lambda: cluster.node_of(100) == "n2")
    await until(lambda: machines.boots["n1"])
    assert (await ended(cluster)).startswith("The update has ended on")
    await asyncio.gather(*machines.reboots)
    logs = await migration_logs(world)
    assert len(logs) == 2 and all("nothing is sent" in log and "WARN" not in log for log in logs), logs
    await world.witness.sees_writes("n1")
    await world.in_sync()
    await world.assert_equal_disks()
