"""Tests that the shared features see containers, and that those of VMs leave them alone."""

from __future__ import annotations

from pathlib import Path

import pytest
from generators.declarations import all_methods
from guests_world import Lines
from three_nodes import ThreeNodes, until

from kvorum.backup.options import BackupOptions
from kvorum.backup.vzdump.defaults import BUILT_IN
from kvorum.backup.vzdump.job import BackupJob, BackupJobs
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle import start_problems
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.fit import Code, Node, Offer, Way
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rules import judge

PATH = "nodes/n1/lxc/200.conf"
TEXT = """hostname: dns
memory: 256
net0: name=eth0,bridge=vmbr7
rootfs: local:200/vm-200-disk-0.raw,size=1G
tags: a
"""


async def with_container(cluster: ThreeNodes, more: str = "") -> GuestManager:
    await cluster.store.write(PATH, TEXT + more)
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
    for method in all_methods():
        if method.verb != "GET" and method.path.startswith("/nodes/{node}/qemu/{vmid}"):
            with pytest.raises(KvorumError, match="200 is a container"):
                method.parameters.model_construct(vmid=200).check_objects(three_nodes.store)
    with pytest.raises(KvorumError, match="is a container"):
        await three_nodes.call("POST", "/nodes/n1/qemu/200/status/start", {})
    with pytest.raises(KvorumError, match="CT 200 already exists"):
        await three_nodes.create(200)
    assert manager.registry.file(200).text == TEXT
    for verb, action in (("POST", "start"), ("POST", "stop"), ("GET", "current")):
        with pytest.raises(KvorumError, match=r"lxc/201\.conf' does not exist: no node has a CT 201"):
            await three_nodes.call(verb, f"/nodes/n1/lxc/201/status/{action}")

    guest = Guest(manager.registry.config(200), "n1", {})
    node = Node("n2", Offer("kvm", bridges=frozenset({"vmbr0"})))
    codes = {finding.code for finding in judge(guest, node, Way.FAILOVER).obstacles}
    assert codes == {Code.BRIDGE, Code.REPLICA}


async def test_a_container_that_cannot_start_is_a_problem(three_nodes: ThreeNodes, tmp_path: Path) -> None:
    more = f"mp0: {tmp_path}/none,mp=/a\nmp1: {tmp_path},mp=/b\ndev0: /dev/none\nlxc.none: 1\n"
    manager = await with_container(three_nodes, more)
    problems = await start_problems.find(manager)
    assert all(
        each.message.startswith("CT 200 can't start: ") and "qm" not in each.remedy for each in problems
    )
    named = (
        "lxc.none is unknown",
        "dev0: this node has no",
        "mp0: '",
        "rootfs: 'local:200/vm-200-disk-0.raw'",
    )
    assert [text in problem.message for text, problem in zip(named, problems, strict=True)] == [True] * 4


async def test_a_backup_fails_for_a_container_without_a_root_volume_and_goes_on(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.store.write("nodes/n1/lxc/200.conf", "rootfs: /srv/root\n")
    await three_nodes.create(201)
    await three_nodes.call("POST", "/cluster/backup", {"id": "j", "all": "1", "schedule": "2099-01-01"})
    container, _ = (await three_nodes.call("GET", "/cluster/backup/j/included_volumes"))["children"]
    assert (container["type"], container["children"][0]["included"]) == ("lxc", False)
    log, job = Lines(), BackupJob([200, 201], BackupOptions.of({**BUILT_IN, "storage": "local"}, 1), "")
    with pytest.raises(KvorumError, match="job errors"):
        await three_nodes["n1"].service(BackupJobs).run(job, log, "root@pam")
    assert "failed - the rootfs of CT 200 is the bind mount '/srv/root'" in str(log.lines)
    assert "Finished Backup of VM 201" in str(log.lines)
