"""Tests that a real QEMU keeps its CPU and its accelerator, also if its record lacks the CPU."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import guests_world
import msgspec
import psutil
import pytest
from guests_world import World
from migrating_guest import assert_at_target, assert_still_at_source, begin, create
from skips import needs_qemu

from kvorum.api.declaration import Context, Services
from kvorum.core.background import cancelled_on_exit
from kvorum.core.guest_errors import MigrationFailed, StartFailed
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm import emulation
from kvorum.guests.model.processor import Processor
from kvorum.guests.operations.migration import fit
from kvorum.guests.operations.snapshots.state_volume import start_incoming_qemu
from kvorum.guests.operations.vm.methods.migrate import PreconditionParameters, preconditions
from kvorum.guests.placement import offers
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.storage import Storages

pytestmark = needs_qemu


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    """Two nodes without KVM."""
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield world
    await world.close()


def give_kvm(world: World, node: str, processor: Processor = Processor()) -> None:  # noqa: B008
    starter = world.nodes[node].manager.starter
    starter.facts = replace(starter.facts, accelerator="kvm", processor=processor)


async def foreseen_obstacle(world: World) -> str:
    """Returns the one obstacle that the migration's dialog shows for n2."""
    source, target = world.nodes["n1"].manager, world.nodes["n2"].manager
    await target.store.publish(offers.KEY, offers.encode(offers.own(target.starter)))
    verdicts = await fit.verdicts(source, source.starter.storages, source.registry.config(100), ["n2"])
    (obstacle,) = verdicts["n2"].obstacles
    return str(obstacle)


def hardware(guest: RunningGuest) -> tuple[str, str]:
    argv = psutil.Process(guest.record.pid).cmdline()
    return argv[argv.index("-accel") + 1], argv[argv.index("-cpu") + 1]


async def test_the_dialog_gets_typed_obstacles_from_the_offer_that_a_node_publishes(world: World) -> None:
    source, target = world.nodes["n1"], world.nodes["n2"]
    await world.shared.write("storage.cfg", f"dir: local\n\tpath {world.root}/local\n\tcontent iso\n")
    drives = "ide2: local:iso/a.iso,media=cdrom\nscsi0: local:100/vm-100-disk-0.raw\n"
    await world.shared.write("nodes/n1/qemu-server/100.conf", drives)
    services = Services()
    services.add(GuestManager, source.manager)
    services.add(Storages, source.storages)
    ctx = cast(Context, SimpleNamespace(store=source.store, service=services.get))

    async def answer() -> Any:
        return await preconditions(ctx, PreconditionParameters(node="n1", vmid=100))

    before = await answer()
    assert before["allowed_nodes"] == ["n2"] and before["unknown"]["n2"][0]["code"] == "cd"
    publisher = offers.publisher(target.store, target.manager.starter, target.storages)
    async with cancelled_on_exit(asyncio.create_task(publisher.run())), asyncio.timeout(60):
        while not offers.read(source.store):
            await asyncio.sleep(0.01)
    (obstacle,) = (await answer())["not_allowed_nodes"]["n2"]["obstacles"]
    assert obstacle["code"] == "cd" and obstacle["remedy"].startswith("eject it (qm set 100 --ide2")
    assert obstacle["key"] == "ide2" and obstacle["value"] in obstacle["message"]


async def test_an_emulated_guest_keeps_its_cpu_on_a_node_with_kvm(world: World) -> None:
    await begin(world, extra="cpu: kvm64\n")
    give_kvm(world, "n2")
    await world.migration().run()
    await assert_at_target(world)
    assert hardware(world.nodes["n2"].manager.require_running(100)) == ("tcg", "kvm64,+lahf-lm")
    (problem,) = await emulation.check_kvm(world.nodes["n2"].manager)
    assert (problem.code, problem.object.id) == ("guest-without-kvm", "100")


@pytest.mark.parametrize("cpu_is_unknown", [False, True])
async def test_a_guest_whose_record_lacks_the_cpu_keeps_it_or_stays(
    world: World, cpu_is_unknown: bool
) -> None:
    await create(world, extra="cpu: kvm64\n")
    manager = world.nodes["n1"].manager
    config, path = manager.registry.config(100), manager.starter.files.path(100, "json")
    started = await manager.starter.start(config, cpu="kvm64")
    await started.resume()
    await started.detach()
    path.write_text(json.dumps({k: v for k, v in json.loads(path.read_text()).items() if k != "cpu"}))
    guest = await manager.starter.attach(config)
    assert guest is not None and guest.record.cpu == "kvm64"
    manager.adopt(guest)
    if cpu_is_unknown:
        guest.record = msgspec.structs.replace(guest.record, cpu="")
        with pytest.raises(MigrationFailed, match="exact CPU is unknown"):
            await world.migration().run()
        assert manager.registry.exists(100) and await guest.refresh() == "running"
        return
    await world.migration().run()
    await assert_at_target(world)
    assert hardware(world.nodes["n2"].manager.require_running(100)) == ("tcg", "kvm64")


async def test_saved_memory_resumes_with_the_accelerator_that_it_ran_with(world: World) -> None:
    await create(world, extra="cpu: host\n")
    manager = world.nodes["n1"].manager
    config = manager.registry.config(100)
    with pytest.raises(StartFailed, match="comes from a run with KVM, which this node can't use: a test"):
        await start_incoming_qemu(manager, config, "", "host")
    assert [problem.code for problem in await emulation.check_kvm(manager)] == ["no-kvm"]
    give_kvm(world, "n1")
    assert await emulation.check_kvm(manager) == []
    guest = await start_incoming_qemu(manager, config, "", "max")
    assert hardware(guest) == ("tcg", "max")
    assert "qm reboot 100" in manager.starter.emulation_warning(guest)


async def test_a_processor_that_lacks_a_feature_is_refused_before_it_starts_a_qemu(world: World) -> None:
    await begin(world, extra="cpu: max\n")
    give_kvm(world, "n1", Processor(frozenset({"aes", "sse2"})))
    give_kvm(world, "n2", Processor(frozenset({"sse2"})))
    manager = world.nodes["n1"].manager
    guest = manager.require_running(100)
    guest.record = msgspec.structs.replace(guest.record, accelerator="kvm")
    reason = await foreseen_obstacle(world)
    assert "lacks features that the VM uses (aes)" in reason
    with pytest.raises(MigrationFailed, match=r"lacks features that the VM uses \(aes\)"):
        await world.migration().run()
    assert_still_at_source(world)
    assert not world.nodes["n2"].manager.starter.files.path(100, "log").exists()
