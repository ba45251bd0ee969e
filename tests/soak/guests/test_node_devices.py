"""Tests devices of the nodes together with rights, migration, HA and backups. The kernels are fakes."""

from __future__ import annotations

import os
import signal
from typing import Any

import pytest
from fake_hardware import Hardware, emulate_vfio
from three_nodes import NAMES, TaskFailed, ThreeNodes, until

from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm import device_problems
from kvorum.guests.placement import offers
from kvorum.guests.vm.passthrough.host_devices import VIRTIOFSD, HostDevices

GPU, MAPPINGS = "0000:01:00.0", "/cluster/mapping/pci"
Nodes = dict[str, Hardware]


def entries(*nodes: str) -> list[str]:
    return [f"node={node},path={GPU},id=10de:2786" for node in nodes]


async def published(cluster: ThreeNodes, node: str, free: int | None) -> None:
    """Wait until a node reports this number of free devices. ``None`` waits until it has no entry."""

    def now() -> int | None:
        state = (offers.of_node(cluster[node].store, node).mappings or {}).get("pci/gpu")
        return state.free if state else None

    await until(lambda: now() == free)


async def fate(cluster: ThreeNodes) -> dict[str, Any]:
    """Returns what the outlook says about the only guest of n1."""
    rows = await cluster.call("GET", "/kvorum/cluster/ha/outlook")
    return next(guest for row in rows if row["node"] == "n1" for guest in row["guests"])


@pytest.fixture
async def hardware(three_nodes: ThreeNodes) -> Nodes:
    """Each node has a GPU, but the mapping ``gpu`` lists only those of n1 and n3."""
    emulate_vfio(three_nodes.patch)
    nodes = {name: Hardware(three_nodes[name].root / "host") for name in NAMES}
    for name, node in nodes.items():
        node.add(GPU, 1)
        node.connect(three_nodes[name].service(HostDevices).sysfs)
    await three_nodes.call("POST", MAPPINGS, {"id": "gpu", "map": entries("n1", "n3")})
    await published(three_nodes, "n3", 1)
    return nodes


async def test_a_device_goes_back_when_its_guests_have_ended_and_no_longer_name_it(
    three_nodes: ThreeNodes, hardware: Nodes
) -> None:
    n1, vm = hardware["n1"], "/nodes/n1/qemu/100"
    await three_nodes.create(100, hostpci0="mapping=gpu", scsi0="local:0.01,format=qcow2", balloon=16)
    await three_nodes.run("POST", f"{vm}/clone", {"newid": 101, "full": True})
    await three_nodes.run("POST", f"{vm}/status/start")
    for path, parameters in (
        ("snapshot", {"snapname": "one", "vmstate": 1}),
        ("status/suspend", {"todisk": 1}),
    ):
        with pytest.raises(
            KvorumError, match="can't be saved, because the state of hostpci0 would be missing"
        ):
            await three_nodes.run("POST", f"{vm}/{path}", parameters)
    await three_nodes.run("POST", f"{vm}/snapshot", {"snapname": "one"})
    await three_nodes.call("PUT", f"{vm}/config", {"delete": "hostpci0"})
    assert "hostpci0" in three_nodes.config(100).pending.delete

    await three_nodes["n1"].restart_daemon()
    n1.connect(three_nodes["n1"].service(HostDevices).sysfs)
    with pytest.raises(
        TaskFailed, match=f"VM 101: hostpci0: PCI device {GPU} is in use by VM 100; stop VM 100"
    ):
        await three_nodes.run("POST", "/nodes/n1/qemu/101/status/start")
    (row,) = await three_nodes.call("GET", "/nodes/n1/hardware/pci")
    assert (row["iommugroup"], row["kvorum-vmid"], row["kvorum-driver"]) == (1, 100, "vfio-pci")
    # Neither a backup nor the copy of a stopped guest's disks needs the device.
    await three_nodes.run("POST", "/nodes/n1/vzdump", {"vmid": "101", "storage": "local"})
    await three_nodes.replicate(101, "n2")

    manager = three_nodes["n1"].service(GuestManager)
    os.kill(manager.require_running(100).process.pid, signal.SIGKILL)
    await until(lambda: manager.running(100) is None)
    assert n1.driver(GPU) == "vfio-pci"
    await three_nodes.call("PUT", "/nodes/n1/qemu/101/config", {"args": "-device nothing"})
    with pytest.raises(TaskFailed, match="QEMU did not start"):
        await three_nodes.run("POST", "/nodes/n1/qemu/101/status/start")
    assert n1.driver(GPU) == "vfio-pci"
    await three_nodes.call("PUT", "/nodes/n1/qemu/101/config", {"delete": "hostpci0"})
    await until(lambda: n1.driver(GPU) == "nouveau")


@pytest.mark.parametrize("machine", ["pc", "q35"])
async def test_sixteen_devices_fit_beside_all_others(
    three_nodes: ThreeNodes, hardware: Nodes, machine: str
) -> None:
    settings: dict[str, Any] = {"machine": machine, "net31": "virtio", "rng0": "/dev/urandom", "freeze": 1}
    for number in range(16):
        for function in "01":
            hardware["n1"].add(f"0000:{16 + number:x}:00.{function}", 10 + number)
        settings[f"hostpci{number}"] = f"{16 + number:x}:00,pcie={int(machine == 'q35')}"
    await three_nodes.create(100, **settings)
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    monitor = three_nodes["n1"].service(GuestManager).require_running(100).monitor
    devices = await monitor.execute("qom-list", {"path": "/machine/peripheral"})
    assert sum("pci-testdev" in device["type"] for device in devices) == 32


async def test_migration_and_ha_know_which_node_has_a_free_device(
    three_nodes: ThreeNodes, hardware: Nodes
) -> None:
    await three_nodes.create(100, "n2", hostpci0="mapping=gpu", scsi0="local:0.01")
    await three_nodes.run("POST", "/nodes/n2/qemu/100/migrate", {"target": "n1"})
    assert hardware["n1"].driver(GPU) == "nouveau", "the QEMU that receives the disks takes no device"
    await three_nodes.run(
        "POST", "/nodes/n1/qemu/100/move_disk", {"disk": "scsi0", "storage": "shared", "delete": 1}
    )
    dialog = await three_nodes.call("GET", "/nodes/n1/qemu/100/migrate")
    found = {
        node: [each["message"] for each in rows if each["code"] == "mapping"]
        for node, rows in dialog["warnings"].items()
    }
    assert found["n2"] == ["hostpci0: PCI mapping 'gpu' has no entry for node 'n2'"] and not found.get("n3")
    assert dialog["mapped-resource-info"] == {"hostpci0": {"name": "gpu"}} and not dialog["local_resources"]

    await three_nodes.manage(100)
    dialog = await three_nodes.call("GET", "/nodes/n1/qemu/100/migrate")
    assert dialog["not_allowed_nodes"]["n3"]["obstacles"][0]["code"] == "device"
    assert (await fate(three_nodes))["target"] == "n3"
    await three_nodes.create(101, "n3", hostpci0=GPU)
    await three_nodes.run("POST", "/nodes/n3/qemu/101/status/start")
    await published(three_nodes, "n3", 0)
    stays_off = await fate(three_nodes)
    assert "target" not in stays_off and "PCI mapping 'gpu'" in stays_off["reason"]
    await three_nodes.run("POST", "/nodes/n3/qemu/101/status/stop")
    await published(three_nodes, "n3", 1)

    await three_nodes["n1"].kill()
    await until(lambda: three_nodes.runs_on(100) == "n3")
    assert hardware["n3"].driver(GPU) == "vfio-pci" and not await three_nodes.tasks("n2", "qmstart")


async def test_another_device_at_the_mapped_address_is_reported_and_left_alone(
    three_nodes: ThreeNodes, hardware: Nodes
) -> None:
    manager = three_nodes["n1"].service(GuestManager)
    await three_nodes.create(100, hostpci0="mapping=gpu", onboot=1)
    await three_nodes.create(101, hostpci0="09:00", template=1)
    assert await device_problems.find(manager) == []
    hardware["n1"].add(GPU, 1, "1000:0072", "mpt3sas")
    reason = f"PCI device {GPU} on node 'n1' has the ids 1000:0072, but mapping 'gpu' expects 10de:2786"
    with pytest.raises(TaskFailed, match=reason):
        await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    problems = await device_problems.find(manager)
    assert [(each.code, each.severity, each.values["reason"]) for each in problems] == [
        ("mapping-unusable", "warning", reason),
        ("device-unavailable", "error", reason),
    ]
    (row,) = await three_nodes.call("GET", MAPPINGS, {"check-node": "n1"})
    assert [(check["severity"], reason in check["message"]) for check in row["checks"]] == [("error", True)]
    assert (
        row["kvorum-nodes"]["n3"] == {"checks": [], "users": []} and hardware["n1"].driver(GPU) == "mpt3sas"
    )


async def test_a_user_needs_the_right_to_a_mapping_and_never_gets_an_address(
    three_nodes: ThreeNodes, hardware: Nodes
) -> None:
    async def grant(path: str, role: str) -> None:
        await three_nodes.call("PUT", "/access/acl", {"path": path, "roles": role, "users": "ann@pve"})

    async def change(**settings: str) -> None:
        await three_nodes.call("PUT", "/nodes/n1/qemu/100/config", settings, user="ann@pve")

    await three_nodes.call("POST", "/access/users", {"userid": "ann@pve"})
    await grant("/vms", "PVEVMAdmin")
    await three_nodes.create(100, hostpci1="mapping=gpu")
    clone = ("POST", "/nodes/n1/qemu/100/clone", {"newid": 101})
    for attempt, path in (
        (change(hostpci0="mapping=gpu"), "pci/gpu"),
        (change(delete="hostpci1"), "pci/gpu"),
        (three_nodes.run(*clone, user="ann@pve"), "pci/gpu"),
        (change(usb0="mapping=gpu"), "usb/gpu"),
        (change(virtiofs0="gpu"), "dir/gpu"),
    ):
        with pytest.raises(PermissionDenied, match=f"/mapping/{path}, Mapping.Use"):
            await attempt
    assert await three_nodes.call("GET", MAPPINGS, user="ann@pve") == []

    await grant("/mapping/pci/gpu", "PVEMappingUser")
    await change(hostpci0="mapping=gpu,rombar=0", delete="hostpci1")
    await three_nodes.run(*clone, user="ann@pve")
    assert [row["id"] for row in await three_nodes.call("GET", MAPPINGS, user="ann@pve")] == ["gpu"]
    for value in (GPU, "mapping=gpu,romfile=a.rom"):
        with pytest.raises(PermissionDenied, match="only root can"):
            await change(hostpci0=value)
    with pytest.raises(PermissionDenied, match=r"Mapping\.Modify"):
        await three_nodes.call("PUT", f"{MAPPINGS}/gpu", {"map": entries("n2")}, user="ann@pve")


async def test_a_wrong_request_leaves_the_mappings_as_they_are(
    three_nodes: ThreeNodes, hardware: Nodes
) -> None:
    before = three_nodes.store.read("mapping/pci.cfg")
    assert before is not None and before.text == "gpu\n" + "".join(
        f"\tmap {e}\n" for e in entries("n1", "n3")
    )
    for parameters, message in (
        ({"map": entries("n9")}, "there is no node 'n9'"),
        ({"map": entries("n1", "n1")}, "node 'n1' already has the entry"),
        ({"map": ["node=n1,path=01:00"]}, "lacks id"),
        ({"description": "one\nother"}, "line"),
        ({"delete": "id"}, "'id' is not a setting"),
    ):
        with pytest.raises(ParameterError) as refused:
            await three_nodes.call("PUT", f"{MAPPINGS}/gpu", parameters)
        assert message in str(refused.value.errors)
    with pytest.raises(KvorumError, match="PCI mapping 'gpu' already exists"):
        await three_nodes.call("POST", MAPPINGS, {"id": "gpu", "map": entries("n2")})
    assert three_nodes.store.read("mapping/pci.cfg") == before

    hardware["n1"].put(hardware["n1"].folder(GPU) / "mdev_supported_types/nvidia-256/available_instances", 4)
    for name in ("gpu", GPU):
        (row,) = await three_nodes.call("GET", f"/nodes/n1/hardware/pci/{name}/mdev")
        assert (row["type"], row["available"]) == ("nvidia-256", 4)


async def test_a_start_says_why_a_directory_is_not_served(three_nodes: ThreeNodes) -> None:
    entry, start = f"node=n1,path={three_nodes['n1'].paths.state}", "/nodes/n1/qemu/100/status/start"
    await three_nodes.call("POST", "/cluster/mapping/dir", {"id": "media", "map": [entry]})
    await three_nodes.create(100, virtiofs0="media,expose-acl=1")
    with pytest.raises(TaskFailed, match="virtiofs0: node 'n1' has no virtiofsd; install Debian's package"):
        await three_nodes.run("POST", start)
    host = Hardware(three_nodes["n1"].root / "host")
    host.put(VIRTIOFSD, '#!/bin/sh\necho "no luck with $*"; exit 1').chmod(0o755)
    with pytest.raises(TaskFailed, match=r"virtiofs0: no luck with .*--cache=auto .*--xattr --posix-acl"):
        await three_nodes.run("POST", start)
    assert not three_nodes.runs_on(100)
