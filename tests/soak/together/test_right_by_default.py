"""Whoever types the shortest commands, and reads no warning, loses nothing when a node fails."""

from __future__ import annotations

import json
import re
import subprocess
from typing import Any

import msgspec
import pytest
from container_files import make_tree
from crossing_remedies import request_of
from plain_containers import cluster, image, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import DEADLINE_S, ThreeNodes, until

from kvorum.api.tasks import TaskRunner
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import config_file
from kvorum.guests.operations.container import image_change
from kvorum.store.corosync.configuration import Configuration

pytestmark = [needs_mounts, pytest.mark.timeout(400)]
VM, CONTAINER, APPLICATION, SECRET = 100, 101, 102, "secret-of-the-database"
GUESTS = (VM, CONTAINER, APPLICATION)


@pytest.fixture
async def nodes(cluster: ThreeNodes) -> ThreeNodes:  # noqa: F811
    """n1 and n2, with only local storage. n1's second vote stands in for a QDevice."""
    store, replace = cluster.store, msgspec.structs.replace
    await cluster.call("DELETE", "/storage/shared")
    await cluster.call("PUT", "/storage/local", {"content": "images,rootdir,backup,vztmpl"})
    await cluster["n3"].kill()
    two = Configuration.read(store.read("corosync.conf").text).without_node("n3").with_votes("n1", 2)
    await store.write("corosync.conf", two.text)
    n1, n2, _ = store.membership.members
    store.set_membership(replace(store.membership, members=(replace(n1, votes=2), n2)))

    def set_online(name: str, online: bool) -> None:
        members = tuple(replace(m, online=online) if m.name == name else m for m in store.membership.members)
        store.set_membership(replace(store.membership, members=members, version=store.membership.version + 1))

    cluster.patch.setattr(cluster, "set_online", set_online)
    cluster.patch.setattr(image_change, "WATCH_S", 0)
    cluster.patch.setattr("kvorum.guests.lifecycle.host_boot.LOOK_S", 0)
    cluster.patch.setattr("kvorum.backup.restore_test.boot.SETTLE_S", 0.1)
    cluster.patch.setattr("kvorum.backup.restore_test.isolation.RESERVE_BYTES", 0)
    return cluster


async def shell(nodes: ThreeNodes, node: str, command: str, user: str = "root@pam") -> Any:
    """Runs a command. Returns its answer, or its task once that has succeeded."""
    answer = await nodes.call(*request_of(command, node), on=node, user=user)
    if not (isinstance(answer, str) and answer.startswith("UPID:")):
        return answer
    await nodes[answer.split(":")[1]].service(TaskRunner).wait(answer, 3 * DEADLINE_S)
    task = await nodes.wait(answer)
    assert task.succeeded, task.log
    return task


def settings(nodes: ThreeNodes, vmid: int) -> Any:
    file = config_file(nodes.store, nodes.node_of(vmid), vmid)
    return parse_config(vmid, file.text, file.path).settings


def addresses(settings: Any) -> set[str]:
    """Returns a guest's MAC addresses and UUIDs."""
    return set(re.findall(r"(?:[0-9A-F]{2}:){5}[0-9A-F]{2}|[0-9a-f-]{36}", " ".join(settings.values())))


def assert_has_data(nodes: ThreeNodes, offset: int) -> None:
    assert nodes.read(VM + offset) == 7
    for vmid in (CONTAINER, APPLICATION):
        for key in ("rootfs", "mp0"):
            assert (root_of(nodes, "n1", vmid + offset, key) / "rows").read_text() == f"{vmid} {key}"


async def test_guests_from_the_shortest_commands_survive_their_node_and_come_back_from_backups(
    nodes: ThreeNodes,
) -> None:
    system = nodes.root / "system.tar"
    subprocess.run(
        ["tar", "-cf", system, "-C", make_tree(nodes.root / "tree", {"etc/a": ""}), "."], check=True
    )
    for command in (
        f"qm create {VM} --scsi0 local:0.01 --net0 virtio",
        f"qm start {VM}",
        f"pct create {CONTAINER} {system} --mp0 local:0.05,mp=/data --net0 name=eth0",
        f"pct start {CONTAINER}",
        f"pct launch {image(nodes, 1)} --env PASSWORD={SECRET}",
    ):
        await shell(nodes, "n2", command)
    await nodes.write(VM, 7)
    for vmid in (CONTAINER, APPLICATION):
        for key in ("rootfs", "mp0"):
            (root_of(nodes, "n2", vmid, key) / "rows").write_text(f"{vmid} {key}")

    task = await shell(nodes, "n2", f"pvecm protect {VM} {CONTAINER} {APPLICATION}")
    assert "3 of 3 protected." in task.log, task.log

    await nodes["n2"].kill()
    await until(lambda: all(nodes.runs_on(vmid) == "n1" for vmid in GUESTS))
    assert_has_data(nodes, 0)

    (job,) = await nodes.call("GET", "/cluster/backup")
    backups = {row["vmid"]: row["volid"] for row in await shell(nodes, "n1", f"pvesm list {job['storage']}")}
    await shell(nodes, "n1", f"qmrestore {backups[VM]} {VM + 100}")
    await shell(nodes, "n1", f"qm start {VM + 100}")
    for vmid in (CONTAINER, APPLICATION):
        await shell(nodes, "n1", f"pct restore {vmid + 100} {backups[vmid]}")
        await shell(nodes, "n1", f"pct start {vmid + 100}")
    assert all(nodes.runs_on(vmid) == nodes.runs_on(vmid + 100) == "n1" for vmid in GUESTS)
    assert_has_data(nodes, 100)
    assert_has_data(nodes, 0)
    for vmid in GUESTS:
        original, copy = settings(nodes, vmid), settings(nodes, vmid + 100)
        assert original["onboot"] == "1" != copy.get("onboot")
        assert addresses(original) and not addresses(original) & addresses(copy)

    await shell(nodes, "n1", "pveum user add audit@pve")
    await shell(nodes, "n1", "pveum acl modify / --users audit@pve --roles PVEAuditor")
    for vmid in (APPLICATION, APPLICATION + 100):
        assert SECRET in json.dumps(await shell(nodes, "n1", f"pct config {vmid}"))
        for command in (f"pct config {vmid}", f"pct pending {vmid}", f"pvecm protection {vmid}"):
            assert SECRET not in json.dumps(await shell(nodes, "n1", command, "audit@pve"))
    for task in await nodes.call("GET", "/nodes/n1/tasks", {"limit": 500}, user="audit@pve"):
        log = await nodes.call("GET", f"/nodes/n1/tasks/{task['upid']}/log", {"limit": 500}, user="audit@pve")
        assert SECRET not in json.dumps(log)
