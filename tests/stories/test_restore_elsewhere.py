"""Tests restoring a backup that lies on another node's local storage."""

from __future__ import annotations

import asyncio
import contextlib
import os
from unittest import mock

import psutil
import pytest
from memory_store import MemoryStore
from plain_containers import cluster, create, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import ThreeNodes, until

from kvorum.backup.restore import remote
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.operations import beside
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.storage import identities


async def backed_up(nodes: ThreeNodes, vmid: int, compress: str) -> str:
    await nodes.run("POST", "/nodes/n3/vzdump", {"vmid": vmid, "storage": "local", "compress": compress})
    (backup,) = await nodes.call("GET", "/nodes/n3/storage/local/content", {"content": "backup"})
    return backup["volid"]


def disk(nodes: ThreeNodes, vmid: int):
    return nodes.image(nodes.node_of(vmid), nodes.config(vmid).disks["scsi0"].volume)


def exports(nodes: ThreeNodes) -> list[psutil.Process]:
    """Returns the processes that serve a backup's file."""
    found = psutil.process_iter(["cmdline"])
    lines = ((each, " ".join(each.info["cmdline"] or ())) for each in found)
    return [each for each, line in lines if f"{nodes.root}/n3/" in line and "name=file" in line]


async def moved_vm(nodes: ThreeNodes, compress: str) -> tuple[dict[str, str], bytes]:
    """Back VM 100 up on n3, move it to n1, and change its disk. Returns the backup and the old data."""
    await nodes.create(100, "n3", scsi0="shared:0.01,format=raw")
    with disk(nodes, 100).open("r+b") as image:
        image.write(data := os.urandom(9 << 20))
    volume = await backed_up(nodes, 100, compress)
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n1"})
    with disk(nodes, 100).open("r+b") as image:
        image.write(b"later")
    return {"archive": volume, "archive-node": "n3"}, data


async def test_a_vm_is_restored_over_itself_and_as_a_new_one(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    backup, data = await moved_vm(nodes, "zstd")
    identity = identities.token_of(nodes.store, 100)
    await nodes.run("POST", "/kvorum/nodes/n1/qemu/100/restore", {**backup, "force": 1})
    assert nodes.node_of(100) == "n1" and disk(nodes, 100).read_bytes().startswith(data)
    await nodes.run("DELETE", nodes.vm(100))
    await nodes.run("POST", "/nodes/n2/qemu", {**backup, "vmid": 100, "storage": "local"})
    assert nodes.node_of(100) == "n2" and disk(nodes, 100).read_bytes().startswith(data)
    assert identities.token_of(nodes.store, 100) == identity
    assert not exports(nodes) and not list(nodes.root.glob("n?/run/**/exports/*"))

    await nodes.call("POST", "/access/users", {"userid": "anna@pve"})
    await nodes.call("PUT", "/access/acl", {"path": "/vms/101", "users": "anna@pve", "roles": "PVEVMAdmin"})
    await nodes.call(
        "PUT", "/access/acl", {"path": "/storage", "users": "anna@pve", "roles": "PVEDatastoreUser"}
    )
    with pytest.raises(PermissionDenied, match=r"/vms/100, VM\.Backup"):
        await nodes.call("POST", "/nodes/n1/qemu", {**backup, "vmid": 101}, user="anna@pve")
    for wrong in ({"live-restore": 1}, {"archive-node": "n9"}):
        with pytest.raises(ParameterError) as refusal:
            await nodes.call("POST", "/nodes/n1/qemu", {**backup, "vmid": 101, **wrong})
        assert refusal.value.errors.keys() == wrong.keys()
    await nodes["n3"].kill()
    with pytest.raises(KvorumError, match="node 'n3', which has the backup, is offline"):
        await nodes.call("POST", "/nodes/n1/qemu", {**backup, "vmid": 101})


async def test_a_restore_names_the_missing_option(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, "n3", scsi0="shared:0.01,format=raw", net0="virtio")
    backup = {"archive": await backed_up(nodes, 100, "0")}
    with pytest.raises(KvorumError, match=r"node 'n1' has no backup .* with --archive-node"):
        await nodes.call("POST", "/nodes/n1/qemu", {**backup, "vmid": 101})


async def test_a_restore_beside_the_original_makes_no_twin(three_nodes: ThreeNodes) -> None:
    nodes, fixed = three_nodes, "ip=192.0.2.5/24,gw=192.0.2.1"
    await nodes.create(100, "n3", scsi0="shared:0.01,format=raw", net0="virtio", onboot=1, ipconfig0=fixed)
    backup = {"archive": await backed_up(nodes, 100, "0")}

    async def own(vmid: int, **options: int) -> list[object]:
        if options:
            task = await nodes.run("POST", "/nodes/n3/qemu", {**backup, "vmid": vmid, **options})
            assert task.status == "OK"
        config = await nodes.call("GET", f"/nodes/n3/qemu/{vmid}/config")
        return [config.get(key) for key in ("net0", "smbios1", "onboot", "ipconfig0")]

    original, copy = await own(100), await own(101, start=0)
    assert not {*copy} & {*original} and copy[2:] == [None, "ip=dhcp"]
    assert await own(102, unique=0) == original
    assert await own(100, force=1) == original, "a guest keeps its addresses, although it has a twin"
    for vmid in (100, 102):
        await nodes.run("DELETE", f"/nodes/n3/qemu/{vmid}")
    assert await own(103, start=0) == original


@pytest.mark.parametrize(
    ("other", "clashes"),
    [
        ("net1: name=eth0,bridge=vmbr0,tag=7,ip=192.0.2.5/25", True),
        ("net0: virtio,tag=7,bridge=vmbr0\nipconfig0: ip6=2001:DB8:0::5/64", True),
        ("net0: name=eth0,bridge=vmbr0,tag=7,ip=192.0.2.6/24,gw=192.0.2.5", False),
        ("net0: name=eth0,bridge=vmbr0,ip=192.0.2.5/24", False),
        ("net0: name=eth0,bridge=vmbr0,tag=7,ip=192.0.2.5/24\ntemplate: 1", False),
    ],
)
async def test_a_restore_leaves_a_fixed_address_to_the_guest_that_has_it(other: str, clashes: bool) -> None:
    saved = "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0,tag=7\nipconfig0: ip=192.0.2.5/24,ip6=2001:db8::5/64"
    store = MemoryStore("n1")
    await store.write("nodes/n1/lxc/200.conf", other)
    options = await beside.decided(store, RestoreOptions(100, "backup"), saved)
    assert options.is_beside == clashes and not options.unique, "nobody else has its MAC address"


async def test_clones_and_restores_change_only_the_tags_that_their_user_may_change(
    three_nodes: ThreeNodes,
) -> None:
    nodes, anna = three_nodes, {"user": "anna@pve"}
    await nodes.create(100, "n3", scsi0="shared:0.01,format=raw", tags="prod;web")
    backup = {"archive": await backed_up(nodes, 100, "0")}
    await nodes.call("PUT", "/cluster/options", {"registered-tags": "prod;billing"})
    await nodes.call("POST", "/access/users", {"userid": "anna@pve"})
    for path, role in (("/vms", "PVEVMAdmin"), ("/storage", "PVEDatastoreUser")):
        await nodes.call("PUT", "/access/acl", {"path": path, "users": "anna@pve", "roles": role})
    await nodes.run("POST", "/nodes/n3/qemu/100/clone", {"newid": 101}, **anna)
    await nodes.run("POST", "/nodes/n3/qemu", {**backup, "vmid": 102}, **anna)
    await nodes.run("POST", "/nodes/n3/qemu/100/clone", {"newid": 103})
    await nodes.call("PUT", "/nodes/n3/qemu/100/config", {"tags": "billing;db"})
    await nodes.run("POST", "/nodes/n3/qemu", {**backup, "vmid": 100, "force": 1}, **anna)
    tags = [nodes.config(vmid).text("tags") for vmid in range(100, 104)]
    assert tags == ["billing;web", "web", "web", "prod;web"]
    with pytest.raises(PermissionDenied, match="restricts the tag"):
        await nodes.call("POST", "/nodes/n3/qemu", {**backup, "vmid": 104, "tags": "prod"}, **anna)


async def test_a_templates_backup_gives_a_template(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, "n3", scsi0="shared:0.01,format=qcow2")
    await nodes.run("POST", "/nodes/n3/qemu/100/template")
    backup = {"archive": await backed_up(nodes, 100, "0"), "vmid": 101}
    for options in ({}, {"force": 1}):
        assert (await nodes.run("POST", "/nodes/n3/qemu", backup | options)).status == "OK"
        config = await nodes.call("GET", "/nodes/n3/qemu/101/config")
        assert config["template"] and "/base-101-" in config["scsi0"]


async def test_a_linked_clone_becomes_a_template_that_needs_no_other(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0="shared:0.01,format=qcow2,discard=on", start=1)
    await nodes.write(100, 7)
    await nodes.run("POST", f"{nodes.vm(100)}/status/stop")
    for vmid in (100, 101):
        assert (await nodes.run("POST", f"{nodes.vm(vmid)}/template")).status == "OK"
        await nodes.run("POST", f"{nodes.vm(vmid)}/clone", {"newid": vmid + 1, "full": vmid - 100})
    await nodes.run("DELETE", nodes.vm(100))
    config = await nodes.call("GET", f"{nodes.vm(101)}/config")
    assert config["scsi0"].startswith("shared:101/base-101-") and "discard=on" in config["scsi0"]
    assert "unused0" not in config and nodes.read(102) == 7


async def test_the_loss_of_either_node_leaves_the_vm_unchanged_and_no_export(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes, served, waiting = three_nodes, remote.RemoteArchive.served, list[asyncio.Event]()
    backup, _ = await moved_vm(nodes, "0")  # an uncompressed archive may end anywhere

    @contextlib.asynccontextmanager
    async def held_up(archive: remote.RemoteArchive):
        async with served(archive) as file:
            waiting.append(go_on := asyncio.Event())
            await go_on.wait()
            yield file

    async def begun(node: str, **options: int) -> tuple[str, asyncio.Event]:
        upid = await nodes.call("POST", f"/nodes/{node}/qemu", {**backup, **options})
        await until(lambda: waiting)
        return upid, waiting.pop()

    monkeypatch.setattr(remote.RemoteArchive, "served", held_up)
    await begun("n2", vmid=101)
    await nodes["n2"].kill()
    assert exports(nodes)
    with mock.patch.object(remote, "LEASE_S", 0.0):  # the last renewal has just run out
        (service := nodes["n3"].service(remote.Exports)).renew(*service._exports)
        await until(lambda: not exports(nodes))

    upid, go_on = await begun("n1", vmid=100, force=1)
    await nodes["n3"].restart_daemon()
    go_on.set()
    task = await nodes.wait(upid)
    assert not task.succeeded and "on node n3" in task.status, task.log
    assert disk(nodes, 100).read_bytes().startswith(b"later")
    assert len(list((nodes.root / "shared/images/100").iterdir())) == 1
