"""Tests that a migration carries a guest's snapshots, between all kinds of storage that have them.

btrfs, ZFS and LVM are stand-ins here. KVORUM_SOAK=1 tries each pair of kinds with several histories.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import re
from unittest.mock import AsyncMock

import depth
import pytest
from snapshot_histories import BLOCK, KINDS, MIB, Guest, add_kinds, volumes
from three_nodes import Task, TaskFailed, ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.registry import config_path
from kvorum.guests.operations.migration import history_receiver
from kvorum.guests.operations.migration.handover import TargetNode
from kvorum.guests.operations.migration.history_sender import HistorySender
from kvorum.replication.copies.migration import ReplicaCopies
from kvorum.storage import Storages
from kvorum.store import Rename

PAIRS = [("local", "local"), ("local", "thin"), ("fast", "local"), ("thin", "tank"), ("tank", "fast")]
if depth.SOAK:
    PAIRS = list(itertools.product(KINDS, KINDS))
PAIRS = [pair for pair in PAIRS if pair != ("tank", "tank")]  # the nodes have only one fake pool


@pytest.fixture
async def cluster(three_nodes: ThreeNodes) -> ThreeNodes:
    return await add_kinds(three_nodes)


def sent_bytes(task: Task) -> float:
    return float(re.search(r"snapshots took ([\d.]+) MiB", task.log)[1]) * MIB


@pytest.mark.parametrize("seed", range(3 if depth.SOAK else 1))
@pytest.mark.parametrize(("source", "target"), PAIRS)
async def test_a_random_history_arrives_byte_for_byte(
    cluster: ThreeNodes, source: str, target: str, seed: int
):
    rng, guest = random.Random(f"{source} {target} {seed}"), await Guest(cluster).create(source)
    for number in range(4):
        for _ in range(2):
            await guest.write(rng.choice((0, 1, 2, 3)), rng.randrange(1, len(guest.present) // BLOCK - 8), 8)
        await guest.snapshot(f"s{number}")
        if rng.random() < 0.3:
            await guest.grow()
        if rng.random() < 0.4:
            await guest.roll_back(
                f"s{number}" if "tank" in (source, target) else rng.choice([*guest.snapshots])
            )
        if rng.random() < 0.2 and number < 3:
            await guest.delete(rng.choice([*guest.snapshots]))
    if (seed + PAIRS.index((source, target))) % 2:
        await guest.run("POST", "status/start")
    await guest.write(9, 3)
    assert (await guest.migrate(targetstorage=target)).status == "OK"
    assert cluster.config(100).disks["scsi0"].volume.storage == target
    assert await volumes(cluster, "n1", source) == []
    await guest.check()


async def test_a_tree_sends_each_write_once_and_a_smaller_present_state_stays_smaller(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local")
    await guest.write(1, 1, 32)
    await guest.snapshot("root")
    await guest.grow()
    await guest.write(2, 1, 100)
    await guest.snapshot("big")
    await guest.roll_back("root")
    await guest.write(3, 40)
    assert sent_bytes(await guest.migrate()) <= guest.written + MIB / 10
    await guest.delete("root")
    await guest.migrate("n3")
    await guest.check()


async def test_a_running_guest_loses_no_write_that_it_makes_during_the_copy(cluster: ThreeNodes, monkeypatch):
    guest, send = await Guest(cluster).create("local", start=1), HistorySender.send_present

    async def send_between_writes(*arguments) -> None:
        await guest.write(5, 1, 2)
        await send(*arguments)
        await guest.write(1, 2)  # what the snapshot has
        await guest.write(6, 20, 40)

    monkeypatch.setattr(HistorySender, "send_present", send_between_writes)
    await guest.write(1, 1, 48)
    await guest.snapshot("one")
    await guest.write(2, 10)
    assert sent_bytes(await guest.migrate()) <= 52 * BLOCK
    assert cluster.runs_on(100) == "n2"
    await guest.check()


@pytest.mark.parametrize("running", [False, True])
async def test_saved_memory_and_volumes_of_only_a_snapshot_move_too(cluster: ThreeNodes, running: bool):
    disk = f"local:{1 / 256},format=qcow2"
    guest = await Guest(cluster).create("local", scsi1=disk, ide2="local:cloudinit", start=1)
    await guest.write(1, 1)
    await cluster.write(100, 7, "scsi1")
    await guest.snapshot("one")
    await guest.run("POST", "status/stop")
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"delete": "scsi1"})
    memory = cluster["n1"].paths.state / "vz/images/100/vm-100-state-one.raw"
    memory.write_bytes(b"memory".ljust(MIB, b"\0"))  # this machine's QEMU may be unable to save any
    text = cluster.config(100).edit({}, frozenset({"unused0"})).document.render()
    await cluster.store.write(config_path("n1", 100), f"{text}vmstate: local:100/{memory.name}\n")
    await guest.write(2, 1)
    if running:
        await guest.run("POST", "status/start")
    await guest.migrate(targetstorage="fast")
    assert await volumes(cluster, "n1", "local") == []
    text = cluster.config(100).document.render()
    assert "local:" not in text
    saved = tree.snapshot(cluster.config(100), "one").memory
    async with cluster["n2"].service(Storages).volumes.open(saved, "a test") as file:
        assert saved.name.endswith("state-one.raw") and file.path.read_bytes()[:7] == b"memory\0"
    await cluster.store.write(config_path("n2", 100), text.replace(f"vmstate: {saved}\n", ""))
    await guest.roll_back("one")
    await guest.run("POST", "status/start")
    monitor = cluster["n2"].service(GuestManager).require_running(100).monitor
    line = {"command-line": 'qemu-io -d scsi1 "read -P 7 64k 64k"'}
    assert not (await monitor.execute("human-monitor-command", line)).strip()
    await guest.check()


async def test_a_linked_clone_becomes_a_full_copy_and_says_so(cluster: ThreeNodes):
    await cluster.create(199, scsi0=f"local:{1 / 256},format=qcow2", start=1)
    await cluster.write(199, 7)
    for action, parameters in (("status/stop", {}), ("template", {}), ("clone", {"newid": 100})):
        await cluster.run("POST", f"{cluster.vm(199)}/{action}", parameters)
    guest = Guest(cluster)
    guest.present[BLOCK : 2 * BLOCK] = b"\7" * BLOCK
    await guest.snapshot("one")
    await guest.write(0, 1)
    await guest.snapshot("two")
    warnings = (await cluster.call("GET", f"{cluster.vm(100)}/migrate"))["warnings"]["n2"]
    assert "linked-clone" in [each["code"] for each in warnings]
    assert "becomes a full copy" in (await guest.migrate()).log
    await guest.check()


async def test_what_the_target_cannot_hold_is_refused_with_the_snapshot_s_name(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local")
    for name in ("root", "branch"):
        await guest.snapshot(name)
    await guest.roll_back("root")
    for storage, reason in (
        ("tank", "snapshot 'branch'.*another branch"),
        ("san", "snapshot 'root'.*no snap"),
    ):
        with pytest.raises(TaskFailed, match=reason):
            await guest.migrate(targetstorage=storage)
        assert await volumes(cluster, "n2", storage) == []


@pytest.mark.parametrize("fault", ["error", "cancel", "restart", "mirror"])
async def test_a_failure_leaves_the_source_whole_and_nothing_at_the_target(
    cluster: ThreeNodes, fault: str, monkeypatch
):
    guest, change = await Guest(cluster).create("local", start=1), history_receiver.change
    reached, send = asyncio.Event(), HistorySender.send_present
    for byte, name in enumerate(("one", "two"), 1):
        await guest.write(byte, 1, 8)
        await guest.snapshot(name)

    async def interrupted(storages, session, wanted, *arguments):
        answer = await change(storages, session, wanted, *arguments)
        if wanted.take == "one" and fault != "mirror":
            reached.set()
            if fault == "error":
                raise KvorumError("no space")
            await asyncio.sleep(1)
        return answer

    async def send_and_fail(*arguments) -> None:
        await send(*arguments)
        reached.set()
        raise KvorumError("no space")

    with monkeypatch.context() as patch:
        patch.setattr(history_receiver, "change", interrupted)
        patch.setattr(HistorySender, "send_present", send_and_fail)
        options = {"target": "n2", "online": 1, "with-local-disks": 1}
        upid = await cluster.call("POST", f"{cluster.vm(100)}/migrate", options)
        await reached.wait()
        if fault == "cancel":
            await cluster.call("DELETE", f"/nodes/n1/tasks/{upid}")
        elif fault == "restart":
            await cluster["n2"].restart_daemon()
        assert not (await cluster.wait(upid)).succeeded
    await until(lambda: not cluster["n2"].images())
    assert cluster.runs_on(100) == "n1" and not cluster.config(100).lock
    await until(lambda: not list(cluster.root.glob("*/run/qemu/*.states")))
    await guest.write(3, 1)
    await guest.migrate()
    await guest.check()


async def test_ha_empties_a_node_and_the_old_disks_become_the_replica(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local")
    await cluster.replicate(100, "n2")
    await cluster.manage(100)
    await guest.write(1, 1)
    await guest.snapshot("one")
    await guest.write(2, 1)
    await cluster.call("POST", "/kvorum/cluster/ha/maintenance", {"node": "n1", "enable": 1})
    await until(lambda: cluster.runs_on(100) == "n2")
    [migration] = await cluster.tasks("n1", "qmigrate")
    assert migration.status == "OK" and "now the VM's replica" in migration.log
    assert [*tree.snapshots(cluster.config(100))] == ["one"]
    await guest.arrived()
    await cluster.call("POST", "/kvorum/cluster/ha/maintenance", {"node": "n1", "enable": 0})
    await until(lambda: cluster.runs_on(100) == "n1")
    assert (await cluster.tasks("n2", "qmigrate"))[-1].status == "OK"
    await until(lambda: cluster.ha_state(100) == "started")
    await cluster.call("DELETE", "/cluster/ha/resources/vm:100")
    await guest.check()


@pytest.mark.parametrize("is_linked", [False, True])
async def test_a_clone_of_a_snapshot_has_the_size_and_content_of_that_time(
    cluster: ThreeNodes, is_linked: bool
):
    guest = Guest(cluster)
    await cluster.create(199, scsi0=f"local:{1 / 256},format=qcow2")
    await cluster.run("POST", f"{cluster.vm(199)}/template")
    await cluster.run("POST", f"{cluster.vm(199)}/clone", {"newid": 100, "full": not is_linked})
    await guest.write(1, 1)
    await guest.snapshot("small")
    await guest.grow()
    await guest.write(2, 100)
    await guest.snapshot("big")
    for vmid, name in ((101, "small"), (102, "big")):
        await guest.run("POST", "clone", newid=vmid, snapname=name, full=1, format="raw")
        is_equal = (
            cluster.image("n1", cluster.config(vmid).disks["scsi0"].volume).read_bytes()
            == guest.snapshots[name]
        )
        assert is_equal, name
        await guest.roll_back("small")


async def test_a_size_that_a_storage_has_rounded_up_stops_nothing(cluster: ThreeNodes):
    guest = Guest(cluster, bytearray(5 * MIB))
    await cluster.create(100, scsi0=f"local:{5 / 1024},format=qcow2", ide2="fast:cloudinit")
    await guest.write(1, 1, 64)
    await guest.snapshot("one")
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"delete": "ide2"})
    await guest.run("POST", "status/start")
    await guest.migrate(targetstorage="thin")
    assert await volumes(cluster, "n1", "fast") == [], "the snapshot's cloud-init drive has moved too"
    assert sent_bytes(await guest.migrate("n3", targetstorage="tank")) <= guest.written


async def test_a_running_guest_uses_the_replica_of_one_disk_while_the_snapshots_of_another_move(
    cluster: ThreeNodes,
):
    guest = await Guest(cluster).create("local")
    await guest.snapshot("one")
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"scsi1": f"local:{1 / 256},format=qcow2"})
    await guest.run("POST", "status/start")
    await cluster.replicate(100, "n2")
    cluster.patch.setattr(ReplicaCopies, "with_snapshots", AsyncMock(return_value={}))
    await cluster.write(100, 7, "scsi1")
    assert "already has a replica of scsi1; only changes are sent" in (await guest.migrate()).log
    assert cluster.read(100, "scsi1") == 7
    await guest.check()


async def test_a_half_copied_disk_does_not_boot_with_an_old_state(cluster: ThreeNodes, monkeypatch):
    guest, reached, change = await Guest(cluster).create("local"), asyncio.Event(), TargetNode.change
    for byte, name in enumerate(("one", "two"), 1):
        await guest.write(byte, 1)
        await guest.snapshot(name)

    async def stalled(target, wanted):
        answer = await change(target, wanted)
        if wanted.take == "one":
            reached.set()
            await asyncio.Event().wait()
        return answer

    monkeypatch.setattr(TargetNode, "change", stalled)
    await cluster.call("POST", f"{cluster.vm(100)}/migrate", {"target": "n2"})
    await reached.wait()
    await cluster["n1"].kill()
    await cluster.store.transact([Rename(config_path("n1", 100), config_path("n2", 100))])
    await until(lambda: all("incomplete" in name for name in cluster["n2"].images()))
    await cluster.store.write(
        config_path("n2", 100), cluster.config(100).edit({}, frozenset({"lock"})).document.render()
    )
    with pytest.raises(KvorumError, match="does not exist"):
        await guest.run("POST", "status/start")


async def test_the_clone_of_a_snapshot_has_the_read_only_disks(three_nodes: ThreeNodes) -> None:
    """A snapshot leaves such a disk out, because it can't change."""
    cluster = three_nodes
    disks = {"scsi1": "local:0.01,format=qcow2,ro=1", "scsi2": "local:0.01,format=raw,ro=1"}
    await cluster.create(100, scsi0="local:0.01,format=qcow2", **disks)
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "one"})
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 101, "snapname": "one"})
    assert all(cluster.config(101).settings[key].startswith("local:101/") for key in disks)
