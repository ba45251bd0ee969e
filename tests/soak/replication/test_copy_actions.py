"""Tests that every kind of copy is listed, and can be started from, cloned and deleted from any node."""

from __future__ import annotations

import asyncio
import shutil
from typing import Any
from unittest.mock import AsyncMock

import pytest
from guest_copies import OFF, advice, cloned, copies, delete, power, recover, replicated
from msgspec import structs
from three_nodes import DEADLINE_S, ThreeNodes, until

from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.model import snapshot_tree as tree
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.records import failover
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.transfer.replicas import Replicas
from kvorum.storage import identities

COPIES, JOB = "/kvorum/copies/100", "/cluster/replication/100-0"
REPLICA, POINT = ("replica", "n2"), ("restore-point", "n2")


async def three_points(cluster: ThreeNodes) -> list[Any]:
    """VM 100 runs on n1. Returns its restore points on n2, which have 9, 8 and 7."""
    await replicated(cluster)
    await cluster.call("PUT", JOB, {"points": 4})
    await cluster.run_replication(100)
    await cluster.write(100, 9)
    await cluster.run_replication(100)
    return await copies(cluster, REPLICA, POINT, POINT)


async def test_a_job_goes_on_after_an_earlier_point_is_deleted_and_keeps_its_newest(
    three_nodes: ThreeNodes,
) -> None:
    newest, middle, oldest = await three_points(three_nodes)
    *_, primary = await three_nodes.call("GET", COPIES, {"primary": 1}, on="n3")
    assert (primary["kind"], primary["node"], primary["primary"]) == ("primary", "n1", 1)
    assert newest["origin"] == "job" and "last" not in newest
    for row in (newest, {"copy": "100-0"}):
        with pytest.raises(KvorumError, match="pvesr delete 100-0 --keep 1"):
            await delete(three_nodes, row, force=1)
    with pytest.raises(KvorumError, match="are the present disks of VM 100"):
        await delete(three_nodes, {"copy": "disks"}, force=1)
    await delete(three_nodes, middle)
    with pytest.raises(KvorumError, match="does not exist on any node; 'qm timeline 100'"):
        await delete(three_nodes, middle)
    await three_nodes.write(100, 10)
    await three_nodes.run_replication(100)
    rows = await copies(three_nodes, REPLICA, POINT, POINT)
    assert [row["copy"] for row in rows[1:]] == [newest["copy"], oldest["copy"]]
    assert [await cloned(three_nodes, row, 900 + n) for n, row in enumerate(rows)] == [10, 9, 7]
    assert three_nodes.node_of(900) == "n2"
    await three_nodes["n2"].kill()
    (unknown,) = await three_nodes.call("GET", COPIES)
    assert (unknown["node"], unknown["recorded"]) == ("n2", "100-0")


async def test_a_run_does_not_count_as_a_reader_of_a_restore_point(three_nodes: ThreeNodes) -> None:
    """A reader makes the deletion of a copy fail, where a run only makes it wait."""
    complete, seen = Replicas.complete, []

    async def look_and_complete(replicas: Replicas, job: str, *arguments: Any, **options: Any) -> Any:
        seen.append(replicas.is_held(job))
        return await complete(replicas, job, *arguments, **options)

    three_nodes.patch.setattr(Replicas, "complete", look_and_complete)
    await three_nodes.create(100, scsi0="local:0.001,format=qcow2")
    await three_nodes.replicate(100, "n2")
    assert seen and not any(seen)


async def test_a_replica_without_a_job_loses_its_newest_point_and_then_serves_a_new_job(
    three_nodes: ThreeNodes,
) -> None:
    newest, *_ = await three_points(three_nodes)
    await three_nodes.call("DELETE", JOB, {"keep": 1})
    await delete(three_nodes, newest)
    now_newest, _ = await copies(three_nodes, REPLICA, POINT)
    assert now_newest["origin"] == "former-job" and await cloned(three_nodes, now_newest, 900) == 8
    await three_nodes.write(100, 10)
    await three_nodes.replicate(100, "n2")
    (row,) = await copies(three_nodes, REPLICA)
    assert await cloned(three_nodes, row, 901) == 10


async def test_a_vm_starts_from_the_point_before_a_deleted_newest_one(three_nodes: ThreeNodes) -> None:
    newest, middle, _ = await three_points(three_nodes)
    await three_nodes.call("DELETE", JOB, {"keep": 1})
    await three_nodes["n1"].kill()
    with pytest.raises(KvorumError, match=r"may be all that is left of VM 100.*--force 1"):
        await delete(three_nodes, newest)
    await delete(three_nodes, newest, force=1)
    await three_nodes.run("POST", f"{COPIES}/recover", {"copy": middle["copy"], **OFF}, on="n3")
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n2", 8)


async def test_a_vm_that_no_longer_exists_is_created_again_from_a_copy(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes, name="mail", net0="virtio")
    before, identity = three_nodes.config(100).settings, identities.token_of(three_nodes.store, 100)
    await three_nodes.call("DELETE", JOB, {"keep": 1})
    await power(three_nodes, "stop")
    await three_nodes.run("DELETE", three_nodes.vm(100))
    (row,) = await copies(three_nodes, REPLICA)
    assert await three_nodes.call("GET", "/kvorum/orphaned-copies") == [{"vmid": 100}]
    assert row["last"] and row["note"] == "the VM no longer exists"
    with pytest.raises(KvorumError, match="because VM 100 no longer exists"):
        await delete(three_nodes, row)
    await three_nodes.run("POST", f"{COPIES}/recover", {"copy": row["copy"]})
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n2", 7)
    after = three_nodes.config(100).settings
    assert all(after[key] == before[key] for key in ("name", "net0", "smbios1"))
    assert identities.token_of(three_nodes.store, 100) == identity, "its other copies stay its own"
    await delete(three_nodes, {"copy": row["job"]}, force=1)
    await copies(three_nodes)
    assert len(three_nodes["n2"].images()) == 1 and three_nodes.read(100) == 7


async def test_a_replica_brings_back_the_snapshots_that_another_copy_has_cost(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.call("PUT", JOB, {"points": 4})
    await three_nodes.run("POST", f"{three_nodes.vm(100)}/snapshot", {"snapname": "keep"})
    await three_nodes.write(100, 9)
    await three_nodes.run_replication(100)
    await power(three_nodes, "stop")
    await three_nodes.call("PUT", JOB, {"disable": 1})
    newest, *_, oldest = [row for row in await three_nodes.call("GET", COPIES) if row["node"] == "n2"]
    await recover(three_nodes, oldest, start=0)
    assert (three_nodes.read(100), "keep" in tree.snapshots(three_nodes.config(100))) == (7, False)
    assert failover.read(three_nodes.store, 100).is_voluntary, "HA's status must not say that n1 has failed"
    await recover(three_nodes, newest, start=0)
    assert three_nodes.read(100) == 9
    await three_nodes.run("POST", f"{three_nodes.vm(100)}/snapshot/keep/rollback")
    assert three_nodes.read(100) == 8


async def test_recover_waits_for_a_short_operation_on_the_vms_node(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes)
    await three_nodes.call("PUT", JOB, {"disable": 1})
    await power(three_nodes, "stop")
    (row,) = await copies(three_nodes, REPLICA)
    holding, answers = Inventory.holding, []

    async def busy_at_first(inventory: Inventory, vmid: int) -> Any:
        answers.append(await holding(inventory, vmid))
        return structs.replace(answers[-1], is_busy=len(answers) < 8)

    three_nodes.patch.setattr(Inventory, "holding", busy_at_first)
    await recover(three_nodes, row)
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n2", 7)


async def test_a_destroyed_vm_is_listed_as_long_as_it_has_a_last_state(three_nodes: ThreeNodes) -> None:
    async def until_listed(*vmids: int) -> None:
        async with asyncio.timeout(DEADLINE_S):
            while await three_nodes.call("GET", "/kvorum/orphaned-copies") != [{"vmid": v} for v in vmids]:
                await asyncio.sleep(0.1)

    await replicated(three_nodes)
    await three_nodes["n1"].kill()
    await three_nodes.take_over("n2")
    await three_nodes["n1"].boot()
    await copies(three_nodes, ("last-state", "n1"), kind="last-state")
    await three_nodes.run("DELETE", three_nodes.vm(100), {"purge": 1})
    await until(lambda: not jobs(three_nodes.store) and not FreshnessReader(three_nodes.store).copies())
    await until_listed(100)
    (row,) = await copies(three_nodes, ("last-state", "n1"))
    await delete(three_nodes, row, force=1)
    await until_listed()


async def test_one_of_several_last_states_is_deleted(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes)
    for byte, lost, target in ((9, "n1", "n2"), (10, "n2", "n1"), (11, "n1", "n2")):
        await three_nodes.write(100, byte)
        await three_nodes[lost].kill()
        await three_nodes.take_over(target)
        await power(three_nodes, "start")
        await three_nodes[lost].boot()
        await until(lambda target=target: jobs(three_nodes.store)["100-0"].source == target)
        await three_nodes.run_replication(100)
    rows = [row for row in await three_nodes.call("GET", COPIES) if row["origin"] == "failover"]
    assert len({*(await advice(three_nodes, "n1")).splitlines()}) == 1
    newer, older = (row for row in rows if row["node"] == "n1")
    await delete(three_nodes, newer, node="n1")
    left = [row for row in await three_nodes.call("GET", COPIES) if row["origin"] == "failover"]
    assert left == [row for row in rows if row != newer]
    assert await cloned(three_nodes, older, 900, node="n1") == 9
    await three_nodes.write(100, 12)
    await three_nodes.run_replication(100)
    assert await cloned(three_nodes, (await three_nodes.call("GET", COPIES))[0], 901) == 12


async def test_a_recovery_by_a_jobs_id_takes_the_replica_on_its_present_target(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.write(100, 9)
    await three_nodes.store.write("replication.cfg", "local: 100-0\n\ttarget n3\n")
    await three_nodes.run_replication(100)
    await power(three_nodes, "stop")
    with pytest.raises(ParameterError, match="choose one with --node"):
        await delete(three_nodes, {"copy": "100-0"})
    await three_nodes.run("POST", f"{COPIES}/recover", {"copy": "100-0"})
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n3", 9)


async def test_a_former_targets_replica_is_not_taken_for_that_of_an_offline_target(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.store.write("replication.cfg", "local: 100-0\n\ttarget n3\n")
    await three_nodes.run_replication(100)
    await power(three_nodes, "stop")
    await three_nodes["n3"].kill()
    with pytest.raises(ParameterError, match=r"'n3', does not answer.*--node n2"):
        await three_nodes.run("POST", f"{COPIES}/recover", {"copy": "100-0"})
    await three_nodes.run("POST", f"{COPIES}/recover", {"copy": "100-0", "node": "n2"})
    assert three_nodes.runs_on(100) == "n2"


async def test_disks_on_several_nodes_need_the_node_and_the_right_to_destroy(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="local:0.01,format=qcow2")
    await power(three_nodes, "start")
    await three_nodes.write(100, 7)
    await power(three_nodes, "stop")
    for node in ("n2", "n3"):
        shutil.copytree(*(three_nodes[each].paths.state / "vz/images/100" for each in ("n1", node)))
    row, _ = await copies(three_nodes, ("disks", "n2"), ("disks", "n3"))
    assert row["origin"] == "left" and "qm timeline 100" in await advice(three_nodes, "n2")
    with pytest.raises(ParameterError, match="n2 and n3 have a replica 'disks'; choose one with --node"):
        await delete(three_nodes, row)
    with pytest.raises(ParameterError, match="no node 'n4'"):
        await delete(three_nodes, row, node="n4")
    await three_nodes.call("POST", "/access/users", {"userid": "ann@pve"})
    await three_nodes.call("POST", "/access/roles", {"roleid": "Copier", "privs": "VM.Replicate"})
    await three_nodes.call("PUT", "/access/acl", {"path": "/vms", "users": "ann@pve", "roles": "Copier"})
    with pytest.raises(PermissionDenied, match=r"VM\.Allocate"):
        await three_nodes.run("DELETE", COPIES, {"copy": "disks", "node": "n2"}, user="ann@pve")
    await delete(three_nodes, row, node="n2")
    assert three_nodes["n2"].images() == [] and await cloned(three_nodes, row, 900) == 7
    assert three_nodes.read(100) == 7


@pytest.mark.parametrize("has_job", [False, True])
async def test_a_node_that_sees_the_files_of_the_primary_has_no_copy(
    three_nodes: ThreeNodes, has_job: bool
) -> None:
    """The storage is on a file server, but is not marked as shared."""
    await three_nodes.create(100, scsi0="local:0.01,format=qcow2")
    image = three_nodes.image("n1", three_nodes.config(100).disks["scsi0"].volume)
    for node in ("n2", "n3"):
        (images := three_nodes[node].paths.state / "vz/images").mkdir(parents=True, exist_ok=True)
        (images / "100").symlink_to(image.parent)
    if has_job:
        await three_nodes.replicate(100, "n2")
    before, row = image.read_bytes(), {"copy": "disks", "node": "n3"}
    for force in (0, 1):
        with pytest.raises(KvorumError, match="seem to use the same directory"):
            await delete(three_nodes, row, node="n3", force=force)
    with pytest.raises(KvorumError, match="seem to use the same directory"):
        await recover(three_nodes, row)
    await copies(three_nodes, kind="disks")
    if has_job:
        three_nodes.patch.setattr(Inventory, "_ask", AsyncMock(return_value=None))  # n1 does not answer
        with pytest.raises(KvorumError, match="does not exist on node 'n2'"):
            await delete(three_nodes, row, node="n2", force=1)
    assert image.read_bytes() == before


async def test_the_remedy_for_a_rollback_of_a_damaged_disk_works(three_nodes: ThreeNodes) -> None:
    await replicated(three_nodes)
    await three_nodes.call("PUT", JOB, {"disable": 1})  # or the stop starts a run
    await power(three_nodes, "stop")
    with (three_nodes["n1"].paths.state / "vz/images/100/vm-100-disk-0.qcow2").open("r+b") as image:
        image.write(bytes(256 << 10))
    (row,) = await copies(three_nodes, REPLICA)
    with pytest.raises(KvorumError, match=f"pvesr recover 100 {row['copy']}"):
        await three_nodes.run("POST", "/kvorum/nodes/n1/replication/100-0/rollback", {"point": row["copy"]})
    await three_nodes.run("POST", f"{COPIES}/recover", {"copy": row["copy"]})
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == ("n2", 7)
