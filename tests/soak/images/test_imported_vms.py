"""Tests imports from VMware with real daemons: the VMs boot, survive a power cut, and need their rights."""

from __future__ import annotations

from pathlib import Path

import counting_guest
import pytest
from sample_vmware import MIB, WINDOWS, write_vm
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.vm.importing.partial import PartialCopies
from kvorum.guests.vm.vmware import transfer

SOURCE = "nas:import/web/web.vmx"
IMPORT, VIRTIO = "/kvorum/nodes/n1/qemu/100/import", "/kvorum/nodes/n1/qemu/100/virtio"
REQUEST = {"source": SOURCE, "storage": "local", "bridge": "none", "format": "raw"}


@pytest.fixture
async def vmx(three_nodes: ThreeNodes) -> Path:
    nas = {"storage": "nas", "type": "dir", "path": f"{three_nodes.root}/nas", "content": "import"}
    await three_nodes.call("POST", "/storage", nas)
    return three_nodes.root / "nas/import/web/web.vmx"


async def boot_and_stop(cluster: ThreeNodes, key: str) -> None:
    """Waits until the guest has booted from a disk, and has written to it."""
    image = cluster.image("n1", cluster.config(100).disks[key].volume)
    before = max(counting_guest.read_ring(image))
    await cluster.run("POST", f"{cluster.vm(100)}/status/start")
    await until(lambda: max(counting_guest.read_ring(image)) > before)
    with pytest.raises(KvorumError, match="shut it down first"):
        await cluster.call("POST", VIRTIO, {"step": "undo"})
    await cluster.run("POST", f"{cluster.vm(100)}/status/stop")


@pytest.mark.parametrize("key", ["sata0", "scsi0"])
async def test_a_vm_boots_before_and_after_its_move_to_virtio(
    three_nodes: ThreeNodes, vmx: Path, key: str
) -> None:
    write_vm(vmx, WINDOWS if key == "sata0" else {}, mib=counting_guest.DISK_BYTES // MIB)
    counting_guest.write_image(vmx.with_name("disk-flat.vmdk"), 1)
    await three_nodes.run("POST", IMPORT, REQUEST)
    if key == "sata0":
        assert "qm virtio 100 switch" in await three_nodes.call("POST", VIRTIO, {"step": "prepare"})
    await boot_and_stop(three_nodes, key)
    await three_nodes.call("POST", VIRTIO, {"step": "switch"})
    assert three_nodes.config(100).text("scsihw") == "virtio-scsi-single"
    await boot_and_stop(three_nodes, "scsi0")


async def test_an_import_warns_of_a_missing_bridge_and_of_a_used_mac_address(
    three_nodes: ThreeNodes, vmx: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_vm(vmx)
    monkeypatch.setattr(three_nodes["n1"].service(GuestManager).starter.resources, "bridges", frozenset)
    request = {**REQUEST, "bridge": "vmbr9"}
    first = await three_nodes.run("POST", IMPORT, request)
    assert "WARN: net0: node 'n1' has no bridge 'vmbr9'" in first.log and "same MAC" not in first.log
    second = await three_nodes.run("POST", IMPORT.replace("100", "101"), {**request, "dryrun": True})
    assert "WARN: net0: VM 100 has the same MAC address" in second.log


@pytest.mark.parametrize("storage", ["thin", "local"])
async def test_an_import_continues_after_a_power_cut(
    three_nodes: ThreeNodes, vmx: Path, storage: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("FIRST_PART_BYTES", "MIN_PART_BYTES"):
        monkeypatch.setattr(transfer, name, 4 * MIB)
    await three_nodes.add_lvm()
    content, node = write_vm(vmx, mib=64, every=1), three_nodes["n1"]
    request = {**REQUEST, "storage": storage}
    await three_nodes.call("POST", IMPORT, {**request, "bwlimit": 2048})
    records = node.service(PartialCopies)._intents
    await until(lambda: any('"done": 4' in path.read_text() for path in records.directory.glob("*.json")))
    await node.kill()
    await node.boot()
    await until(lambda: not three_nodes.store.guests())
    task = await three_nodes.run("POST", IMPORT, request)
    assert "continuing at 4 MiB" in task.log
    assert three_nodes.image("n1", three_nodes.config(100).disks["scsi0"].volume).read_bytes() == content


async def test_an_import_needs_rights_on_the_source_the_vm_and_the_target(
    three_nodes: ThreeNodes, vmx: Path
) -> None:
    write_vm(vmx)
    await three_nodes.call("POST", "/access/users", {"userid": "anna@pve"})
    with pytest.raises(PermissionDenied):
        await three_nodes.call("GET", "/kvorum/nodes/n1/import-plan", {"source": SOURCE}, user="anna@pve")
    for path in ("/vms/100", "/storage/nas", "/storage/local"):
        with pytest.raises(PermissionDenied, match=path):
            await three_nodes.call("POST", IMPORT, REQUEST, user="anna@pve")
        role = "PVEVMAdmin" if path == "/vms/100" else "PVEDatastoreUser"
        await three_nodes.call("PUT", "/access/acl", {"path": path, "roles": role, "users": "anna@pve"})
    await three_nodes.run("POST", IMPORT, REQUEST, user="anna@pve")
    assert three_nodes["n1"].images() == ["vm-100-disk-0.raw"]
