"""Tests that disks, pending changes and cloud-init drives follow a guest to other nodes and storages."""

from __future__ import annotations

import asyncio
import gc
import subprocess
from pathlib import Path

import psutil
import pytest
from three_nodes import Node, TaskFailed, ThreeNodes, until

from kvorum.core.errors import KvorumError, Unreachable
from kvorum.guests.model.registry import config_path
from kvorum.guests.operations.migration.preparation import Preparation
from kvorum.guests.operations.migration.request import Request
from kvorum.guests.operations.migration.target import Incoming

LIVE = {"target": "n2", "online": 1, "with-local-disks": 1}


def images(node: Node) -> Path:
    """Returns the folder of the disk images in a node's storage ``local``."""
    return node.paths.state / "vz/images"


def qemu_io(image: Path, command: str) -> str:
    words = ["qemu-io", "-f", "qcow2", "-c", command, str(image)]
    return subprocess.run(words, check=True, capture_output=True, text=True).stdout


def traces(node: Node, vmid: int) -> list[str]:
    """Lists a guest's processes, runtime files and disks on a node."""
    paths = [
        *node.paths.run.rglob(f"{vmid}.*"),
        *node.paths.run.rglob(f"*{vmid}*/"),
        *node.paths.state.rglob(f"incoming/{vmid}.*"),
        *images(node).glob(str(vmid)),
    ]
    commands = [" ".join(process.info["cmdline"] or ()) for process in psutil.process_iter(["cmdline"])]
    processes = [line for line in commands if f"{node.root}/" in line and f"vm-{vmid}-disk" in line]
    return processes + [str(path) for path in paths if path.name != f"{vmid}.log"]


async def power(cluster: ThreeNodes, action: str) -> None:
    await cluster.run("POST", f"{cluster.vm(100)}/status/{action}")


@pytest.mark.parametrize("storage", ["local", "shared"])
async def test_a_stopped_guest_moves_with_its_disks(three_nodes: ThreeNodes, storage: str) -> None:
    def disk(node: str) -> Path:
        folder = images(three_nodes[node]) if storage == "local" else three_nodes.root / "shared/images"
        return folder / "100/vm-100-disk-0.qcow2"

    await three_nodes.create(100, scsi0=f"{storage}:0.0625,format=qcow2")
    qemu_io(disk("n1"), "write -P 9 0 8M")
    await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n3"})
    assert [name for name in three_nodes.nodes if three_nodes.store.read(config_path(name, 100))] == ["n3"]
    assert traces(three_nodes["n1"], 100) == []
    assert "verification failed" not in qemu_io(disk("n3"), "read -P 9 0 8M")
    await power(three_nodes, "start")
    assert three_nodes.runs_on(100) == "n3"


async def test_a_foreign_volume_stays_and_a_pending_cloud_init_drive_migrates(
    three_nodes: ThreeNodes,
) -> None:
    """Migrate a guest with unusual volumes.

    A volume of another VM, as Kubernetes CSI attaches it, blocks the migration and must never be deleted. A
    pending cloud-init drive must migrate, even if the target already has a file with the drive's name.
    """
    await three_nodes.create(100, scsihw="virtio-scsi-single")
    vm, leftovers = three_nodes.vm(100), "/kvorum/nodes/n1/leftovers"
    foreign, drive = "9998/vm-9998-pvc-bb.raw", "100/vm-100-cloudinit.raw"
    source, target = images(three_nodes["n1"]), images(three_nodes["n2"])
    volume = {"vmid": 9998, "filename": "vm-9998-pvc-bb.raw", "size": "8M"}
    await three_nodes.call("POST", "/nodes/n1/storage/local/content", volume)
    await three_nodes.call("PUT", f"{vm}/config", {"scsi1": f"local:{foreign},backup=0"})
    with pytest.raises(KvorumError, match=r"belongs to another VM \(9998\)"):
        await three_nodes.run("POST", f"{vm}/migrate", {"target": "n2"})
    await three_nodes.call("PUT", f"{vm}/unlink", {"idlist": "scsi1"})
    assert "vm-9998" not in str(await three_nodes.call("GET", f"{vm}/config"))
    assert await three_nodes.call("GET", leftovers) == []
    await three_nodes.run("POST", leftovers, {"orphans": 1})
    assert (source / foreign).exists()

    await power(three_nodes, "start")
    await three_nodes.call("PUT", f"{vm}/config", {"ide2": "local:cloudinit", "ciuser": "me"})
    await power(three_nodes, "stop")
    (target / drive).parent.mkdir(parents=True, exist_ok=True)
    (target / drive).touch()
    await three_nodes.run("POST", f"{vm}/migrate", {"target": "n2"})
    assert not (source / drive).exists()
    vm = "/nodes/n2/qemu/100"
    await three_nodes.run("POST", f"{vm}/status/start")
    assert (await three_nodes.call("GET", f"{vm}/config"))["ide2"].startswith(f"local:{drive}")
    await three_nodes.run("POST", f"{vm}/migrate", {"target": "n1", "online": 1, "with-local-disks": 1})
    assert (await three_nodes.call("GET", "/nodes/n1/qemu/100/status/current"))["status"] == "running"


async def test_a_disk_with_a_pending_change_is_resized_and_moved(three_nodes: ThreeNodes) -> None:
    """Resize and move a disk that has pending options.

    The guest also has a cloud-init drive with the name that Proxmox VE would give it.
    """
    await three_nodes.create(100, scsihw="virtio-scsi-single", scsi1="local:0.01,format=qcow2")
    vm, drive = three_nodes.vm(100), "local:100/vm-100-cloudinit.qcow2"
    file = three_nodes.store.read(config_path("n1", 100))
    assert file is not None
    await three_nodes.store.write(config_path("n1", 100), f"{file.text}ide2: {drive},media=cdrom\n")
    await power(three_nodes, "start")
    await three_nodes.call("PUT", f"{vm}/config", {"scsi1": "local:100/vm-100-disk-0.qcow2,discard=on,ssd=1"})
    await three_nodes.run("PUT", f"{vm}/resize", {"disk": "scsi1", "size": "64M"})
    await three_nodes.run("POST", f"{vm}/move_disk", {"disk": "scsi1", "storage": "shared", "delete": 1})
    await power(three_nodes, "stop")
    await power(three_nodes, "start")
    config = await three_nodes.call("GET", f"{vm}/config", {"current": 1})
    assert config["scsi1"].startswith("shared:"), config
    assert {"discard=on", "ssd=1", "size=64M"} <= set(config["scsi1"].split(",")), config
    assert config["ide2"].startswith(drive) and "unused" not in str(config)


@pytest.mark.parametrize(("step", "calls_abort"), [("check", True), ("listen", True), ("make_disks", False)])
async def test_a_migration_that_is_cancelled_while_the_target_prepares_leaves_nothing_there(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch, step: str, calls_abort: bool
) -> None:
    """A source whose daemon was killed only removes the lock. One that is stopped also calls ``abort``."""
    await three_nodes.create(100, scsi0="local:0.01")
    await three_nodes.run("POST", f"{three_nodes.vm(100)}/status/start")
    target, reached, cancelled = three_nodes["n2"].service(Incoming), asyncio.Event(), asyncio.Event()
    prepare, original, preparations = target.prepare, getattr(Preparation, step), []

    async def slow(*arguments: object, **options: object) -> object:
        if preparations:
            reached.set()
            await cancelled.wait()
        return await original(*arguments, **options)

    async def outliving_its_caller(request: Request) -> object:
        preparations.append(asyncio.create_task(prepare(request)))
        await reached.wait()
        raise Unreachable("the source's daemon ends")

    async def late_abort(vmid: int, token: str) -> None:
        preparations.extend([asyncio.create_task(abort(vmid, token))] if calls_abort else [])

    abort = target.abort
    with monkeypatch.context() as patch:
        patch.setattr(Preparation, step, slow)
        patch.setattr(target, "prepare", outliving_its_caller)
        patch.setattr(target, "abort", late_abort)
        with pytest.raises(TaskFailed):
            await three_nodes.run("POST", f"{three_nodes.vm(100)}/migrate", LIVE)
        await until(lambda: not three_nodes.config(100).lock)
        cancelled.set()
        await asyncio.gather(*preparations, return_exceptions=True)
    await until(lambda: not target._sessions)
    assert traces(three_nodes["n2"], 100) == []
    await three_nodes.run("POST", f"{three_nodes.vm(100)}/migrate", LIVE)
    assert three_nodes.runs_on(100) == "n2"


async def test_a_migration_that_fails_on_both_nodes_at_once_logs_no_traceback(
    three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture
) -> None:
    async def refuse(*arguments: object) -> None:
        raise KvorumError("its QEMU has ended")

    await three_nodes.create(100, start=1)
    three_nodes.patch.setattr("kvorum.guests.operations.migration.source.Migration._set_up", refuse)
    three_nodes.patch.setattr("kvorum.guests.operations.migration.source.TargetNode.prepare", refuse)
    with pytest.raises(KvorumError, match="its QEMU has ended"):
        await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": 1})
    gc.collect()
    assert "never retrieved" not in caplog.text
