"""Tests creating a guest from an OVF appliance on a storage. Root may also give the appliance's path."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from guests_world import Lines, MemoryStore, Node
from sample_appliance import DISK, OVF, write_ova
from skips import needs_qemu
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity
from kvorum.core.errors import KvorumError
from kvorum.guests.operations.vm.methods import appliance, configuration
from kvorum.storage.errors import NotAnAppliance
from kvorum.storage.methods import appliance as content

pytestmark = needs_qemu

FACTS: Any = None
"""A placeholder for the host's facts, which are not needed because these tests start no guest."""


class World:
    """One node with an appliance on the storage ``local``, and a copy of it in ``/appliance``."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.store = MemoryStore("n1")
        self.node = Node("n1", root / "node", self.store, FACTS)
        self.context = Context(self.node.store, self.node.services, Identity("root@pam"), Everything())
        self.log = Lines()

    async def setup(self) -> None:
        await self.store.write("storage.cfg", f"dir: local\n\tpath {self.root}/vz\n\tcontent images,import\n")
        for folder in ("vz/import", "appliance"):
            (self.root / folder).mkdir(parents=True)
        write_ova(self.root / "vz/import/x.ova")
        (self.root / "appliance/x.ovf").write_bytes(OVF)
        (self.root / "appliance/disk.img").write_bytes(DISK)

    async def import_ovf(self, manifest: str, **more: object) -> None:
        values = {"node": "n1", "vmid": 100, "manifest": manifest, "storage": "local", **more}
        work = await appliance.import_ovf(self.context, appliance.OvfParameters.model_validate(values))
        await work.run(self.log)

    @property
    def settings(self) -> dict[str, str]:
        return dict(self.node.manager.registry.config(100).settings)


@pytest.fixture
async def world(tmp_path: Path) -> World:
    world = World(tmp_path)
    await world.setup()
    return world


async def test_the_guest_is_created_from_the_metadata(world: World) -> None:
    params = content.MetadataParameters(node="n1", storage="local", volume="import/x.ova")
    metadata = await content.metadata(world.context, params)
    assert metadata == {
        "type": "vm",
        "source": "esxi",
        "create-args": {"cores": 2, "memory": 512, "name": "web", "boot": "order=sata0"},
        "disks": {"sata0": "local:import/x.ova/disk.img"},
        "net": {"net0": {"model": "e1000"}},
        "warnings": [{"type": "cdrom-image-ignored"}],
    }
    disks = {key: f"local:0,import-from={volume},format=qcow2" for key, volume in metadata["disks"].items()}
    values = {"node": "n1", "vmid": 100, **metadata["create-args"], **disks}
    work = await configuration.create(world.context, configuration.CreateParameters.model_validate(values))
    await work.run(world.log)
    assert world.settings["sata0"].startswith("local:100/vm-100-disk-0.qcow2,size=")
    assert world.settings["name"] == "web"


@pytest.mark.parametrize("manifest", ["appliance/x.ovf", "vz/import/x.ova"])
async def test_root_makes_a_guest_from_a_path(world: World, manifest: str) -> None:
    path = str(world.root / manifest)
    await world.import_ovf(path, dryrun=True, format="qcow2")
    assert "cores: 2" in world.log.lines and world.node.manager.registry.vmids() == []
    await world.import_ovf(path, format="qcow2")
    assert world.settings["sata0"].startswith("local:100/vm-100-disk-0.qcow2,size=")
    assert world.settings["net0"].startswith("e1000=BC:24:11:")


@pytest.mark.parametrize(
    ("volume", "message"),
    [
        ("import/nothing.ova", "can't be read"),
        ("import/x.iso", "not an appliance"),
        ("iso/x.ova", "not an appliance"),
        ("other:import/x.ova", "not an appliance"),
        ("import/../x.ova", "leads out of the storage"),
    ],
)
async def test_an_invalid_appliance_is_refused(world: World, volume: str, message: str) -> None:
    with pytest.raises(KvorumError) as error:
        await content.metadata(
            world.context, content.MetadataParameters(node="n1", storage="local", volume=volume)
        )
    assert message in f"{error.value} {getattr(error.value, 'errors', '')}"


async def test_a_manifest_without_its_disk_creates_nothing(world: World) -> None:
    (world.root / "appliance/disk.img").unlink()
    with pytest.raises(KvorumError, match=r"disk\.img"):
        await world.import_ovf(str(world.root / "appliance/x.ovf"))
    assert world.node.manager.registry.vmids() == []
    (world.root / "appliance/x.ovf").write_bytes(b"<a/>")
    with pytest.raises(NotAnAppliance):
        await world.import_ovf(str(world.root / "appliance/x.ovf"))
    with pytest.raises(KvorumError):
        await world.import_ovf("x.ovf")
