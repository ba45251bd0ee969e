"""Tests VMs on a ZFS pool that Proxmox VE and a snapshot tool have filled. The pool is a fake."""

from __future__ import annotations

from pathlib import Path

import fake_zfs
import pytest
from permits import ANYTHING
from three_nodes import ThreeNodes

from kvorum.core.errors import KvorumError
from kvorum.guests.model.registry import config_path
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.storage import Storages
from kvorum.storage.kinds.zfspool import storage as zfspool
from kvorum.storage.kinds.zfspool import zfs

REPLICATED, DAILY = "__replicate_101-0_1700000000__", "autosnap_2026-03-01_00:00:01_daily"
TINY = "memory: 32\nvga: none\n"
CLONE = "scsi0: tank:base-100-disk-0/vm-101-disk-0,size=1M\n"
CONTENT = "/nodes/n1/storage/tank/content"


class Pool:
    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def disk(self, name: str) -> Path:
        return self._folder / name / "disk.raw"

    def add(self, name: str, *snapshots: str) -> None:
        zfs.run("create", f"tank/{name}")
        self.disk(name).write_bytes(name.encode().ljust(1 << 20, b"\0"))
        for snapshot in snapshots:
            zfs.run("snapshot", f"tank/{name}@{snapshot}")


@pytest.fixture
async def pool(three_nodes: ThreeNodes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Pool:
    folder = fake_zfs.install(tmp_path / "zfs", monkeypatch, "tank") / "tank"
    monkeypatch.setattr(zfspool, "CONTROL_DEVICE", tmp_path / "none")
    entry = (
        f"zfspool: tank\n\tpool tank\n\tsparse\n\tcontent images,rootdir\n\tmountpoint {folder}\n\tnodes n1\n"
    )
    await three_nodes.store.write("storage.cfg", f"{three_nodes.store.read('storage.cfg').text}\n{entry}")
    return Pool(folder)


async def test_a_linked_clone_keeps_its_snapshots_and_those_of_other_programs(
    three_nodes: ThreeNodes, pool: Pool
) -> None:
    pool.add("base-100-disk-0", "__base__")
    pool.add("vm-101-state-old", DAILY)
    pool.add("subvol-200-disk-0", DAILY)
    zfs.run("clone", "tank/base-100-disk-0@__base__", "tank/vm-101-disk-0")
    for name in (REPLICATED, "old", "new", DAILY):
        zfs.run("snapshot", f"tank/vm-101-disk-0@{name}")
    pool.disk("vm-101-disk-0").write_bytes(bytes(1 << 20))
    template = f"{TINY}template: 1\nscsi0: tank:base-100-disk-0,size=1M\n"
    snapshots = f"\n[old]\n{TINY}{CLONE}vmstate: tank:vm-101-state-old\n\n[new]\n{TINY}{CLONE}parent: old\n"
    await three_nodes.store.write(config_path("n1", 100), template)
    await three_nodes.store.write(config_path("n1", 101), f"{TINY}{CLONE}parent: new\n{snapshots}")
    vm = three_nodes.vm(101)

    with pytest.raises(KvorumError, match=f"made {DAILY}, so .* 'zfs destroy tank/vm-101-disk-0@{DAILY}'"):
        await three_nodes.run("POST", f"{vm}/snapshot/new/rollback")
    await three_nodes.run("DELETE", f"{vm}/snapshot/old")
    assert zfs.snapshots("tank/vm-101-disk-0") == [REPLICATED, "new", DAILY]
    zfs.run("destroy", f"tank/vm-101-disk-0@{DAILY}")
    await three_nodes.run("POST", f"{vm}/snapshot/new/rollback")
    assert pool.disk("vm-101-disk-0").read_bytes().startswith(b"base-100-disk-0")

    await three_nodes.run("POST", f"{three_nodes.vm(100)}/clone", {"newid": 102})
    listed = [row["volid"].removeprefix("tank:") for row in await three_nodes.call("GET", CONTENT)]
    assert listed == ["base-100-disk-0", "base-100-disk-0/vm-101-disk-0", "base-100-disk-0/vm-102-disk-0"]
    assert zfs.snapshots("tank/subvol-200-disk-0") == [DAILY]


async def test_only_force_removes_a_disk_with_the_snapshots_of_another_program(
    three_nodes: ThreeNodes, pool: Pool
) -> None:
    commands = {
        101: ("POST", "/migrate", {"target": "n2", "targetstorage": "local"}),
        102: ("POST", "/move_disk", {"disk": "scsi0", "storage": "local", "delete": 1}),
        103: ("DELETE", "", {}),
    }
    for vmid, (verb, path, parameters) in commands.items():
        disk = f"vm-{vmid}-disk-0"
        pool.add(disk, DAILY)
        await three_nodes.store.write(config_path("n1", vmid), f"{TINY}scsi0: tank:{disk},size=1M\n")
        task = await three_nodes.run(verb, three_nodes.vm(vmid) + path, parameters)
        assert f"'zfs destroy tank/{disk}@{DAILY}', and then the disk with 'pvesm free" in task.log
        assert zfs.snapshots(f"tank/{disk}") == [DAILY]

    with pytest.raises(KvorumError, match=f"another program has made \\({DAILY}\\).* --force 1"):
        await three_nodes.run("DELETE", f"{CONTENT}/tank:vm-103-disk-0")
    await three_nodes.run("DELETE", f"{CONTENT}/tank:vm-103-disk-0", {"force": 1})
    zfs.run("create", "tank/vm-102-disk-0/photos")
    with pytest.raises(KvorumError, match="not a VM's disk"):
        await three_nodes.run("DELETE", f"{CONTENT}/tank:vm-102-disk-0", {"force": 1})
    assert "vm-103-disk-0" not in zfs.children("tank") and pool.disk("vm-102-disk-0").exists()


async def test_a_newer_snapshot_does_not_keep_a_replica_from_its_restore_point(
    three_nodes: ThreeNodes, pool: Pool
) -> None:
    pool.add("vm-100-replica-0", "replica-0123456789abcdef")
    point = (disk := pool.disk("vm-100-replica-0")).read_bytes()
    disk.write_bytes(b"half-written".rjust(1 << 20, b"\0"))
    zfs.run("snapshot", f"tank/vm-100-replica-0@{DAILY}")
    volumes = StorageVolumes(three_nodes["n1"].service(Storages), three_nodes.store)
    await volumes.roll_back("tank:vm-100-replica-0", "replica-0123456789abcdef", ANYTHING)
    assert disk.read_bytes() == point and zfs.snapshots("tank/vm-100-replica-0")[-1] == DAILY
