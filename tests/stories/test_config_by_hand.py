"""Tests that no copy is lost or misused after somebody has moved or removed a configuration by hand."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from three_nodes import Task, ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.guests.model import disk_ids
from kvorum.guests.model.registry import config_path
from kvorum.replication.copies import promotion as switch
from kvorum.replication.copies.failover_runner import Failovers
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records import failover
from kvorum.replication.records.config import jobs
from kvorum.replication.transfer.target import Receiver
from kvorum.store import Delete, Rename

LOCAL = "local:0.01,format=qcow2"


async def power(cluster: ThreeNodes, action: str) -> Task:
    return await cluster.run("POST", f"{cluster.vm(100)}/status/{action}")


async def replicated(cluster: ThreeNodes) -> None:
    """VM 100 runs on n1, and has written 7. So has its replica on n2."""
    await cluster.create(100, scsi0=LOCAL)
    await power(cluster, "start")
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")


async def mv(cluster: ThreeNodes, node: str) -> None:
    await cluster.store.transact([Rename(config_path(cluster.node_of(100), 100), config_path(node, 100))])
    await cluster[node].service(Runner)._reconcile()


async def test_a_backup_that_is_restored_after_rm_does_not_overwrite_the_newer_replica(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    (backup,) = await three_nodes.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"})
    restore = {"vmid": 100, "archive": backup["volid"], "storage": "local"}
    await three_nodes.write(100, 8)
    await three_nodes.run_replication(100)
    await three_nodes["n1"].kill()
    await three_nodes.store.transact([Delete(config_path("n1", 100))])
    await three_nodes.run("POST", "/nodes/n3/qemu", restore)
    with pytest.raises(KvorumError, match="it is disabled"):
        await three_nodes.run_replication(100)
    assert "pvesr enable 100-0" in (await three_nodes.call("GET", "/cluster/replication/100-0"))["comment"]
    await three_nodes.clone_copy((await three_nodes.replicas())[0])
    assert (three_nodes.read(100), three_nodes.read(900)) == (7, 8)

    # An administrator who overwrites a guest has given up its data.
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    await three_nodes.run("POST", "/nodes/n3/qemu", {**restore, "force": 1})
    assert not jobs(three_nodes.store)["100-0"].disabled


async def test_a_stray_volume_with_the_name_of_a_disk_is_neither_started_nor_replicated(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    stray = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "10M"}
    await three_nodes.call("POST", "/nodes/n3/storage/local/content", stray)
    await mv(three_nodes, "n3")
    with pytest.raises(
        KvorumError, match=r"(?s)without its present disks.*Node 'n3' has volumes.*pvesr recover 100 disks"
    ):
        await power(three_nodes, "start")
    with pytest.raises(KvorumError, match="without its present disks"):
        await three_nodes.run_replication(100)
    await three_nodes.clone_copy((await three_nodes.replicas())[0])
    assert three_nodes.read(900) == 7

    # The administrator may have copied the disk by hand.
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"source": "n3"})
    await power(three_nodes, "start")
    await three_nodes.run_replication(100)


async def test_a_power_cut_before_the_commit_of_a_switch_does_not_leave_the_guest_on_its_replica(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    reached = asyncio.Event()

    async def hang(*arguments: Any) -> None:
        reached.set()
        await asyncio.Event().wait()

    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await mv(three_nodes, "n2")
    with monkeypatch.context() as patch:
        patch.setattr(switch, "commit", hang)
        await three_nodes.call(
            "POST", "/kvorum/copies/100/recover", {"copy": "100-0", "source-is-off": 1, "start": 0}
        )
        await until(reached.is_set)
        await three_nodes["n2"].kill()
    await three_nodes["n2"].boot()
    assert three_nodes["n2"].images() == ["vm-100-disk-0.qcow2"]
    await three_nodes["n2"].service(Runner)._reconcile()
    with pytest.raises(KvorumError, match="may still be running on node 'n1'"):
        await power(three_nodes, "start")
    before = disk_ids.of(disk_ids.read(three_nodes.store, 100), "local:100/vm-100-disk-0.qcow2").id
    await three_nodes.call("POST", "/kvorum/cluster/ha/fence-confirm", {"node": "n1"})
    await power(three_nodes, "start")
    record, disk = failover.read(three_nodes.store, 100), three_nodes.config(100).disks["scsi0"].file
    assert record is not None and (record.settled, record.source) == (True, "n1")
    assert (disk, three_nodes.read(100)) == ("local:100/vm-100-disk-0.qcow2", 7)
    assert disk_ids.of(disk_ids.read(three_nodes.store, 100), disk).id != before


async def test_an_old_failover_does_not_remove_a_later_replica_of_its_job(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.take_over("n2")
    await three_nodes.call("DELETE", "/cluster/replication/100-0", {"force": 1})
    await three_nodes.run("POST", "/nodes/n2/qemu/100/migrate", {"target": "n3"})
    await three_nodes.replicate(100, "n2")
    await three_nodes.call("DELETE", "/cluster/replication/100-0", {"keep": 1})
    await mv(three_nodes, "n2")
    assert failover.read(three_nodes.store, 100) is not None, "n1 has not come back"
    failovers = three_nodes["n2"].service(Failovers)
    await failovers._take_all_steps(None)
    assert [len(each.points) for each in three_nodes["n2"].service(Receiver).replicas.all()] == [1]


async def test_a_guest_that_has_lost_one_of_its_disks_can_go_on_with_the_other(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100, scsi0="local:0.01,format=qcow2", scsi1="local:0.01,format=qcow2")
    await three_nodes.replicate(100, "n3")
    next(three_nodes["n1"].root.rglob("vm-100-disk-1.qcow2")).unlink()
    await three_nodes.run("POST", "/kvorum/copies/100/recover", {"copy": "disks", "node": "n1", "start": 1})
    assert three_nodes.runs_on(100) == "n1"
