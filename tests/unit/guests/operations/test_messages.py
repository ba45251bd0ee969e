"""Tests that the most common error messages name the real cause and the remedy."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest
from guests_world import World

from kvorum.api.declaration.decode import Decoder
from kvorum.core.errors import KvorumError
from kvorum.guests.model.fit import Node
from kvorum.guests.model.vm_config import VmConfig, options
from kvorum.guests.operations.migration.request import DiskRequest, Request, TargetFacts, problems
from kvorum.guests.operations.vm.methods.disks import UnlinkParameters
from kvorum.guests.vm.cloudinit.drive import CloudInit
from kvorum.guests.vm.machine.commandline import NodeFacts
from kvorum.storage.kinds.registry import entry_of

FACTS = NodeFacts("qemu", "10.0.2", "tcg", {"pc": "pc-i440fx-10.0"})


@pytest.fixture
async def world(tmp_path: Path) -> World:
    world = World(tmp_path, FACTS)
    await world.setup()
    return world


@pytest.mark.parametrize(
    ("unshared", "reason"),
    [
        (
            ["local"],
            "on node 'n1' only; eject it (qm set 100 --ide2 none,media=cdrom) or copy it to node 'n2'",
        ),
        ([], "storage 'local' is shared; run 'pvesm status' there"),
    ],
)
def test_an_iso_that_the_target_lacks(unshared: list[str], reason: str) -> None:
    volid = "local:iso/x.iso"
    disk = DiskRequest(key="ide2", volid=volid, storage="local", format="raw", size=0, shared=True)
    request = Request(
        vmid=100, source="n1", token="t", config=f"ide2: {volid},media=cdrom\n", online=True, disks=[disk]
    )
    storages = {"local": entry_of("dir", "local", {} if unshared else {"shared": "1"})}
    facts = TargetFacts(node=Node("n2", volumes={volid: False}), storages=storages, owner="n1")
    (message,) = problems(request, facts)
    assert message.startswith("ide2: 'local:iso/x.iso' ") and reason in message


def test_a_name_with_a_blank() -> None:
    with pytest.raises(ValueError, match=r"'my vm' is not valid; allowed: letters, digits, '-' and '\.'"):
        options.SCHEMA.check("name", "my vm")


def test_a_list_that_is_given_as_several_parameters() -> None:
    decoder, path = Decoder(UnlinkParameters), {"node": "n1", "vmid": "100"}
    repeated = decoder.decode(path, [("idlist", "scsi0"), ("idlist", "scsi1")])
    assert repeated == decoder.decode(path, [("idlist", "scsi0,scsi1")])


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (gzip.compress(b"#cloud-config", mtime=0), "unpack it with gunzip"),
        ("#ü".encode("latin-1"), "save it as UTF-8"),
    ],
)
async def test_a_snippet_that_is_no_plain_text(world: World, data: bytes, reason: str) -> None:
    folder = world.root / "local/snippets"
    folder.mkdir(parents=True)
    (folder / "user.yaml").write_bytes(data)
    config = VmConfig.parse(100, "ide2: local:cloudinit\ncicustom: user=local:snippets/user.yaml\n")
    with pytest.raises(
        KvorumError, match=rf"cicustom: user=local:snippets/user.yaml can't be read: .*{reason}"
    ):
        await CloudInit(world.nodes["n1"].storages, world.nodes["n1"].store).shown(config)


async def test_a_vm_that_is_elsewhere_or_nowhere(world: World) -> None:
    await world.shared.write("nodes/n2/qemu-server/100.conf", "memory: 32\n")
    registry = world.nodes["n1"].manager.registry
    for vmid, reason in ((100, "VM 100 is on node 'n2'"), (101, "no node has a VM 101")):
        with pytest.raises(KvorumError, match=f"does not exist: {reason}"):
            registry.config(vmid)
