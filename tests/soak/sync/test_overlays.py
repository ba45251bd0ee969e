"""Interrupts the target at each step of a restore point in sync, and looks for the guest's writes."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import AsyncIterator
from typing import Any

import pytest
from guest_copies import LOCAL, OFF, cloned, copies, recover
from large_disks import at_rest, large_guest
from sync_world import JOB, World, running_world
from three_nodes import until

from kvorum.core.ids import VolumeId
from kvorum.guests.vm.synchronous.overlays import OverlayGraph
from kvorum.replication.transfer import target
from kvorum.replication.transfer.overlays import Overlays
from kvorum.replication.transfer.target import Receiver

STEPS = ("transaction", "blockdev-reopen", "block-commit", "job-complete", "job-finalize", "job-dismiss")


@pytest.fixture
async def world(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[World]:
    monkeypatch.setattr(target, "CLOSE_S", 0.01)
    async with running_world(tmp_path_factory.mktemp("c"), monkeypatch) as world:
        await large_guest(world)
        await world.cluster.write(100, 5)
        await world.cluster.run_replication(100)
        await at_rest(world.cluster)
        yield world


async def halt_before(world: World, step: str, byte: int) -> None:
    """Make a restore point up to a command of the target's storage daemon. The guest last writes ``byte``."""
    cluster, execute, halted = world.cluster, OverlayGraph._execute, asyncio.Event()

    async def halting(graph: OverlayGraph, command: str, arguments: Any = None) -> Any:
        if command == "block-commit":  # QEMU holds all writes before job-finalize
            await cluster.write(100, byte if step == "job-finalize" else 1)
        if command == step:
            if step != "job-finalize":
                await cluster.write(100, byte)
            halted.set()
            await asyncio.Event().wait()
        return await execute(graph, command, arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(OverlayGraph, "_execute", halting)
        await cluster.call("POST", f"/kvorum/nodes/n1/replication/{JOB}/run")
        await until(halted.is_set)


async def test_a_new_daemon_completes_each_step_in_the_same_session(world: World) -> None:
    cluster, session = world.cluster, world.session
    cluster.patch.setattr("kvorum.guests.vm.synchronous.graph.SILENCE_S", 600.0)
    for byte, step in enumerate(STEPS, 7):
        await halt_before(world, step, byte)
        await cluster["n2"].restart_daemon()
        await world.assert_equal_disks()
        assert world.session == session, step


@pytest.mark.parametrize("step", [*STEPS, "lost overlay"])
async def test_a_power_cut_of_both_nodes_loses_no_write(world: World, step: str) -> None:
    cluster = world.cluster
    await halt_before(world, step if step in STEPS else "block-commit", 7)
    for node in ("n1", "n2"):
        await cluster[node].kill()
    [overlay] = cluster["n2"].root.glob("state/vz/images/.overlays/*/*")
    if step not in STEPS:
        overlay.unlink()
    await cluster["n2"].boot()
    await cluster["n2"].service(Receiver).end(JOB)
    assert bool(world.replica().last_session) == (step in STEPS) and not overlay.exists()
    [replica] = await copies(cluster, ("replica", "n2"), kind="replica")
    await recover(cluster, replica, **OFF)
    assert cluster.read(100) == (7 if step in STEPS else 5)


async def test_the_restore_point_of_a_migration_outlives_its_storage_daemon(world: World) -> None:
    cluster = world.cluster

    async def dying(_: OverlayGraph) -> None:
        await cluster.write(100, 7)
        await cluster["n2"].kill()
        await cluster["n1"].service(Receiver).sessions.interrupt(JOB)

    cluster.patch.setattr(OverlayGraph, "release", dying)
    parameters = {"target": "n2", "online": 1, "with-local-disks": 1}
    await cluster.wait(await cluster.call("POST", f"{cluster.vm(100)}/migrate", parameters))
    await cluster["n1"].service(Receiver).end(JOB)
    points = enumerate(world.replica("n1").points, 101)
    assert [await cloned(cluster, {"copy": point.id}, newid) for newid, point in points] == [5, 7]


@pytest.mark.parametrize("missing", ["volume", "overlay"])
async def test_a_missing_file_costs_no_other_writes(
    missing: str, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def in_order(overlays: Overlays, session: str) -> dict[str, Any]:
        return dict(sorted((await used(overlays, session)).items()))

    def has_write(key: str) -> bool:
        command = ["qemu-io", "-r", "-U", "-c", "read -P 7 64k 64k", images[key]]
        return subprocess.run(command, check=False, capture_output=True).returncode == 0

    used = Overlays.used
    monkeypatch.setattr(Overlays, "used", in_order)
    async with running_world(tmp_path_factory.mktemp("c"), monkeypatch) as world:
        cluster, receiver = world.cluster, world.cluster["n2"].service(Receiver)
        await cluster.create(100, scsi0=LOCAL, scsi1=LOCAL)
        await world.add_job()
        await world.operate("POST", "status/start")
        await until(lambda: world.state.session and world.replica().session)
        images = {k: cluster.image("n2", VolumeId.parse(v)) for k, (v, _) in world.replica().volumes.items()}
        async with receiver.exclusive(JOB, while_served=True):
            await receiver.sessions.release_images(JOB)
            for key in images:
                await cluster.write(100, 7, key)
            await cluster["n1"].kill()
            [overlay] = cluster["n2"].root.glob("state/vz/images/.overlays/*/scsi0")
            away = (images["scsi0"] if missing == "volume" else overlay).rename(cluster.root / "away")
            await receiver.sessions.end(JOB)
            assert has_write("scsi1")
            aside = await receiver.replicas.set_aside(JOB)
            await receiver.sessions.end(JOB)
        if missing == "volume":
            away.rename(images["scsi0"])
            await receiver.end(aside)
            assert has_write("scsi0") and receiver.replicas.read(aside).newest.session
        assert not overlay.parent.exists()
