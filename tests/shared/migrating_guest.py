"""Creates a guest for migrations between two in-process nodes, and checks where it ends up."""

from __future__ import annotations

import asyncio

from guests_world import World
from typical_hardware import CONTROLLER, disk_options

from kvorum.guests.operations.migration.departure import until_gone


async def create(world: World, storage: str = "shared", extra: str = "") -> None:
    volume = await world.nodes["n1"].storages.get(storage).allocate(100, 8 << 20, "qcow2")
    options = disk_options(world.nodes["n1"].manager.starter.facts)
    disk = f"scsihw: {CONTROLLER}\nscsi0: {volume},{options},size=8M\n"
    text = f"memory: 32\nname: t\n{disk}serial0: socket\nvga: none\n{extra}"
    await world.shared.write("nodes/n1/qemu-server/100.conf", text)


async def begin(world: World, storage: str = "shared", extra: str = "") -> None:
    await create(world, storage, extra)
    await world.nodes["n1"].manager.start(100)


def assert_still_at_source(world: World) -> None:
    assert world.nodes["n1"].manager.require_running(100).status == "running"
    assert world.nodes["n2"].manager.running(100) is None
    assert world.shared.read("nodes/n2/qemu-server/100.conf") is None
    file = world.shared.read("nodes/n1/qemu-server/100.conf")
    assert file is not None and "lock:" not in file.text
    assert not list(world.nodes["n2"].paths.state.glob("incoming/*"))
    assert not list(world.nodes["n2"].paths.guests_run.glob("*.tls"))


async def assert_at_target(world: World) -> None:
    async with asyncio.timeout(20):
        await until_gone(world.nodes["n1"].manager, 100)
    assert world.nodes["n1"].manager.running(100) is None
    guest = world.nodes["n2"].manager.require_running(100)
    assert await guest.refresh() == "running"
    assert world.shared.read("nodes/n1/qemu-server/100.conf") is None
    file = world.shared.read("nodes/n2/qemu-server/100.conf")
    assert file is not None and "lock:" not in file.text
    # The target may still be cleaning up. If the source's call was late, the target resumed the guest on its
    # own when it saw the migration committed in the store.
    async with asyncio.timeout(10):
        while list(world.nodes["n2"].paths.state.glob("incoming/*.json")):
            await asyncio.sleep(0.01)
