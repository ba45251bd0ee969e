"""Tests that a tenant who takes a free VMID gets nothing of the VM that had this id before."""

from __future__ import annotations

import time
from typing import Any

import pytest
from backup_server import BackupServer
from metrics_world import eventually
from restic_repository import PASSWORD, create_repository, needs_restic
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.backup.vzdump.report import ProgressLines
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.core.ids import VolumeId
from kvorum.monitoring.verdict import held_disks
from kvorum.storage import Storages, identities
from kvorum.storage.errors import NoVolume
from kvorum.store import Delete

ANN = "ann@pve"
CREATE = "/nodes/n1/qemu"


async def add_tenant(cluster: ThreeNodes, *storages: str) -> None:
    await cluster.call("POST", "/access/users", {"userid": ANN})
    await cluster.call("POST", "/pools", {"poolid": "ann"})
    roles = {"/pool/ann": "PVEVMAdmin"} | {f"/storage/{name}": "PVEDatastoreUser" for name in storages}
    for path, role in roles.items():
        await cluster.call("PUT", "/access/acl", {"path": path, "users": ANN, "roles": role})


async def back_up(cluster: ThreeNodes, storage: str, user: str = "root@pam", **options: object) -> str:
    """Backs up VM 100, and returns the task's log."""
    second = int(time.time())
    await until(lambda: int(time.time()) > second)  # a backup is named after its second
    parameters = {"vmid": 100, "storage": storage, **options}
    return (await cluster.run("POST", "/nodes/n1/vzdump", parameters, user=user)).log


async def listed(cluster: ThreeNodes, storage: str, content: str, user: str = "root@pam") -> dict[str, Any]:
    rows = await cluster.call("GET", f"/nodes/n1/storage/{storage}/content", {"content": content}, user=user)
    return {row["volid"]: row for row in rows}


def volume_path(volume: str) -> str:
    storage, _, name = volume.partition(":")
    return f"/nodes/n1/storage/{storage}/content/{name.replace('/', '%2F')}"


@pytest.mark.parametrize(
    "storage",
    ["shared", pytest.param("vault", marks=needs_restic), "pbs"],
)
async def test_backups_stay_with_their_vm(
    three_nodes: ThreeNodes, storage: str, request: pytest.FixtureRequest
) -> None:
    cluster, keep_one = three_nodes, {"prune-backups": "keep-last=1"}
    if storage == "vault":
        create_repository(cluster.root / "vault")
        settings = {"type": "restic", "repository": str(cluster.root / "vault"), "password": PASSWORD}
        await cluster.call("POST", "/storage", {"storage": "vault", **settings})
    if storage == "pbs":
        server = BackupServer(cluster.root / "pbs")
        request.addfinalizer(server.close)
        await cluster.call("POST", "/storage", server.settings())
    await add_tenant(cluster, storage, "local")
    await cluster.create(100, scsi0="local:0.001")
    await back_up(cluster, storage)
    (first,) = await listed(cluster, storage, "backup")

    async def judged(user: str = "root@pam") -> str:
        (row,) = await cluster.call("GET", "/kvorum/cluster/protection", user=user)
        return str(row["backup"][0]["code"])

    async def has_backup() -> bool:
        return await judged() == "backup-no-job"

    await eventually(has_backup)
    kind = cluster["n1"].service(Storages).get(storage)
    assert await held_disks.read(kind, VolumeId.parse(first), 100) == ("scsi0",)
    await cluster.run("DELETE", cluster.vm(100))

    assert await cluster.call("GET", "/cluster/nextid", user=ANN) == "100"
    await cluster.run("POST", CREATE, {"vmid": 100, "pool": "ann", "scsi0": "local:0.001"}, user=ANN)
    assert await listed(cluster, storage, "backup", ANN) == {}
    assert (await listed(cluster, storage, "backup"))[first]["earlier"]
    assert not any("last" in row for row in await cluster.call("GET", "/kvorum/cluster/backups", user=ANN))
    assert await judged(ANN) == "backup-none"
    attempts: list[tuple[str, str, dict[str, object]]] = [
        ("POST", CREATE, {"vmid": 101, "pool": "ann", "archive": first}),
        ("POST", CREATE, {"vmid": 100, "force": 1, "archive": first}),
        ("GET", "/nodes/n1/vzdump/extractconfig", {"volume": first}),
        ("POST", "/kvorum/nodes/n1/restore-test", {"volume": first}),
        ("PUT", volume_path(first), {"notes": "mine"}),
        ("DELETE", volume_path(first), {}),
    ]
    for verb, path, parameters in attempts:
        with pytest.raises(PermissionDenied, match="earlier VM with the id 100"):
            await cluster.call(verb, path, parameters, user=ANN)

    await cluster.call("PUT", f"/storage/{storage}", keep_one)
    log = await back_up(cluster, storage, ANN, **{"notes-template": "x\nTASK OK", "protected": 1})
    assert r"x\nTASK OK" in log and log.splitlines().count("TASK OK") == 1
    prune = f"/nodes/n1/storage/{storage}/prunebackups"
    await cluster.run("DELETE", prune, {"vmid": 100}, user=ANN)
    (own,) = await listed(cluster, storage, "backup", ANN)
    await cluster.call("PUT", volume_path(own), {"notes": "mine", "protected": 0}, user=ANN)
    await back_up(cluster, storage, ANN)
    (newest,) = await listed(cluster, storage, "backup", ANN)
    assert (await listed(cluster, storage, "backup")).keys() == {first, newest} and newest != own

    await cluster.run("DELETE", cluster.vm(100), user=ANN)
    with pytest.raises(PermissionDenied, match=r"belongs to no VM.*administrator, who can restore it"):
        await cluster.call("POST", CREATE, {"vmid": 100, "pool": "ann", "archive": newest}, user=ANN)
    await cluster.run("POST", CREATE, {"vmid": 100, "pool": "ann", "archive": first})
    assert (await listed(cluster, storage, "backup", ANN)).keys() == {first}
    await back_up(cluster, storage)
    (last,) = await listed(cluster, storage, "backup", ANN)
    assert last != first, "the retention goes on"
    with pytest.raises(PermissionDenied, match="not a backup that you have made"):
        await cluster.call("DELETE", volume_path(last), user=ANN)
    await cluster.run("DELETE", volume_path(last))
    assert (await listed(cluster, storage, "backup")).keys() == {newest}


async def test_a_backup_from_another_cluster_belongs_to_no_tenant(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await add_tenant(cluster, "shared", "local")
    await cluster.run("POST", CREATE, {"vmid": 100, "pool": "ann", "scsi0": "local:0.001"}, user=ANN)
    await back_up(cluster, "shared")
    (label,) = (cluster.root / "shared/dump").glob("*.identity.notes")
    label.unlink()  # as if Proxmox VE had just backed up its own VM 100
    (foreign,) = await listed(cluster, "shared", "backup")

    assert await listed(cluster, "shared", "backup", ANN) == {}
    await cluster.call("PUT", "/storage/shared", {"prune-backups": "keep-last=1"})
    await back_up(cluster, "shared", ANN)
    assert (await listed(cluster, "shared", "backup"))[foreign]["earlier"], "the VM's jobs don't prune it"
    for content, error in (("images,backup", PermissionDenied), ("images", NoVolume)):
        await cluster.call("PUT", "/storage/shared", {"content": content})
        with pytest.raises(error):
            await cluster.call("POST", CREATE, {"vmid": 101, "pool": "ann", "archive": foreign}, user=ANN)
        with pytest.raises(error):
            await cluster.call("DELETE", volume_path(foreign), user=ANN)


async def test_a_backup_whose_task_breaks_off_after_the_archive_belongs_to_its_vm(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    def break_off(*arguments: object) -> None:
        raise KvorumError("broken off")

    cluster = three_nodes
    await add_tenant(cluster, "shared", "local")
    await cluster.run("POST", CREATE, {"vmid": 100, "pool": "ann", "scsi0": "local:0.001"}, user=ANN)
    monkeypatch.setattr(ProgressLines, "end", break_off)
    with pytest.raises(TaskFailed, match="broken off"):
        await back_up(cluster, "shared")
    assert len(await listed(cluster, "shared", "backup")) == 1
    assert len(await listed(cluster, "shared", "backup", ANN)) == 1


async def test_a_vm_from_before_the_identities_keeps_its_backups(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await add_tenant(cluster, "shared", "local")
    await cluster.run("POST", CREATE, {"vmid": 100, "pool": "ann", "scsi0": "local:0.001"}, user=ANN)
    await back_up(cluster, "shared")
    await cluster.store.transact([Delete(identities.path(100))], who="root@pam")
    (label,) = (cluster.root / "shared/dump").glob("*.identity.notes")
    label.unlink()  # an old backup has neither of the two files

    (old,) = await listed(cluster, "shared", "backup", ANN)
    await cluster.run("POST", CREATE, {"vmid": 101, "pool": "ann", "archive": old}, user=ANN)
    await cluster.run("POST", CREATE, {"vmid": 100, "force": 1, "archive": old}, user=ANN)
    await cluster.call("PUT", "/storage/shared", {"prune-backups": "keep-last=1"})
    await back_up(cluster, "shared")
    (new,) = await listed(cluster, "shared", "backup")
    assert new != old, "the retention goes on"


async def test_disks_and_replicas_stay_with_their_vm(three_nodes: ThreeNodes) -> None:
    cluster, content = three_nodes, "/nodes/n1/storage/local/content"
    await add_tenant(cluster, "local")
    await cluster.create(100, scsi0="local:0.001,format=qcow2")
    await cluster.replicate(100, "n2")
    same_uuid, replica = {"smbios1": cluster.config(100).settings["smbios1"]}, cluster["n2"].images()
    await cluster.call("DELETE", "/cluster/replication/100-0", {"force": 1})
    await cluster.run("DELETE", cluster.vm(100))
    claim = await cluster.call("POST", content, {"vmid": 100, "filename": "vm-100-pvc.raw", "size": "1M"})
    same_name = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "1M"}
    await cluster.call("POST", content.replace("n1", "n3"), same_name)
    (cluster["n1"].paths.state / "vz/dump").mkdir(exist_ok=True)
    (cluster["n1"].paths.state / "vz/dump/vzdump-qemu-100-renamed.vma").touch()
    assert await listed(cluster, "local", "backup") and not await listed(cluster, "local", "backup", ANN)

    new = {"vmid": 100, "pool": "ann", "scsi0": "local:0.001,format=qcow2", **same_uuid}
    with pytest.raises(PermissionDenied, match="belongs to no VM"):
        await cluster.call("POST", CREATE, {**new, "scsi1": claim}, user=ANN)
    await cluster.run("POST", CREATE, new, user=ANN)
    disk, copy = cluster.config(100).disks["scsi0"].file, {"newid": 150, "pool": "ann"}
    (earlier,) = [row for row in await cluster.call("GET", "/kvorum/copies/100") if row["kind"] == "replica"]
    attempts: list[tuple[str, str, dict[str, object]]] = [
        ("PUT", f"{cluster.vm(100)}/config", {"scsi1": claim}),
        ("PUT", f"{cluster.vm(100)}/config", {"scsi1": f"local:0,import-from={claim}"}),
        ("POST", "/nodes/n3/qemu", {"vmid": 150, "pool": "ann", "scsi0": f"local:0,import-from={disk}"}),
        ("POST", "/kvorum/copies/100/clone", {**copy, "copy": "disks", "node": "n3"}),
        ("POST", "/kvorum/copies/100/clone", {**copy, "copy": earlier["copy"], "node": "n2"}),
        ("POST", "/kvorum/copies/100/recover", {"copy": "100-0", "node": "n2", "source-is-off": 1}),
        ("DELETE", "/kvorum/copies/100", {"copy": "100-0", "node": "n2", "force": 1}),
    ]
    for verb, path, parameters in attempts:
        with pytest.raises(PermissionDenied, match="earlier VM with the id 100"):
            await cluster.call(verb, path, parameters, user=ANN)
    assert (await listed(cluster, "local", "images", ANN)).keys() == {disk}
    assert {row["node"] for row in await cluster.call("GET", "/kvorum/copies/100")} == {"n2", "n3"}
    assert await cluster.call("GET", "/kvorum/copies/100", user=ANN) == []

    await cluster.replicate(100, "n2")
    assert {*replica} < {*cluster["n2"].images()}
    (own,) = await cluster.replicas(user=ANN)
    await cluster.run("POST", "/kvorum/copies/100/clone", {**copy, "copy": own["copy"]}, user=ANN)
    assert await cluster.call("GET", "/nodes/n2/qemu/150/config", user=ANN)

    for name in ("data", "spare"):
        parameters = {"vmid": 100, "filename": f"vm-100-{name}.raw", "size": "1M"}
        await cluster.call("POST", content, parameters, user=ANN)
    attach = {"scsi1": "local:100/vm-100-data.raw,replicate=0"}
    await cluster.call("PUT", f"{cluster.vm(100)}/config", attach, user=ANN)
    await cluster.run("DELETE", cluster.vm(100), {"purge": 1, "destroy-unreferenced-disks": 1}, user=ANN)
    assert cluster["n1"].images() == ["vm-100-pvc.raw"]
    await until(lambda: not any("vm-100" in name and name not in replica for name in cluster["n2"].images()))
    assert {*replica} < {*cluster["n2"].images()}
