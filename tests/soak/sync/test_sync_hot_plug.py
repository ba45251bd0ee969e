"""Tests that a session has a disk that was being added while its run began."""

from __future__ import annotations

import asyncio

import pytest
from sync_world import running_world
from three_nodes import until


async def test_a_guest_that_migrates_during_a_hot_plug_stays_protected(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_world(tmp_path_factory.mktemp("c"), monkeypatch) as world:
        cluster = world.cluster
        await cluster.add_lvm()
        await world.start("thin", scsihw="virtio-scsi-pci")
        plugging = asyncio.create_task(
            cluster.call("PUT", f"{cluster.vm(100)}/config", {"scsi5": "thin:0.004"})
        )
        await until(lambda: not world.session)
        await world.operate("POST", "migrate", target="n2", online=1, **{"with-local-disks": 1})
        await plugging
        await world.in_sync()
