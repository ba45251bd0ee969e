"""Tests that the next daemon completes or undoes an incoming migration from its record."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from driven_clock import hurry
from guests_world import World
from skips import needs_qemu

from kvorum.store import Membership

pytestmark = needs_qemu
FACTS: Any = None
"""A placeholder for the host's facts, which are not needed because these tests start no guest."""
TARGET_PATH, SOURCE_PATH = "nodes/n2/qemu-server/100.conf", "nodes/n1/qemu-server/100.conf"
CONFIG = "memory: 32\nname: t\nscsi0: local:100/vm-100-disk-0.qcow2,size=1M\n"
SHORTEST_RECORD = (
    '[{"vmid":100,"source":"n1","token":"0123","config":CONFIG,"online":false,"running":false,"disks":[{"key":'
    '"scsi0","volid":"local:100/vm-100-disk-0.qcow2","storage":"local","format":"qcow2","size":1048576,'
    '"shared":false}],"bridges":{},"machine":"","accelerator":"","version":"","memory_mib":32,"key":"",'
    '"secure":true,"network":"","channels":0},{"scsi0":"local:100/vm-100-disk-1.qcow2"}]'
).replace("CONFIG", json.dumps(CONFIG))


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    """Two nodes. n2 has the record and the copied disk of VM 100, which is migrating from n1."""
    hurry(10)
    world = World(tmp_path, FACTS)
    await world.setup()
    for number in (0, 1):
        await (
            world.nodes["n2"]
            .storages.get("local")
            .allocate(100, 1 << 20, "qcow2", f"vm-100-disk-{number}.qcow2")
        )
    folder = world.nodes["n2"].paths.state / "incoming"
    folder.mkdir(parents=True)
    (folder / "100.json").write_text(SHORTEST_RECORD)
    yield world
    await world.close()


def disks(world: World) -> set[str]:
    return {path.name for path in (world.root / "local/images/100").iterdir()}


async def until_no_record(world: World) -> None:
    async with asyncio.timeout(10):
        while list((world.nodes["n2"].paths.state / "incoming").iterdir()):
            await asyncio.sleep(0.01)


async def test_a_copy_in_a_record_without_optional_fields_is_removed_if_the_guest_stayed(
    world: World,
) -> None:
    await world.shared.write(SOURCE_PATH, CONFIG)
    await world.nodes["n2"].incoming.recover()
    await until_no_record(world)
    assert disks(world) == {"vm-100-disk-0.qcow2"}


async def test_the_copy_is_kept_if_the_guest_has_arrived(world: World) -> None:
    await world.shared.write(TARGET_PATH, CONFIG.replace("disk-0", "disk-1"))
    await world.nodes["n2"].incoming.recover()
    await until_no_record(world)
    assert disks(world) == {"vm-100-disk-0.qcow2", "vm-100-disk-1.qcow2"}


async def test_a_failure_is_retried_and_reported_once(world: World, caplog: pytest.LogCaptureFixture) -> None:
    hurry(6000)
    await world.shared.write(TARGET_PATH, CONFIG.replace("disk-0", "disk-1"))
    membership = world.shared.membership
    world.shared.set_membership(Membership(membership.cluster, membership.members, False, 2, "one of two"))
    with caplog.at_level(logging.ERROR):
        await world.nodes["n2"].incoming.recover()
        async with asyncio.timeout(10):
            while "one of two" not in caplog.text:
                await asyncio.sleep(0.01)
        await asyncio.sleep(0.05)
    assert caplog.text.count("one of two") == 1
    world.shared.set_membership(membership)
    await until_no_record(world)


@pytest.mark.parametrize("text", ["{", SHORTEST_RECORD.replace("local:100/vm-100-disk-1.qcow2", "nonsense")])
async def test_an_unreadable_record_is_reported_and_kept(
    world: World, text: str, caplog: pytest.LogCaptureFixture
) -> None:
    file = world.nodes["n2"].paths.state / "incoming/100.json"
    file.write_text(text)
    await world.shared.write(SOURCE_PATH, CONFIG)
    with caplog.at_level(logging.ERROR):
        await world.nodes["n2"].incoming.recover()
    assert str(file) in caplog.text
    assert file.exists() and len(disks(world)) == 2
