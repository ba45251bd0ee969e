"""Tests that a TPM's secret survives a move from Proxmox VE, and that swtpm overwrites nothing else."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from guests_world import World
from permits import ANYTHING
from three_nodes import ThreeNodes
from tpm_secret import SECRET, secret_at, state_with_secret

from kvorum.core.errors import KvorumError
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.disk_move.move import DiskMoveOptions, Mover
from kvorum.guests.operations.vm.change import Changes, ConfigChange

pytestmark = pytest.mark.skipif(not shutil.which("swtpm"), reason="no swtpm here")

CONF, ROOT = "nodes/n1/qemu-server/100.conf", "root@pam"


def secret_in(world: World, vmid: int = 100) -> bytes:
    volume = world.nodes["n1"].manager.registry.config(vmid).disks["tpmstate0"].volume
    return secret_at(world.nodes["n1"].storages.of(volume).path(volume), world.root)


@pytest.fixture(scope="module")
def state(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    return state_with_secret(tmp_path_factory.mktemp("tpm") / "state")


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    (tmp_path / "local/images/100").mkdir(parents=True)
    yield world
    await world.close()


async def place(world: World, data: bytes, format: str = "qcow2", named: str = "") -> Path:
    source, path = world.root / "source", world.root / f"local/images/100/vm-100-disk-0.{named or format}"
    source.write_bytes(data)
    subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", format, source, path], check=True)
    drive = f"tpmstate0: local:100/{path.name},size=4M,version=v2.0\n"
    await world.shared.write(CONF, f"memory: 64\nmachine: q35\nvga: none\n{drive}")
    return path


async def boot(world: World, vmid: int = 100) -> None:
    await world.nodes["n1"].manager.start(vmid)
    await world.nodes["n1"].manager.stop(vmid)


@pytest.mark.parametrize("format", ["qcow2", "raw"], ids=["from Proxmox VE", "overwritten by 0.3"])
async def test_a_start_converts_the_state_and_keeps_the_old_volume(
    world: World, state: bytes, format: str
) -> None:
    old, registry = await place(world, state, format, named="qcow2"), world.nodes["n1"].manager.registry
    before = old.read_bytes()
    await boot(world)
    settings = registry.config(100).settings
    assert settings["tpmstate0"] == "local:100/vm-100-disk-1.raw,version=v2.0,size=4M"
    assert settings["unused0"] == f"local:100/{old.name}" and old.read_bytes() == before
    await boot(world)
    assert registry.config(100).settings == settings and secret_in(world) == SECRET


async def test_a_snapshot_from_before_the_conversion_has_the_secret(world: World, state: bytes) -> None:
    old, node = await place(world, state), world.nodes["n1"]
    await node.snapshots.take(100, "before", who=ROOT, log=world.log)
    subprocess.run(["qemu-io", "-c", "write -z 0 4M", old], check=True, capture_output=True)
    await boot(world)
    await node.snapshots.roll_back(100, "before", ANYTHING, who=ROOT, log=world.log)
    await boot(world)
    assert secret_in(world) == SECRET


@pytest.mark.parametrize("format", ["qcow2", "raw"])
async def test_clones_of_a_template_get_a_raw_state(world: World, state: bytes, format: str) -> None:
    node = world.nodes["n1"]
    await place(world, state, format)
    await node.templates.make(100, who=ROOT, log=world.log)
    for options in (CloneOptions(100, 101), CloneOptions(100, 102, full=True, format="qcow2")):
        await node.clones.make(options, who=ROOT, log=world.log)
        assert secret_in(world, options.newid) == SECRET


async def test_a_linked_clone_from_proxmox_gets_its_templates_secret(world: World, state: bytes) -> None:
    node = world.nodes["n1"]
    await place(world, state)
    await node.templates.make(100, who=ROOT, log=world.log)
    base = node.manager.registry.config(100).disks["tpmstate0"].volume
    overlay = await node.storages.of(base).clone(base, None, 101)
    await world.shared.write(CONF.replace("100", "101"), f"memory: 64\ntpmstate0: {overlay},version=v2.0\n")
    await boot(world, 101)
    assert secret_in(world, 101) == SECRET


async def test_a_move_and_an_import_make_the_state_raw(world: World, state: bytes) -> None:
    old, node = await place(world, state), world.nodes["n1"]
    mover = Mover(node.manager, node.storages, node.unfinished)
    await mover.move(DiskMoveOptions(100, "tpmstate0", "shared"), world.log)
    assert secret_in(world) == SECRET
    change = ConfigChange({"tpmstate0": f"local:0,import-from={old},version=v2.0"})
    await Changes(node.manager, node.storages, node.unfinished).make(100, change, who=ROOT)
    assert secret_in(world) == SECRET


@pytest.mark.parametrize(
    ("format", "named", "offset"),
    [
        ("raw", "raw", 0),
        ("raw", "raw", 1 << 20),
        ("qcow2", "qcow2", 0),
        ("qcow2", "raw", 0),
        ("raw", "qcow2", 0),
    ],
)
async def test_other_data_is_refused_and_stays(world: World, format: str, named: str, offset: int) -> None:
    old = await place(world, bytes(offset) + b"other data".ljust(4096), format, named)
    before = old.read_bytes()
    with pytest.raises(KvorumError, match=r"tpmstate0: .*vm-100-disk-0"):
        await world.nodes["n1"].manager.start(100)
    assert list(old.parent.iterdir()) == [old] and old.read_bytes() == before


async def test_the_secret_arrives_by_migration_and_by_restore(three_nodes: ThreeNodes, state: bytes) -> None:
    cluster, source = three_nodes, three_nodes.root / "source"
    source.write_bytes(state)
    await cluster.create(100, tpmstate0=f"local:0,import-from={source},format=raw,version=v2.0")
    raw = cluster.image("n1", cluster.config(100).disks["tpmstate0"].volume)
    subprocess.run(["qemu-img", "convert", "-O", "qcow2", raw, raw.with_suffix(".qcow2")], check=True)
    await cluster.store.write(CONF, cluster.store.read(CONF).text.replace(".raw", ".qcow2"))
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2"})
    await cluster.run("POST", "/nodes/n2/vzdump", {"vmid": 100, "storage": "shared"})
    (backup,) = await cluster.call("GET", "/nodes/n2/storage/shared/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n3/qemu", {"vmid": 101, "archive": backup["volid"]})
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "old"})
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n3"})
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot/old/rollback")
    for vmid in (100, 101):
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/stop")
        volume = cluster.config(vmid).disks["tpmstate0"].volume
        assert secret_at(cluster.image("n3", volume), cluster.root) == SECRET


async def test_saved_memory_never_gives_swtpm_an_image(world: World, state: bytes) -> None:
    old, manager = await place(world, state), world.nodes["n1"].manager
    before = old.read_bytes()
    with pytest.raises(KvorumError, match="start the VM without saved memory"):
        await manager.starter.start(manager.registry.config(100), incoming=True)
    assert old.read_bytes() == before


async def test_a_state_of_the_other_version_is_not_overwritten(world: World, state: bytes) -> None:
    await place(world, state, "raw")
    await world.shared.write(CONF, "memory: 64\ntpmstate0: local:100/vm-100-disk-0.raw\n")
    with pytest.raises(KvorumError):
        await boot(world)
    assert secret_in(world) == SECRET
