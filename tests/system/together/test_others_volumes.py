"""Tests that volumes and snapshots which Kvorum has not made are named, and never removed in bulk."""

from __future__ import annotations

import subprocess
import threading
from pathlib import Path

import pytest
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.storage import Storages, stray_ids
from kvorum.storage import storages as storages_module

LEFTOVERS = "/kvorum/nodes/n1/leftovers"
EXT4 = (bytes(0x438) + b"\x53\xef").ljust(1 << 20, b"\0")


def copy_in(cluster: ThreeNodes, vmid: int, number: int, data: bytes = b"data", node: str = "n1") -> Path:
    path = cluster.root / f"{node}/state/vz/images/{vmid}/vm-{vmid}-disk-{number}.raw"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data.ljust(1 << 20, b"\0"))
    return path


async def allocate(cluster: ThreeNodes, vmid: int, number: int) -> None:
    parameters = {"vmid": vmid, "filename": f"vm-{vmid}-disk-{number}.raw", "size": "1M"}
    await cluster.call("POST", "/nodes/n1/storage/local/content", parameters)


async def publish(cluster: ThreeNodes, node: str) -> None:
    storages = cluster[node].service(Storages)
    await stray_ids.publish(storages, storages._store)


async def test_bulk_clean_ups_remove_only_what_kvorum_has_made(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    others = {path: path.read_bytes() for path in (copy_in(cluster, 103, 0, EXT4), copy_in(cluster, 103, 1))}
    await allocate(cluster, 103, 2)
    container, unknown, own = await cluster.call("GET", LEFTOVERS)
    assert [each["kind"] for each in (container, unknown, own)] == ["foreign", "foreign", "orphan"]
    assert "container's volume" in container["why"] and "pvesm free" not in container["why"]
    assert "'pvesm free local:103/vm-103-disk-1.raw'" in unknown["why"] and "--orphans" not in unknown["why"]
    await cluster.run("POST", LEFTOVERS, {"orphans": 1})
    assert cluster["n1"].images() == [path.name for path in others]

    creation = await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 103, "scsi0": "local:0.001"})
    assert [path.name in creation.log.partition("WARN")[2] for path in others] == [True, True]
    assert creation.log.count("WARN") == 2
    await allocate(cluster, 103, 3)
    removal = await cluster.run("DELETE", cluster.vm(103), {"destroy-unreferenced-disks": 1})
    assert removal.log.count("keeping") == 2 and cluster["n1"].images() == [path.name for path in others]
    assert others == {path: path.read_bytes() for path in others}


async def test_a_rescan_gives_no_vm_a_containers_volume(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(103)
    copy_in(three_nodes, 103, 0, EXT4)
    copy_in(three_nodes, 103, 1)
    task = await three_nodes.run("POST", "/kvorum/nodes/n1/rescan")
    assert [disk.file for disk in three_nodes.config(103).unused.values()] == ["local:103/vm-103-disk-1.raw"]
    assert "'local:103/vm-103-disk-0.raw' is left out" in task.log


async def test_the_id_of_a_container_or_of_a_volume_is_not_free(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, released = three_nodes, threading.Event()
    await cluster.store.write("nodes/gone/lxc/100.conf", "rootfs: local:100/vm-100-disk-0.raw\n")
    copy_in(cluster, 101, 0, node="n2")
    await publish(cluster, "n2")
    await allocate(cluster, 102, 0)
    await until(lambda: 102 in stray_ids.read(cluster["n1"].service(Storages)._store))
    for vmid in (100, 101, 102):
        with pytest.raises(ParameterError) as refusal:
            await cluster.call("GET", "/cluster/nextid", {"vmid": vmid})
        assert f"VM {vmid} already exists" in refusal.value.errors["vmid"]
    with pytest.raises(KvorumError, match="CT 100 already exists"):
        await cluster.create(100)

    monkeypatch.setattr(storages_module, "STATUS_DEADLINE_S", 0.05)
    for probe in cluster["n2"].service(Storages)._owner_probes.values():
        probe._function = lambda: released.wait(60) and ()
    try:
        await publish(cluster, "n2")
        await cluster["n3"].kill()
        assert await cluster.call("GET", "/cluster/nextid") == "103"
        creation = await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 101})
        assert "node 'n2' has older volumes" in creation.log
    finally:
        released.set()


async def test_a_migration_names_what_it_leaves_behind(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.001,format=qcow2", scsi1="shared:0.001,format=qcow2")
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "listed"})

    async def warnings() -> list[dict[str, str]]:
        rows = (await cluster.call("GET", f"{cluster.vm(100)}/migrate"))["warnings"].get("n2", [])
        return [row for row in rows if row["code"] != "accelerator"]

    assert await warnings() == []
    for disk in cluster.config(100).disks.values():
        subprocess.run(["qemu-img", "snapshot", "-c", "byhand", cluster.image("n1", disk.volume)], check=True)
    stray = copy_in(cluster, 100, 7)
    snapshots, volume = await warnings()
    assert (snapshots["code"], snapshots["key"]) == ("unlisted-snapshot", "scsi0")
    assert snapshots["message"].endswith(": 'byhand'")
    assert (volume["code"], volume["value"]) == ("unreferenced-volume", f"local:100/{stray.name}")
    log = (await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2"})).log
    assert max(log.index(snapshots["message"]), log.index(volume["message"])) < log.index("copying")
    assert stray.exists()


async def test_a_move_keeps_a_disk_with_snapshots_that_it_cannot_move(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="local:0.001,format=qcow2")
    image = three_nodes.image("n1", three_nodes.config(100).disks["scsi0"].volume)
    subprocess.run(["qemu-img", "snapshot", "-c", "byhand", image], check=True)
    move = {"disk": "scsi0", "storage": "shared", "delete": 1}
    assert "'byhand'" in (await three_nodes.run("POST", f"{three_nodes.vm(100)}/move_disk", move)).log
    assert image.exists() and len(three_nodes.config(100).unused) == 1
