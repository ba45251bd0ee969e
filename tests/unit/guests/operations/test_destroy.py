"""Tests that destroying a guest removes its volumes and, on request, unreferenced volumes with its id."""

from __future__ import annotations

from pathlib import Path

import pytest
from guests_world import World

from kvorum.core.errors import KvorumError, NoQuorum
from kvorum.guests.operations.destroy import Removal
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.storage.images import marks

FACTS = NodeFacts("qemu", "10.0.2", "tcg", {"pc": "pc-i440fx-10.0"})
NAMES = {
    "local/images/100/vm-100-disk-0.raw": "named",
    "local/images/100/vm-100-disk-1.raw": "unreferenced",
    "shared/images/100/vm-100-disk-0.raw": "unreferenced",
    "local/images/100/vm-100-disk-2.raw": "another's",
    "local/images/101/vm-101-disk-0.raw": "another's",
}


@pytest.fixture
async def world(tmp_path: Path) -> World:
    world = World(tmp_path, FACTS)
    await world.setup()
    for name in NAMES:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(bytes(1 << 20))
        marks.add(tmp_path / name)
    await world.shared.write("nodes/n1/qemu-server/100.conf", "scsi0: local:100/vm-100-disk-0.raw\n")
    await world.shared.write(
        "nodes/n1/qemu-server/101.conf",
        "scsi0: local:101/vm-101-disk-0.raw\nscsi1: local:100/vm-100-disk-2.raw\n",
    )
    return world


def removal(world: World) -> Removal:
    node = world.nodes["n1"]
    return Removal(node.manager, node.storages, node.unfinished)


def remaining_volumes(world: World) -> set[str]:
    return {kind for name, kind in NAMES.items() if (world.root / name).exists()}


@pytest.mark.parametrize(
    ("unreferenced", "stay"), [(False, {"unreferenced", "another's"}), (True, {"another's"})]
)
async def test_unreferenced_volumes_are_removed_only_on_request(
    world: World, unreferenced: bool, stay: set[str]
) -> None:
    await removal(world).destroy(100, unreferenced=unreferenced, who="root@pam", log=world.log)
    assert remaining_volumes(world) == stay
    assert all((world.root / name).exists() for name, kind in NAMES.items() if kind in stay)


async def test_a_guest_that_stays_keeps_all_volumes(world: World) -> None:
    world.nodes["n1"].store.failures = [NoQuorum("the quorum is lost in this moment")]
    with pytest.raises(KvorumError):
        await removal(world).destroy(100, unreferenced=True, who="root@pam", log=world.log)
    assert remaining_volumes(world) == set(NAMES.values())


async def test_another_guests_free_text_keeps_no_volume(world: World) -> None:
    volume, path = "local:100/vm-100-disk-0.raw", world.root / "local/images/100/vm-100-disk-0.raw"
    await world.shared.write("nodes/n1/lxc/102.conf", "")
    notes = f"scsi0: {volume}\n{path}\n"
    texts = {"description": notes, "env": f"A={volume}", "entrypoint": str(path)}
    texts["mp0"] = f"local:102/vm-102-disk-0.raw,mp=/ {volume}"
    config = await world.nodes["n1"].manager.registry.edit(102, texts, who="a@pve")
    await removal(world).destroy(100, who="root@pam", log=world.log)
    assert not path.exists() and config.document.description == notes


@pytest.mark.parametrize("start", ["#scsi0: ", "scsi0: ", "args: ", "memory: ", "memory: 64 # ", "csi0: "])
async def test_a_removal_says_which_line_keeps_a_volume(world: World, start: str) -> None:
    await world.shared.write("nodes/n1/qemu-server/102.conf", f"{start}local:100/vm-100-disk-0.raw\n")
    await removal(world).destroy(100, who="root@pam", log=world.log)
    assert "named" in remaining_volumes(world)
    assert "102" in world.log.text.partition("keeping 'local:100/vm-100-disk-0.raw', because")[2]
