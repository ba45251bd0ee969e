"""Tests that a guest keeps its newest disks while its node still lists them as a replica."""

from __future__ import annotations

import contextlib
from unittest.mock import AsyncMock

import pytest
from guest_copies import OFF, copies, mv, power, reconcile, recover, replicated
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import config_path
from kvorum.guests.operations.migration.source import Migration
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.promotion import Promoter
from kvorum.replication.copies.survey import Survey
from kvorum.replication.records import failover, primary
from kvorum.replication.records.config import FILE, jobs
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages


async def migrate(cluster: ThreeNodes, target: str) -> None:
    await cluster.run(
        "POST", f"{cluster.vm(100)}/migrate", {"target": target, "online": 1, "with-local-disks": 1}
    )


async def lost_after_arrival(cluster: ThreeNodes, node: str, *, with_memory: bool = False) -> None:
    """VM 100 migrates from n1 with 8, and writes 9. Its new node fails before releasing the replica."""

    async def too_late(*arguments: object) -> None:
        raise KvorumError("the power fails before the clean-up")

    await replicated(cluster)
    if with_memory:
        await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "awake"})
        memory = {"vmid": 100, "filename": "vm-100-state-awake.raw", "size": "1M"}
        volume = await cluster.call("POST", "/nodes/n1/storage/local/content", memory)
        text = cluster.config(100).document.render()  # Debian 12's QEMU can't save memory
        await cluster.store.write(
            config_path("n1", 100), text.replace("[awake]\n", f"[awake]\nvmstate: {volume}\n")
        )
    cluster[node].service(Promoter).release_replica = too_late
    await migrate(cluster, node)
    await cluster.write(100, 9)
    await cluster[node].kill()


def keep_stale_records(cluster: ThreeNodes) -> None:
    """No node drops the record of a promoted replica by itself."""
    cluster.patch.setattr(CopyKeeper, "_keep", AsyncMock())


async def last_state_on(cluster: ThreeNodes, node: str) -> int:
    (state,) = [row for row in await cluster.call("GET", "/kvorum/copies/100") if "last" in row["kind"]]
    await cluster.clone_copy(state | {"node": node})
    return cluster.read(900)


@pytest.mark.parametrize("first", ["run", "watch", "hand-over"])
async def test_a_node_that_fails_just_after_a_guest_has_arrived_keeps_its_last_state(
    three_nodes: ThreeNodes, first: str
) -> None:
    """The node still lists the guest's disk as its replica. ``first`` is what notices that."""
    await lost_after_arrival(three_nodes, "n2")
    await three_nodes.take_over("n1")
    await power(three_nodes, "start")
    if first == "watch":
        await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    elif first == "hand-over":
        await three_nodes.call("DELETE", "/cluster/replication/100-0", {"force": 1})
    await three_nodes["n2"].boot()
    if first == "hand-over":
        await until(lambda: failover.read(three_nodes.store, 100) is None)
        await three_nodes.replicate(100, "n2")
    elif first == "watch":
        replicas = three_nodes["n2"].service(Receiver).replicas
        await until(lambda: not any(replica.lent for replica in replicas.all()))
        await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    await three_nodes.run_replication(100)

    await migrate(three_nodes, "n2")
    await until(lambda: jobs(three_nodes.store)["100-0"].source == "n2")
    await three_nodes.run_replication(100)
    assert (three_nodes.read(100), await last_state_on(three_nodes, "n2")) == (8, 9)


async def test_a_configuration_that_is_moved_back_just_after_an_arrival_starts_from_the_old_disks(
    three_nodes: ThreeNodes,
) -> None:
    await lost_after_arrival(three_nodes, "n2")
    await mv(three_nodes, "n1")
    with pytest.raises(KvorumError, match="without its present disks"):
        await three_nodes.run_replication(100)
    with pytest.raises(KvorumError, match=r"(?s)running on node 'n2'.*replica on node 'n1'"):
        await power(three_nodes, "start")
    await three_nodes.call("POST", "/kvorum/cluster/ha/fence-confirm", {"node": "n2"})
    assert "of its writes on node 'n2'" in (await power(three_nodes, "start")).log
    await three_nodes["n2"].boot()
    await three_nodes.run_replication(100)
    assert (three_nodes.read(100), await last_state_on(three_nodes, "n2")) == (8, 9)


@pytest.mark.parametrize(("lost", "node"), [("n2", "n1"), ("n2", "n3"), ("n3", "n1")])
async def test_a_configuration_that_is_moved_just_after_an_arrival_gets_its_newest_disks_back(
    three_nodes: ThreeNodes, lost: str, node: str
) -> None:
    await lost_after_arrival(three_nodes, lost, with_memory=lost == "n2")
    await mv(three_nodes, node)
    await three_nodes[lost].boot()
    await until(lambda: not any(each.lent for each in three_nodes[lost].service(Receiver).replicas.all()))
    with pytest.raises(KvorumError, match="without its present disks"):
        await three_nodes.run_replication(100)
    with pytest.raises(KvorumError, match=f"(?s)Node '{lost}' has.*run: pvesr recover 100 disks"):
        await power(three_nodes, "start")
    await recover(three_nodes, {"node": lost, "copy": "disks"})
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == (lost, 9)
    await until(lambda: jobs(three_nodes.store)["100-0"].source == lost)
    assert "WARN" not in (await three_nodes.run_replication(100)).log, "the saved memory is still there"
    disk = three_nodes.config(100).disks["scsi0"].volume
    assert await three_nodes[lost].service(Storages).of(disk).snapshots(disk) <= {"awake"}


async def test_a_returned_node_does_not_roll_back_the_disks_that_it_still_lists_as_a_replica(
    three_nodes: ThreeNodes,
) -> None:
    """The old node is off too, so only the disks' ids tell where the newest data is."""
    keep_stale_records(three_nodes)
    await lost_after_arrival(three_nodes, "n2")
    await mv(three_nodes, "n3")
    await three_nodes["n2"].boot()
    await three_nodes["n1"].kill()
    with pytest.raises(KvorumError, match="Node 'n2' has the VM's disks, and so its newest data"):
        await power(three_nodes, "start")
    with pytest.raises(KvorumError, match="node 'n2' has no replica of replication job"):
        await three_nodes.take_over("n2")
    await recover(three_nodes, {"node": "n2", "copy": "disks"}, **OFF)
    assert three_nodes.read(100) == 9


async def start_when_lost(cluster: ThreeNodes, node: str) -> None:
    """Let HA start VM 100 after ``node``, which has the configuration, has failed."""
    await cluster[node].kill()
    await cluster.call("PUT", "/cluster/ha/resources/vm:100", {"state": "started"})


async def moved_from_its_disks(cluster: ThreeNodes, way: str) -> tuple[str, str, int]:
    """The node with the disks of VM 100 fails and returns, and n3 gets the configuration.

    Returns that node, the node with the replica, and what the guest wrote last.
    """
    keep_stale_records(cluster)
    if way == "migrated":
        await lost_after_arrival(cluster, "n2")
        home, other, newest = "n2", "n1", 9
    else:
        await replicated(cluster)
        await cluster["n1"].kill()
        home, other, newest = "n1", "n2", 8
    await mv(cluster, "n3")
    await cluster[home].boot()
    return home, other, newest


@pytest.mark.parametrize("way", ["migrated", "created"])
async def test_ha_returns_a_guest_to_its_disks_if_the_node_with_its_configuration_fails(
    three_nodes: ThreeNodes, way: str
) -> None:
    home, other, newest = await moved_from_its_disks(three_nodes, way)
    await three_nodes.manage(100, "stopped")
    (outlook,) = [
        row for row in await three_nodes.call("GET", "/kvorum/cluster/ha/outlook") if row["node"] == "n3"
    ]
    assert [fate["target"] for fate in outlook["stopped"]] == [home]
    await start_when_lost(three_nodes, "n3")
    await until(lambda: three_nodes.runs_on(100))
    assert (three_nodes.runs_on(100), three_nodes.read(100)) == (home, newest)
    await until(lambda: jobs(three_nodes.store)["100-0"].target == other)


@pytest.mark.parametrize("way", ["migrated", "created"])
async def test_a_failover_from_a_node_without_the_disks_keeps_them_as_a_last_state(
    three_nodes: ThreeNodes, way: str
) -> None:
    home, other, newest = await moved_from_its_disks(three_nodes, way)
    await three_nodes.manage(100, "stopped")
    rule = {
        "rule": "away",
        "type": "node-affinity",
        "resources": "vm:100",
        "nodes": f"n3,{other}",
        "strict": 1,
    }
    await three_nodes.call("POST", "/cluster/ha/rules", rule)
    await start_when_lost(three_nodes, "n3")
    await until(lambda: three_nodes.runs_on(100) == other)
    await three_nodes.run_replication(100)
    assert (three_nodes.read(100), await last_state_on(three_nodes, home)) == (newest - 1, newest)


async def test_a_failover_keeps_the_disks_of_a_node_that_still_runs_the_guest_until_it_has_stopped(
    three_nodes: ThreeNodes,
) -> None:
    """The guest has never migrated. Its configuration is moved from its live node to one that fails."""

    async def overlooked(*arguments: object) -> None:
        """The node's QEMU is not found, as if its daemon had not answered in time."""

    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await mv(three_nodes, "n3")
    await three_nodes["n3"].kill()
    survey = await three_nodes["n2"].service(Inventory).survey(100)
    assert survey.primary == "n1"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Survey, "refusal", lambda *arguments, confirmed: "")
        patch.setattr(GuestManager, "check_not_elsewhere", overlooked)
        await three_nodes.take_over("n2")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    with pytest.raises(KvorumError, match="VM 100 still runs on node 'n1'"):
        await three_nodes.run_replication(100)
    assert three_nodes["n1"].images() == ["vm-100-disk-0.qcow2"]


async def test_a_guest_keeps_the_disks_of_its_failover_if_its_node_fails_before_it_has_released_the_replica(
    three_nodes: ThreeNodes,
) -> None:
    async def too_late(*arguments: object) -> None:
        raise KvorumError("the power fails before the clean-up")

    await replicated(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await three_nodes["n1"].kill()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Promoter, "release_replica", too_late)
        with pytest.raises(KvorumError, match="the power fails"):
            await three_nodes.take_over("n2")
        await three_nodes["n1"].boot()
        await three_nodes["n2"].kill()
    await mv(three_nodes, "n3")
    await three_nodes["n2"].boot()
    await until(lambda: not any(each.lent for each in three_nodes["n2"].service(Receiver).replicas.all()))
    await mv(three_nodes, "n2")
    await until(lambda: not any(record.untidy for record in failover.read_all(three_nodes.store)))
    assert three_nodes["n2"].images() == ["vm-100-disk-0.qcow2"]
    await power(three_nodes, "start")
    assert three_nodes.read(100) == 7


async def test_no_operation_takes_the_old_disks_of_a_failover_for_the_present_ones(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    await three_nodes.replicate(100, "n3", 1)
    (point,) = await three_nodes.replicas("100-1")
    for number in (0, 1):
        await three_nodes.call("PUT", f"/cluster/replication/100-{number}", {"disable": 1})
    await three_nodes["n1"].kill()
    await three_nodes.take_over("n2")
    await three_nodes["n1"].boot()
    await three_nodes["n2"].kill()
    await mv(three_nodes, "n1")
    for path, options in (
        ("/kvorum/nodes/n1/replication/100-1/rollback", {"point": point["copy"]}),
        ("/nodes/n1/qemu/100/status/start", {}),
        ("/nodes/n1/qemu/100/migrate", {"target": "n3"}),
        ("/nodes/n1/qemu/100/move_disk", {"disk": "scsi0", "storage": "shared"}),
        ("/nodes/n1/qemu/100/clone", {"newid": 900}),
        ("/nodes/n1/qemu/100/snapshot", {"snapname": "old"}),
        ("/nodes/n1/vzdump", {"vmid": 100, "storage": "local"}),
    ):
        with pytest.raises(KvorumError, match="without its present disks"):
            await three_nodes.run("POST", path, options)
    assert not three_nodes.config(100).lock
    assert primary.node_of(three_nodes.store, 100) == "n2"


@pytest.mark.parametrize("way", ["delete", "delete-copy"])
async def test_the_removal_of_a_replica_spares_the_disks_that_it_still_lists(
    three_nodes: ThreeNodes, way: str
) -> None:
    keep_stale_records(three_nodes)
    await lost_after_arrival(three_nodes, "n2")
    await mv(three_nodes, "n1")
    removal = "local: 100-0\n\ttarget n2\n\tsource n1\n\tremove_job full\n"
    await three_nodes.store.write(FILE, removal if way == "delete" else "")
    await three_nodes["n2"].boot()
    if way == "delete-copy":
        await three_nodes.run("DELETE", "/kvorum/copies/100", {"copy": "100-0", "node": "n2", "force": 1})
    await mv(three_nodes, "n2")
    await until(lambda: not jobs(three_nodes.store))
    assert three_nodes["n2"].images() == ["vm-100-disk-0.qcow2"] and three_nodes.read(100) == 9


@pytest.mark.parametrize("way", ["delete", "delete-copy"])
@pytest.mark.parametrize("runs", [False, True])
async def test_a_replica_is_not_removed_while_its_guest_migrates_to_it(
    three_nodes: ThreeNodes, runs: bool, way: str
) -> None:
    async def remove_first(migration: Migration) -> None:
        await three_nodes.call("DELETE", "/cluster/replication/100-0", {"keep": int(way != "delete")})
        await reconcile(three_nodes)
        if way == "delete-copy":
            with contextlib.suppress(KvorumError):
                await three_nodes.run("DELETE", "/kvorum/copies/100", {"copy": "100-0", "node": "n2"})
        await commit(migration)

    commit = Migration._commit
    await replicated(three_nodes)
    if not runs:
        await power(three_nodes, "stop")
    three_nodes.patch.setattr(Migration, "_commit", remove_first)
    await migrate(three_nodes, "n2")
    await until(lambda: not jobs(three_nodes.store))
    assert three_nodes["n2"].images() == ["vm-100-disk-0.qcow2"] and three_nodes.read(100) == 8


async def test_a_guest_does_not_switch_to_a_restore_point_inside_its_own_disks(
    three_nodes: ThreeNodes,
) -> None:
    await lost_after_arrival(three_nodes, "n2")
    await three_nodes.call("DELETE", "/cluster/replication/100-0", {"keep": 1})
    keep_stale_records(three_nodes)
    await three_nodes["n2"].boot()
    (replica,) = three_nodes["n2"].service(Receiver).replicas.all()
    with pytest.raises(KvorumError, match="has no replica '"):
        await recover(three_nodes, {"node": "n2", "copy": replica.newest.id})
    assert three_nodes.read(100) == 9


async def test_the_disks_that_a_migration_has_left_behind_are_used_only_on_request(
    three_nodes: ThreeNodes,
) -> None:
    await lost_after_arrival(three_nodes, "n2")
    await mv(three_nodes, "n1")
    old_disk = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "10M"}
    await three_nodes.call("POST", "/nodes/n1/storage/local/content", old_disk)  # as if it had stayed
    with pytest.raises(KvorumError, match="without its present disks"):
        await three_nodes.run_replication(100)
    with pytest.raises(KvorumError, match="without its present disks"):
        await migrate(three_nodes, "n3")
    with pytest.raises(KvorumError, match=r"their age is unknown.*pvesr recover 100 disks"):
        await power(three_nodes, "start")
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"source": "n1"})
    await power(three_nodes, "start")
    assert three_nodes.runs_on(100) == "n1"
    await three_nodes["n2"].boot()
    await three_nodes.run_replication(100)
    (state,) = await copies(three_nodes, ("last-state", "n2"), kind="last-state")
    await three_nodes.clone_copy(state)
    assert three_nodes.read(900) == 9


@pytest.mark.parametrize("way", ["failover", "migration"])
async def test_two_jobs_keep_two_targets_if_a_guest_leaves_just_after_its_arrival(
    three_nodes: ThreeNodes, way: str
) -> None:
    await replicated(three_nodes)
    await three_nodes.replicate(100, "n3", 1)
    await three_nodes.call("PUT", "/cluster/replication/100-1", {"disable": int(way == "failover")})
    await migrate(three_nodes, "n2")
    if way == "failover":
        await three_nodes["n2"].kill()
        await three_nodes.take_over("n3", "100-1")
        await three_nodes["n2"].boot()
    else:
        await migrate(three_nodes, "n3")
    await until(lambda: {job.source for job in jobs(three_nodes.store).values()} == {"n3"})
    assert {id: job.target for id, job in jobs(three_nodes.store).items()} == {"100-0": "n1", "100-1": "n2"}
    for number in (0, 1):
        await three_nodes.call("PUT", f"/cluster/replication/100-{number}", {"disable": 0})
        await three_nodes.run_replication(100, number)
    rows = await three_nodes.call("GET", "/kvorum/copies/100")
    assert sorted((row["node"], row["job"]) for row in rows if row["kind"] == "replica") == [
        ("n1", "100-0"), ("n2", "100-1"),
    ]  # fmt: skip


async def test_a_guest_that_migrates_back_at_once_uses_the_replica_of_its_old_disks(
    three_nodes: ThreeNodes,
) -> None:
    await replicated(three_nodes)
    keep_stale_records(three_nodes)
    await migrate(three_nodes, "n2")
    await migrate(three_nodes, "n1")
    assert three_nodes["n1"].images() == ["vm-100-disk-0.qcow2"]
    await copies(three_nodes, ("replica", "n2"))
