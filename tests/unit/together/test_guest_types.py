"""Tests that the shared features see containers, and that those of VMs leave them alone."""

from __future__ import annotations

import pytest
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.guests import GuestManager
from kvorum.guests.fit import Code, Guest, Node, Offer, Way, judge
from kvorum.server import packages

PATH = "nodes/n1/lxc/200.conf"
TEXT = """hostname: dns
memory: 256
net0: name=eth0,bridge=vmbr7
rootfs: local:200/vm-200-disk-0.raw,size=1G
tags: a
"""


async def with_container(cluster: ThreeNodes) -> GuestManager:
    await cluster.store.write(PATH, TEXT)
    manager = cluster["n1"].service(GuestManager)
    await until(lambda: manager.registry.exists(200))
    return manager


async def test_the_lists_of_the_cluster_show_a_container_also_while_its_node_is_dead(
    three_nodes: ThreeNodes,
) -> None:
    await with_container(three_nodes)
    await three_nodes.create(100)
    await three_nodes.call("POST", "/pools", {"poolid": "p"})
    await three_nodes.call("PUT", "/pools", {"poolid": "p", "vms": "100,200"})

    async def ids(path: str, **parameters: str) -> list[str]:
        answer = await three_nodes.call("GET", path, parameters)
        return [row["id"] for row in (answer["members"] if isinstance(answer, dict) else answer)]

    assert await ids("/pools/p", type="lxc") == ["lxc/200"]
    assert await ids("/pools/p", type="qemu") == ["qemu/100"]
    assert [row["vmid"] for row in await three_nodes.call("GET", "/nodes/n1/qemu")] == [100]
    uncovered = await three_nodes.call("GET", "/cluster/backup-info/not-backed-up")
    assert {"vmid": 200, "type": "lxc", "name": "dns"} in uncovered
    await three_nodes["n1"].kill()
    _, row = await three_nodes.call("GET", "/cluster/resources", {"type": "vm"})
    assert (row["id"], row["type"], row["name"], row["tags"]) == ("lxc/200", "lxc", "dns", "a")


async def test_what_only_vms_have_refuses_a_container_and_changes_nothing(three_nodes: ThreeNodes) -> None:
    manager = await with_container(three_nodes)
    for method in packages.methods():
        if method.verb != "GET" and method.path.startswith("/nodes/{node}/qemu/{vmid}"):
            with pytest.raises(KvorumError, match="200 is a container"):
                method.parameters.model_construct(vmid=200).check_objects(three_nodes.store)
    for path, parameters in (
        ("/nodes/n1/qemu/200/status/start", {}),
        ("/cluster/ha/resources", {"sid": "vm:200"}),
        ("/cluster/replication", {"id": "200-0", "target": "n2"}),
    ):
        with pytest.raises(KvorumError) as refusal:
            await three_nodes.call("POST", path, parameters)
        assert "is a container" in f"{refusal.value} {getattr(refusal.value, 'errors', '')}"
    with pytest.raises(KvorumError, match="CT 200 already exists"):
        await three_nodes.create(200)
    assert manager.registry.file(200).text == TEXT

    guest = Guest(manager.registry.config(200), "n1", {})
    node = Node("n2", Offer("kvm", bridges=frozenset({"vmbr0"}), has_layouts=False))
    codes = {finding.code for finding in judge(guest, node, Way.FAILOVER).obstacles}
    assert codes == {Code.VERSION, Code.BRIDGE, Code.REPLICA}
