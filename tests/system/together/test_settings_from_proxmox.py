"""Tests machine types, CPU models, saved memory and CDs as people bring them, with real QEMUs."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from three_nodes import Task, TaskFailed, ThreeNodes, until

from kvorum.api.declaration import Identity
from kvorum.core.errors import ParameterError
from kvorum.guests.lifecycle import start_problems
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import config_path
from kvorum.guests.model.status.statistics import read_records
from kvorum.guests.model.vm_config import cpu_models
from kvorum.guests.placement import offers

VM, LOCAL = "/nodes/n1/qemu/100", "local:0.01,format=qcow2"
MOVE = {"online": 1, "with-local-disks": 1}


async def test_windows_is_pinned_at_creation_and_at_a_change(three_nodes: ThreeNodes) -> None:
    cluster, newest = three_nodes, three_nodes.facts.machines
    await until(lambda: len(offers.read(cluster["n1"].store)) == 3)
    await cluster.create(100, ostype="win11", machine="q35")
    await cluster.create(101, machine="q35")
    assert [cluster.config(vmid).text("machine") for vmid in (100, 101)] == [newest["q35"], "q35"]
    await cluster.call("PUT", f"{cluster.vm(101)}/config", {"ostype": "win10"})
    await cluster.call("PUT", f"{VM}/config", {"delete": "machine"})
    assert [cluster.config(vmid).text("machine") for vmid in (100, 101)] == [newest["pc"], newest["q35"]]


async def test_a_newer_machine_and_a_custom_cpu_start_and_migrate(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    with pytest.raises(ParameterError, match="no valid entry 'cpu-model: avx'"):
        await cluster.create(100, cpu="custom-avx")
    await cluster.store.write(cpu_models.FILE, "cpu-model: avx\n\treported-model Nehalem\n\tflags +aes\n")
    await until(lambda: "custom-avx" in (offers.of_node(cluster["n1"].store, "n2").cpu_models or ()))
    rows = await cluster.call("GET", "/nodes/n1/capabilities/qemu/cpu")
    assert rows[-1] == {"name": "custom-avx", "vendor": "GenuineIntel", "custom": True}
    await cluster.create(100, scsi0=LOCAL, machine="pc-q35-99.1+pve1", cpu="custom-avx", kvm=0)
    assert "Nehalem,+aes" in await cluster.call("GET", f"/kvorum{VM}/showcmd")
    assert "has no 'pc-q35-99.1'" in (await cluster.run("POST", f"{VM}/status/start")).log
    await cluster.store.write(cpu_models.FILE, "cpu-model: avx\n\tflags aes\n")
    await cluster.run("POST", f"{VM}/migrate", {"target": "n2", **MOVE})
    manager = cluster["n2"].service(GuestManager)
    record = manager.require_running(100).record
    assert (record.machine, record.cpu) == (cluster.facts.machines["q35"], "Nehalem,+aes")
    await cluster.run("POST", f"{cluster.vm(100)}/status/stop")
    assert [str(each.values["reason"]).partition(":")[0] for each in await start_problems.find(manager)] == [
        "cpu"
    ]
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n1"})
    assert cluster.config(100).text("cpu") == "custom-avx"
    for text, error in (
        ("flags aes", "no valid entry 'cpu-model: avx'"),
        ("flags +nothing", "QEMU has no CPU flag 'nothing'; change .*cpu-models.conf"),
        ("reported-model Future", "QEMU has no CPU model 'Future'"),
    ):
        await cluster.store.write(cpu_models.FILE, f"cpu-model: avx\n\t{text}\n")
        with pytest.raises(TaskFailed, match=error):
            await cluster.run("POST", f"{VM}/status/start")


async def test_memory_from_proxmox_is_explained_and_kept(three_nodes: ThreeNodes) -> None:
    cluster, path = three_nodes, config_path("n1", 100)
    await cluster.create(100, scsi0=LOCAL, start=1)
    await cluster.write(100, 7)
    await cluster.run("POST", f"{VM}/snapshot", {"snapname": "old"})
    await cluster.write(100, 8)
    memory = cluster["n1"].paths.state / "vz/images/100/vm-100-state-old.raw"
    memory.write_bytes(b"QEVM")
    saved = f"runningmachine: pc-i440fx-8.1+pve0\nvmstate: local:100/{memory.name}\n"
    await cluster.store.write(path, cluster.config(100).document.render() + saved)
    log = (await cluster.run("POST", f"{VM}/snapshot/old/rollback")).log
    assert "rolled back, but the snapshot's memory comes from Proxmox VE" in log and "'qm start 100'" in log
    assert (cluster.runs_on(100), cluster.read(100)) == ("", 7)
    await cluster.run("POST", f"{VM}/snapshot/old/rollback", {"start": 1})
    assert cluster.runs_on(100) == "n1"
    await cluster.run("POST", f"{VM}/status/stop")
    await cluster.store.write(path, f"lock: suspended\nmemory: 32\n{saved}")
    with pytest.raises(TaskFailed, match=r"comes from Proxmox VE.*'qm unlock 100', which deletes"):
        await cluster.run("POST", f"{VM}/status/start")
    assert (cluster.config(100).lock, memory.read_bytes()) == ("suspended", b"QEVM")
    await cluster.call("POST", f"/kvorum{VM}/unlock")
    await cluster.run("POST", f"{VM}/status/start")


async def test_a_failed_start_names_the_remedy(three_nodes: ThreeNodes) -> None:
    for line, error in (
        ("ide2: local:iso/gone.iso,media=cdrom", "does not exist .*qm set 100 --ide2 none,media=cdrom"),
        ("sata1: gone:iso/a.iso,media=cdrom", "storage 'gone' .*qm set 100 --sata1 none,media=cdrom"),
        ("args: -device usb-kbd,bus=xhci.0", "args: the VM has no bus 'xhci.0'; put '-device qemu-xhci"),
        (f"args: -cdrom {three_nodes.root}/gone", "args: '.*/gone' does not exist; remove it from args"),
    ):
        await three_nodes.store.write(config_path("n1", 100), f"memory: 32\n{line}\n")
        with pytest.raises(TaskFailed, match=error):
            await three_nodes.run("POST", f"{VM}/status/start")


async def test_an_image_that_another_node_reads_on_a_shared_storage_is_not_replaced(
    three_nodes: ThreeNodes,
) -> None:
    cluster, file = three_nodes, three_nodes.root / "shared/template/iso/a.iso"

    async def upload(node: str, data: bytes) -> Task:
        async def chunks() -> AsyncIterator[bytes]:
            yield data

        daemon, pairs = cluster[node].daemon, [("content", "iso"), ("filename", "a.iso")]
        match = daemon.router.match("POST", f"/nodes/{node}/storage/shared/upload")
        upid = await daemon.caller.call(match, Identity("root@pam"), pairs, Mock(chunks=chunks))
        return await cluster.wait(str(upid))

    assert (await upload("n1", b"a" * 4096)).succeeded
    await cluster.create(100, "n2", ide2="shared:iso/a.iso,media=cdrom", start=1)
    await until(
        lambda: any(r.status == "running" for r in read_records(cluster["n1"].store, "n2").get("n2", ()))
    )
    assert (await upload("n1", b"a" * 4096)).succeeded
    assert "while VM 100 is running on node 'n2'" in (await upload("n1", b"b" * 4096)).status
    assert file.read_bytes() == b"a" * 4096
    assert (await upload("n2", b"b" * 4096)).succeeded and file.read_bytes() == b"b" * 4096
    pid = cluster["n2"].service(GuestManager).require_running(100).process.pid
    held = [fd for fd in Path(f"/proc/{pid}/fd").iterdir() if "a.iso" in str(fd.readlink())]
    assert {fd.read_bytes() for fd in held} == {b"a" * 4096}
