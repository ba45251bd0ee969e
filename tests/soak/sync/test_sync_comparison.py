"""Tests that the comparison of a guest's disks with its replica finds a difference, and invents none."""

from __future__ import annotations

import asyncio

import pytest
from counting_guest import DISK_BYTES
from sync_world import World, world_fixture  # noqa: F401

from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.snapshots.quiesce import Quiesce


async def test_a_restore_point_does_not_resume_the_guest_during_a_comparison(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.cluster.add_lvm()  # the guest is paused for the snapshots of several thin volumes
    await world.start("thin")
    await world.cluster.run_replication(100)
    is_paused, pause, differences = asyncio.Event(), Quiesce.pause, world.differences

    async def noted(quiesce: Quiesce) -> None:
        await pause(quiesce)
        is_paused.set()

    async def after_the_run() -> list[str]:
        await run
        assert await world.cluster["n1"].service(GuestManager).require_running(100).refresh() == "paused"
        return await differences()

    monkeypatch.setattr(Quiesce, "pause", noted)
    monkeypatch.setattr(world, "differences", after_the_run)
    run = asyncio.create_task(world.cluster.run_replication(100))
    await is_paused.wait()
    await world.assert_equal_disks()


async def test_one_wrong_byte_in_the_replica_is_found(world: World) -> None:
    await world.cluster.add_lvm()
    await world.start("thin")
    await world.operate("POST", "status/suspend")
    volume = VolumeId.parse(world.replica().volumes["scsi1"][0])
    with world.cluster.image("n2", volume).open("r+b") as image:
        image.seek(DISK_BYTES - 1)
        image.write(b"\xa5")
    with pytest.raises(AssertionError, match="scsi1: Content mismatch"):
        await world.assert_equal_disks()
