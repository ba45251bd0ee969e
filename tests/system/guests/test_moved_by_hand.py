"""Tests moving a guest's configuration file by hand during a migration.

No disk may be lost, and an incompletely migrated guest must not run.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from dataclasses import replace as replace_wish
from pathlib import Path

import guests_world
import pytest
from driven_clock import hurry
from guests_world import World
from msgspec.structs import replace
from permits import ANYTHING
from skips import needs_qemu

from kvorum.core.guest_errors import MigrationFailed
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.operations.migration.recovery import recover_source
from kvorum.storage import StorageError
from kvorum.store import MakeDirectory, Rename

pytestmark = needs_qemu
SOURCE_PATH = "nodes/n1/qemu-server/100.conf"


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    hurry(10)
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield world
    await world.close()


async def begin(world: World, storage: str) -> Path:
    """Starts VM 100 on n1 with one disk, and returns the disk's path."""
    kind = world.nodes["n1"].storages.get(storage)
    volume = await kind.allocate(100, 8 << 20, "qcow2")
    disk = f"scsihw: virtio-scsi-pci\nscsi0: {volume},size=8M\n"
    await world.shared.write(SOURCE_PATH, f"memory: 32\nname: t\n{disk}serial0: socket\nvga: none\n")
    await world.nodes["n1"].manager.start(100)
    return kind.path(volume)


async def move(world: World, node: str) -> None:
    folder = f"nodes/{node}/qemu-server"
    operations = [] if world.shared.names(folder) else [MakeDirectory(folder)]
    await world.shared.transact([*operations, Rename(SOURCE_PATH, f"{folder}/100.conf")])


@pytest.mark.parametrize("node", ["n2", "n3"])
@pytest.mark.parametrize("storage", ["local", "shared"])
async def test_the_guest_keeps_running_and_its_disk_when_the_migration_fails_then(
    world: World, storage: str, node: str
) -> None:
    disk = await begin(world, storage)
    migration = world.migration(with_local_disks=True)
    commit = migration._commit

    async def moved_before() -> None:
        await move(world, node)
        await commit()

    migration._commit = moved_before
    with pytest.raises(MigrationFailed):
        await migration.run()
    assert disk.exists()
    guest = world.nodes["n1"].manager.require_running(100)
    assert await guest.refresh() == "running"
    assert world.nodes["n2"].manager.running(100) is None


@pytest.mark.parametrize("node", ["n2", "n3"])
async def test_the_next_daemon_keeps_guest_and_disk_as_well(world: World, node: str) -> None:
    disk = await begin(world, "local")
    source, migration = world.nodes["n1"], world.migration(with_local_disks=True)
    reached, may_end = asyncio.Event(), asyncio.Event()

    async def dead(*_: object) -> None:
        reached.set()
        await may_end.wait()

    migration._commit = dead
    task = asyncio.create_task(migration.run())
    await asyncio.wait_for(reached.wait(), 20)
    await move(world, node)
    await source.manager.detach()
    source.rebuild()
    await attach_all(source.manager)
    await recover_source(source.manager, source.manager.require_running(100))
    restarted = source.unfinished
    await restarted.recover_interrupted()
    assert await restarted.interrupted() == []
    assert disk.exists()
    assert await source.manager.require_running(100).refresh() == "running"
    migration._carry_out = dead
    task.cancel()
    may_end.set()
    await asyncio.gather(task, return_exceptions=True)


async def test_a_half_migrated_guest_restarts_with_its_disk_once_its_source_is_off(
    world: World,
) -> None:
    """The source loses power during the memory transfer. Its connections stay open but silent."""
    disk = await begin(world, "local")
    migration, is_sending = world.migration(with_local_disks=True), asyncio.Event()
    source = world.nodes["n1"].manager.require_running(100)
    send = migration._send

    async def cut() -> None:
        migration._options = replace_wish(migration._options, rate_kib_s=64)
        is_sending.set()
        await send()

    migration._send = cut
    task = asyncio.create_task(migration.run())
    await asyncio.wait_for(is_sending.wait(), 20)
    incoming = world.nodes["n2"].manager.running(100)
    assert incoming is not None
    async with asyncio.timeout(10), incoming.monitor.listen("MIGRATION") as events:
        while (await incoming.monitor.execute("query-migrate")).get("status") != "active":
            await events.next()
    os.kill(source.process.pid, signal.SIGSTOP)
    await move(world, "n2")
    assert await incoming.refresh() == "inmigrate", "while its source is there, that one has the guest"
    members = tuple(replace(member, online=member.name != "n1") for member in world.shared.membership.members)
    world.shared.set_membership(replace(world.shared.membership, members=members, version=2))
    await asyncio.wait_for(incoming.process.ended.wait(), 10)
    async with asyncio.timeout(20):
        while (new_guest := world.nodes["n2"].manager.running(100)) in (
            None,
            incoming,
        ) or new_guest.status != "running":
            await asyncio.sleep(0.01)
    file = world.shared.read("nodes/n2/qemu-server/100.conf")
    assert file is not None and "lock" not in file.text
    assert "local:100/vm-100-disk-1.qcow2" in file.text, "the copy, which was in step"
    assert disk.exists() and disk.with_name("vm-100-disk-1.qcow2").exists()
    source.process.signal(signal.SIGKILL)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_no_disk_is_removed_while_a_qemu_has_it_open(world: World) -> None:
    disk = await begin(world, "local")
    kind, volume = world.nodes["n1"].storages.get("local"), VolumeId("local", f"100/{disk.name}")
    with pytest.raises(StorageError, match=r"is in use by QEMU \(pid \d+\)"):
        await kind.free(volume, ANYTHING)
    assert disk.exists()
    await world.nodes["n1"].manager.stop(100)
    assert await kind.free(volume, ANYTHING)
