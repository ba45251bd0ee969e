"""Tests operations on a paused VM whose QEMU has made its disks inactive. It does so after sending memory."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

import node_qemu
import pytest
from guests_world import Lines
from permits import ANYTHING
from three_nodes import ThreeNodes, until

from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.snapshots.disks import present_disks
from kvorum.guests.qemu import block_nodes
from kvorum.replication.copies.point_snapshots import removal

Step = Callable[[ThreeNodes], Awaitable[object]]


def api(verb: str, path: str, **parameters: object) -> Step:
    return lambda cluster: cluster.run(verb, f"{cluster.vm(100)}/{path}", parameters)


def manager_of(cluster: ThreeNodes) -> GuestManager:
    return cluster[cluster.node_of(100)].service(GuestManager)


async def delete_in_background(cluster: ThreeNodes) -> None:
    """Delete a snapshot as the replication deletes a restore point."""
    manager = manager_of(cluster)
    async with manager.gate.hold(removal(100)):
        disks = await present_disks(manager, manager.storages, 100)
        await disks.delete(cluster.config(100).disks, "first", ANYTHING, Lines())


async def replicate(cluster: ThreeNodes) -> None:
    await cluster.replicate(100, "n3")


save_memory = api("POST", "snapshot", snapname="memory", vmstate=1)
migrate = api("POST", "migrate", target="n2", online=1)
USES = {
    "clean-up": delete_in_background,
    "delete-snapshot": api("DELETE", "snapshot/first"),
    "snapshot": api("POST", "snapshot", snapname="second"),
    "resize": api("PUT", "resize", disk="scsi0", size="+1M"),
    "move-disk": api("POST", "move_disk", disk="scsi0", storage="local"),
}


@pytest.fixture
def cluster(three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> ThreeNodes:
    node_qemu.use(monkeypatch, tmp_path)
    return three_nodes


async def create_paused(cluster: ThreeNodes, storage: str = "shared") -> None:
    await cluster.create(100, scsi0=f"{storage}:0.01,format=qcow2")
    await api("POST", "snapshot", snapname="first")(cluster)
    await api("POST", "status/start")(cluster)
    await cluster.write(100, 7)
    await api("POST", "status/suspend")(cluster)


async def assert_paused_and_sound(cluster: ThreeNodes) -> None:
    assert await manager_of(cluster).require_qemu(100).refresh() in ("paused", "postmigrate")
    assert cluster.read(100) == 7
    await api("POST", "status/resume")(cluster)
    await cluster.write(100, 8)
    assert cluster.read(100) == 8


@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("send_memory", [save_memory, migrate], ids=["snapshot", "migration"])
async def test_a_paused_vm_can_use_its_disks_after_its_memory_was_sent(
    cluster: ThreeNodes, send_memory: Step, use: str
) -> None:
    await create_paused(cluster)
    await send_memory(cluster)
    await USES[use](cluster)
    await assert_paused_and_sound(cluster)


async def test_a_paused_vm_is_replicated_after_a_snapshot_with_memory(cluster: ThreeNodes) -> None:
    await create_paused(cluster, "local")
    await save_memory(cluster)
    await replicate(cluster)
    await assert_paused_and_sound(cluster)


@pytest.mark.parametrize("lock", ["migrate", "suspending", "suspended"])
async def test_a_clean_up_leaves_the_disks_alone_while_another_qemu_may_get_them(
    cluster: ThreeNodes, lock: str
) -> None:
    await create_paused(cluster)
    await save_memory(cluster)
    manager = manager_of(cluster)
    await until(lambda: not manager.gate.busy(100))
    await manager.registry.edit(100, {"lock": lock}, who="root@pam")
    with pytest.raises(GuestError, match="scsi0 is inactive"):
        await delete_in_background(cluster)
    assert not (await block_nodes.query_nodes(manager.require_qemu(100).monitor))["drive-scsi0"]["active"]
