"""Tests that no copy with writes of its own vanishes unasked, and that a failing disk is reported."""

from __future__ import annotations

import asyncio
import os
import resource

import msgspec
import pytest
from guest_copies import OFF, cloned, copies, delete, power, recover, replicated
from sync_world import World, world_fixture  # noqa: F401
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids
from kvorum.guests.model.registry import config_path
from kvorum.guests.vm.synchronous.graph import Graph
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.problems import find_problems
from kvorum.replication.jobs import doubts
from kvorum.replication.records import failover, primary
from kvorum.replication.records.config import jobs
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages
from kvorum.store import Delete, Write


async def fail_over(cluster: ThreeNodes, lost: str, target: str) -> None:
    await cluster[lost].kill()
    rows = await cluster.call("GET", "/kvorum/copies/100")
    await recover(cluster, next(r for r in rows if (r["kind"], r["node"]) == ("replica", target)), **OFF)
    if not cluster.runs_on(100):
        await power(cluster, "start")


async def kept_problems(cluster: ThreeNodes) -> list[str]:
    causes = set()
    for node in (cluster["n1"], cluster["n2"]):
        found = await find_problems(
            node.service(GuestManager).store,
            *map(node.service, (Storages, LastStates)),
            node.service(Receiver).replicas,
        )
        causes |= {problem.values["cause"] for problem in found if problem.code == "replica-kept"}
    return sorted(causes)


async def test_a_replica_is_kept_after_a_doubt_or_a_difference_but_not_after_a_power_cut(
    three_nodes: ThreeNodes,
) -> None:
    cluster, store = three_nodes, three_nodes.store
    await replicated(cluster)
    await cluster["n1"].kill()
    await cluster["n1"].boot()
    await power(cluster, "start")
    await cluster.run_replication(100)
    record = store.read(primary.path(100))
    await cluster.run_replication(100)
    assert store.read(primary.path(100)) == record, "a routine run writes nothing"
    await copies(cluster, ("replica", "n2"))

    await cluster.write(100, 5)
    await primary.doubt(cluster["n1"].service(GuestManager).store, 100)
    assert await kept_problems(cluster) == ["doubted"]
    await cluster.run_replication(100)
    name = await cluster["n1"].service(Sender).call(jobs(store)["100-0"], "keep")
    await cluster.write(100, 6)
    await cluster.run_replication(100)
    assert await kept_problems(cluster) == ["differs", "doubted"]
    rows = await copies(cluster, ("last-state", "n2"), ("last-state", "n2"), kind="last-state")
    for newid, row in enumerate(rows, 101):
        assert await cloned(cluster, row, newid) == (5 if row["copy"] == name else 8) and row["size"]
        await delete(cluster, row)
    assert await kept_problems(cluster) == []


async def test_a_failover_that_loses_nothing_leaves_nothing(world: World) -> None:
    cluster = world.cluster
    await cluster.create(100, scsi0="local:0.01,format=raw")
    await world.add_job()
    await until(lambda: world.state.is_marked)
    for lost, target in (("n1", "n2"), ("n2", "n1")):  # first stopped, and then in sync
        await fail_over(cluster, lost, target)
        await cluster[lost].boot()
        await until(lambda: world.state.session and failover.read(cluster.store, 100) is None)
        await copies(cluster, kind="last-state")
        assert len(cluster[lost].images()) == 1


async def test_a_stale_node_says_what_is_unknown_and_its_ids_outlast_the_seal(world: World) -> None:
    cluster, store = world.cluster, world.cluster.store
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await world.add_job()
    await power(cluster, "start")
    await until(lambda: world.state.session)
    await cluster.write(100, 8)
    await cluster["n1"].kill()
    membership = store.membership
    store.set_membership(msgspec.structs.replace(membership, quorate=False, adoptable=True))
    assert world.state.state == "unknown" and "in sync" not in world.state.text()
    newest, *_, lost = await cluster.call("GET", "/kvorum/copies/100")
    assert newest["newest"] and newest["remark"] == "ahead" and "may have newer data" in lost["note"]
    question = await cluster.call("GET", "/kvorum/cluster/adopt")
    assert f"VM 100: the newest known state is {newest['copy']}" in question and "'n1' is unknown" in question
    store.set_membership(membership)
    await doubts.forget(store, ["n1"], "root@pam")
    assert await cloned(cluster, newest, 101) == 8
    await recover(cluster, newest, start=0, **OFF)
    assert cluster.read(100) == 8


async def test_deleting_a_last_state_spares_newer_disks_in_the_same_volume(three_nodes: ThreeNodes) -> None:
    cluster, store = three_nodes, three_nodes.store
    await replicated(cluster)
    await fail_over(cluster, "n1", "n2")
    await cluster["n1"].boot()
    await cluster.run_replication(100)
    paths = (config_path("n2", 100), primary.path(100), disk_ids.path(100), "replication.cfg")
    known_to_n2 = [Write(path, store.read(path).data) for path in paths]
    await fail_over(cluster, "n2", "n1")
    await cluster.write(100, 9)
    await cluster["n1"].kill()
    cluster.set_online("n2", True)  # it adopts the store as it knows it
    await store.transact([Delete(config_path("n1", 100)), *known_to_n2])
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    for node in ("n2", "n1"):
        await cluster[node].boot()
    new, old = await copies(cluster, ("last-state", "n1"), ("last-state", "n1"), kind="last-state")
    assert await kept_problems(cluster) == ["undone"]
    await delete(cluster, old)
    rows = [row for row in await cluster.call("GET", "/kvorum/copies/100") if row["node"] == "n1"]
    assert [row["copy"] for row in rows] == [new["copy"]]
    assert await cloned(cluster, rows[0], 101, node="n1") == 9


async def test_the_replica_that_was_in_sync_is_kept_if_an_older_copy_is_recovered(world: World) -> None:
    cluster = world.cluster
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await world.add_job()
    await power(cluster, "start")
    await until(lambda: world.state.session)
    await cluster.write(100, 7)
    await cluster.replicate(100, "n3", 1)
    await cluster.write(100, 8)
    assert world.session
    await fail_over(cluster, "n1", "n3")
    assert cluster.read(100) == 7
    await until(lambda: world.session)
    rows = [row for row in await cluster.call("GET", "/kvorum/copies/100") if row["kind"] == "last-state"]
    assert [await cloned(cluster, row, 101) for row in rows if row["node"] == "n2"] == [8]


async def test_a_vm_that_an_io_error_has_paused_is_a_problem_until_it_goes_on(world: World) -> None:
    async def problems() -> list[dict[str, str]]:
        return [p for p in await cluster.call("POST", "/cluster/problems") if p["code"] == "guest-io-error"]

    cluster = world.cluster
    await world.start()
    assert await problems() == []
    guest = cluster["n1"].service(GuestManager).require_qemu(100)
    limits = resource.prlimit(guest.process.pid, resource.RLIMIT_FSIZE, (1, resource.RLIM_INFINITY))
    await until(lambda: guest.status == "io-error")
    [problem] = await problems()
    assert problem["severity"] == "error" and "local:100/vm-100-disk-" in problem["message"]
    may_watch, report = asyncio.Event(), Graph._report

    async def report_late(*arguments):
        await may_watch.wait()
        return await report(*arguments)

    cluster.patch.setattr(Graph, "_report", report_late)
    await cluster["n1"].restart_daemon()
    may_watch.set()
    while not await problems():  # without a note of the failure, the daemon first rules out the replica
        await asyncio.sleep(0.2)
    resource.prlimit(guest.process.pid, resource.RLIMIT_FSIZE, limits)
    await world.operate("POST", "status/resume")
    await world.witness.sees_writes("n1")
    assert await problems() == []


@pytest.mark.parametrize("runs", [False, True])
async def test_a_disk_that_has_shrunk_by_itself_leaves_its_replica_alone(
    three_nodes: ThreeNodes, runs: bool
) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=raw", start=1)
    await cluster.write(100, 7)
    await cluster.replicate(100, "n2")
    await cluster["n1"].kill()
    os.truncate(cluster.image("n1", cluster.config(100).disks["scsi0"].volume), 64 << 10)
    await cluster["n1"].boot()
    if runs:
        await cluster["n1"].service(GuestManager).start(100)  # past the start's own check
    with pytest.raises(
        TaskFailed, match=r"scsi0 has shrunk from .* to 64K.*pvesr recover.*qm rescan --vmid 100"
    ):
        await cluster.run_replication(100)
    [replica] = await copies(cluster, ("replica", "n2"), kind="replica")
    assert await cloned(cluster, replica, 101) == 7
    await cluster.run("POST", "/kvorum/nodes/n1/rescan", {"vmid": 100})
    await cluster.run_replication(100)
