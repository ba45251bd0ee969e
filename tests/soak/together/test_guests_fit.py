"""Tests on real daemons that migration, HA's outlook and a failover agree about what a node lacks."""

from __future__ import annotations

from typing import Any

import pytest
from three_nodes import NAMES, TaskFailed, ThreeNodes, until

from kvorum.core import clock
from kvorum.core.reconciler import TICK_S
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.placement import offers

SHARED, ISO, HOOK = "shared:0.01", "iso/a.iso", "snippets/hook"


async def give_bridges(cluster: ThreeNodes, node: str, *bridges: str) -> None:
    resources: Any = cluster[node].service(GuestManager).starter.resources
    resources.bridges = lambda: frozenset(bridges)
    clock.current().advance(TICK_S)
    await until(lambda: offers.of_node(cluster[node].store, node).bridges == frozenset(bridges))


async def give_file(cluster: ThreeNodes, node: str, name: str, data: bytes) -> None:
    """Put an ISO image or a snippet into one node's storage ``local``."""
    path = cluster[node].paths.state / "vz" / name.replace("iso/", "template/iso/")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    path.chmod(0o755)

    def files(of: str) -> frozenset[str]:
        return offers.of_node(cluster[of].store, of).files.get("local", frozenset())

    clock.current().advance(TICK_S)
    await until(lambda: name in files(node) and all(map(files, NAMES)))


async def fate(cluster: ThreeNodes) -> dict[str, Any]:
    """Returns what the outlook says about VM 100 if n1 fails."""
    rows = await cluster.call("GET", "/kvorum/cluster/ha/outlook")
    (guest,) = next(row for row in rows if row["node"] == "n1")["guests"]
    return guest


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("storage", "storage 'shared' is not available on node 'n2'"),
        ("bridge", "bridge 'vmbr1' does not exist on node 'n2'"),
    ],
)
async def test_a_node_that_lacks_something_is_refused_named_and_skipped(
    three_nodes: ThreeNodes, code: str, message: str
) -> None:
    async def provide(*nodes: str) -> None:
        if code == "storage":
            await three_nodes.call("PUT", "/storage/shared", {"nodes": ",".join(nodes)})
        for node in NAMES if code == "bridge" else ():
            await give_bridges(three_nodes, node, *(["vmbr1"] if node in nodes else []))

    await three_nodes.create(100, scsi0=SHARED, net0="virtio,bridge=vmbr1")
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    await provide("n1", "n3")
    dialog = await three_nodes.call("GET", "/nodes/n1/qemu/100/migrate")
    (obstacle,) = dialog["not_allowed_nodes"]["n2"]["obstacles"]
    assert (dialog["allowed_nodes"], obstacle["code"]) == (["n3"], code) and message in obstacle["message"]
    with pytest.raises(TaskFailed, match=message):
        await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": True})

    await provide(*NAMES)
    await three_nodes.manage(100)
    assert (await fate(three_nodes))["target"] == "n2"
    await provide("n1")
    stays_off = await fate(three_nodes)
    assert "target" not in stays_off and stays_off["cause"] == "fit"
    assert message.lower() in stays_off["reason"].lower()
    await provide("n1", "n3")
    assert (await fate(three_nodes))["target"] == "n3"

    await three_nodes["n1"].kill()
    await until(lambda: three_nodes.runs_on(100) == "n3")
    assert not await three_nodes.tasks("n2", "qmstart")


async def test_a_failover_ejects_an_iso_image_that_only_the_lost_node_has(three_nodes: ThreeNodes) -> None:
    await give_file(three_nodes, "n1", ISO, bytes(1 << 16))
    await three_nodes.create(100, scsi0=SHARED, ide2="none,media=cdrom")
    await three_nodes.manage(100)
    await three_nodes.call("PUT", "/nodes/n1/qemu/100/config", {"ide2": f"local:{ISO},media=cdrom"})
    promise = await fate(three_nodes)
    assert any(f"does not have 'local:{ISO}', so the drive is emptied" in text for text in promise["remarks"])
    await three_nodes["n1"].kill()
    await until(lambda: three_nodes.runs_on(100) == promise["target"])
    assert three_nodes.config(100).disks["ide2"].file == "none"


async def test_a_stopped_guests_migration_logs_what_its_next_start_would_lack(
    three_nodes: ThreeNodes,
) -> None:
    await give_file(three_nodes, "n1", HOOK, b"#!/bin/sh\n")
    await give_file(three_nodes, "n1", ISO, bytes(1 << 16))
    await give_bridges(three_nodes, "n2")
    needs = {"hookscript": f"local:{HOOK}", "ide2": f"local:{ISO},media=cdrom", "net0": "virtio,bridge=vmbr1"}
    await three_nodes.create(100, scsi0=SHARED, **needs)
    dialog = await three_nodes.call("GET", "/nodes/n1/qemu/100/migrate")
    there = await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2"})
    warnings = dialog["warnings"]["n2"]
    foreseen = {row["code"]: row["message"] for row in warnings}
    assert "n2" in dialog["allowed_nodes"] and foreseen.keys() == {"snippet", "cd", "bridge"}
    assert all(f"note for the next start: {message}" in there.log for message in foreseen.values()), there.log
    back = await three_nodes.run("POST", "/nodes/n2/qemu/100/migrate", {"target": "n1"})
    assert there.status == "OK" and "note for" not in back.log


async def test_a_clone_for_another_node_is_judged_as_it_will_be(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="local:0.001", ide2="local:cloudinit", net0="virtio,bridge=vmbr1")
    await give_bridges(three_nodes, "n2", "vmbr0")
    clone = {"newid": 101, "target": "n2", "storage": "shared", "full": 1}
    task = await three_nodes.run("POST", "/nodes/n1/qemu/100/clone", clone)
    assert "net0: bridge 'vmbr1' does not exist on node 'n2'" in task.log
    assert three_nodes.node_of(101) == "n2"
    assert {disk.file.partition(":")[0] for disk in three_nodes.config(101).disks.values()} == {"shared"}
