"""Tests that replicas and kept disks stay as promised: through a failover, a rescue and a job's deletion."""

import time
from unittest.mock import AsyncMock

import pytest
from guest_copies import LOCAL, OFF, copies, power
from snapshot_histories import tool
from three_nodes import TaskFailed, until

from kvorum.core.features import NodeVersions
from kvorum.core.keep.replicas import NO_HOLDS
from kvorum.replication.copies import stray_points
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.stray_points import StrayPoints
from kvorum.replication.copies.tenures import Tenures
from kvorum.replication.records.config import jobs
from kvorum.replication.records.holds import ReplicaHolds
from kvorum.replication.records.retention import Dated, in_disks
from kvorum.replication.transfer.target import Receiver
from kvorum.store import rescue_marker

GO_BACK = "/kvorum/guests/100/go-back"


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    """These VMs have no system that would react to the power button."""
    monkeypatch.setattr("kvorum.guests.lifecycle.power.SWITCH_OFF_S", 0.0)


async def add_job(cluster, number, target, rules):
    job = {"id": f"100-{number}", "target": target, "schedule": "2099-1-1", "prune-points": rules}
    await cluster.call("POST", "/cluster/replication", job)


async def point_with(cluster, byte, number=0):
    """Returns the id of a new replica that has ``byte``."""
    await cluster.write(100, byte)
    await cluster.run_replication(100, number)
    return (await cluster.replicas(f"100-{number}"))[0]["copy"]


async def listed(cluster):
    entries = (await cluster.call("GET", "/kvorum/guests/100/timeline", {"backups": 0}))["entries"]
    return {each["id"] for each in entries}


async def byte_in(cluster, copy, key="scsi0"):
    newid = int(await cluster.call("GET", "/cluster/nextid"))
    await cluster.run("POST", "/kvorum/copies/100/clone", {"copy": copy, "newid": newid})
    return cluster.read(newid, key)


async def migrate(cluster, target, **options):
    options = {"target": target, "online": 1, "with-local-disks": 1, **options}
    return await cluster.run("POST", f"{cluster.vm(100)}/migrate", options)


async def sweep(cluster):
    for node in cluster.nodes.values():
        await node.service(StrayPoints).sweep()


async def go_back(cluster, state, **wishes):
    plan = await cluster.call("GET", GO_BACK, {"state": state, **wishes})
    await cluster.run("POST", GO_BACK, {"state": state, "digest": plan["digest"], **wishes})
    return [each["code"] for each in plan["effects"]]


async def test_a_failover_keeps_the_history_of_another_job_until_its_rules_end_it(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=4")
    await add_job(cluster, 1, "n3", "keep-last=1")
    first, second = await point_with(cluster, 1), await point_with(cluster, 2)
    await migrate(cluster, "n2")
    await point_with(cluster, 3)
    await point_with(cluster, 3, number=1)
    await cluster["n2"].kill()
    await cluster.take_over("n3", "100-1")
    await cluster["n2"].boot()
    await power(cluster, "start")
    for byte in (4, 5):
        await point_with(cluster, byte, number=1)
        await sweep(cluster)
    assert [await byte_in(cluster, each) for each in (first, second)] == [1, 2]

    await point_with(cluster, 6)
    await point_with(cluster, 7)
    await sweep(cluster)
    await point_with(cluster, 8, number=1)
    assert await listed(cluster) & {first, second} == {second}
    await migrate(cluster, "n2")
    await point_with(cluster, 9, number=1)
    assert [each.point for each in in_disks(cluster.config(100), "100-0")] == [second]
    await go_back(cluster, second, start=0)
    assert cluster.read(100) == 2


async def test_the_disks_stay_if_a_plan_has_said_so(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL)
    await cluster.replicate(100, "n2")
    await cluster["n1"].kill()
    assert "kept-on-node" in await go_back(cluster, (await cluster.replicas())[0]["copy"], start=0, **OFF)
    await cluster["n1"].boot()
    for _ in range(2):
        await cluster.run_replication(100)
    (state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")
    assert "remark" not in state


@pytest.mark.parametrize("end", ["its day", "space"])
async def test_the_state_that_is_kept_for_a_day_outlasts_its_job(three_nodes, end):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=3")
    point = await point_with(cluster, 1)
    await cluster.write(100, 2)
    assert "kept-as-replica" in await go_back(cluster, point, start=0)
    await cluster.call("DELETE", "/cluster/replication/100-0")
    await until(lambda: not jobs(cluster.store))
    (row,) = [row for row in await cluster.call("GET", "/kvorum/copies/100") if row["node"] == "n2"]
    await sweep(cluster)
    assert row["remark"] == "undo" and await byte_in(cluster, row["copy"]) == 2
    cluster.patch.setattr(
        "kvorum.core.keep.replicas.undoes", lambda *_: False
    )  # as after a jump of the clock
    await sweep(cluster)
    assert row["copy"] in await listed(cluster)
    if end == "space":
        cluster.patch.setattr(stray_points, "is_short", AsyncMock(return_value=True))
    else:
        cluster.patch.setattr(ReplicaHolds, "of", AsyncMock(return_value=NO_HOLDS))
    await sweep(cluster)
    assert [name for name in cluster["n2"].images() if name.startswith("vm-100-")] == []


@pytest.mark.parametrize("marker", ["1000\n", "99999999999\n", "damaged"], ids=["past", "future", "damaged"])
async def test_only_what_is_from_before_a_rescue_stays_until_the_other_nodes_are_back(three_nodes, marker):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=2")
    in_guest = await point_with(cluster, 1)
    await migrate(cluster, "n2")
    in_replica = await point_with(cluster, 2)
    await cluster["n3"].kill()
    await cluster.store.write(rescue_marker.FILE.format(node="n3"), marker)
    later = [await point_with(cluster, byte) for byte in (3, 4, 6)]
    assert await listed(cluster) & {*later} == {*later[1:]}
    await migrate(cluster, "n1")
    assert await listed(cluster) >= {in_guest, in_replica}
    await cluster["n3"].boot()
    await point_with(cluster, 5)
    assert not await listed(cluster) & {in_guest, in_replica}


@pytest.mark.parametrize("target", ["n1", "n3"])
async def test_earlier_replicas_stay_behind_if_a_migration_goes_to_a_storage_without_snapshots(
    three_nodes, target
):
    await (cluster := three_nodes).add_lvm()
    await cluster.create(100, scsi0=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=3")
    first, second = await point_with(cluster, 1), await point_with(cluster, 2)
    await migrate(cluster, "n2")
    await power(cluster, "stop")
    log = (await migrate(cluster, target, targetstorage="san")).log
    assert cluster.config(100).disks["scsi0"].volume.storage == "san"
    await sweep(cluster)
    assert "is removed" not in log and [await byte_in(cluster, each) for each in (first, second)] == [1, 2]

    newer = [Dated(f"replica-{number}", time.time()) for number in range(3)]
    for count, left in ((2, {second}), (3, set())):
        cluster.patch.setattr(stray_points, "history_of", AsyncMock(return_value=newer[:count]))
        await sweep(cluster)
        assert await listed(cluster) & {first, second} == left
    assert [name for name in cluster["n2"].images() if name.startswith("vm-100-")] == []


async def test_a_migration_to_the_target_keeps_the_states_of_a_removed_tpm(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, tpmstate0="local:1")
    image = cluster.image("n1", cluster.config(100).disks["tpmstate0"].volume)
    await tool("qemu-io", "-f", "raw", "-c", "write -P 5 64k 64k", image)
    await add_job(cluster, 0, "n2", "keep-last=3")
    await cluster.run_replication(100)
    point = (await cluster.replicas())[0]["copy"]
    await cluster.call("PUT", f"{cluster.vm(100)}/unlink", {"idlist": "tpmstate0", "force": 1})
    assert "WARN" not in (await migrate(cluster, "n2")).log
    await cluster.run_replication(100)
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot/replica-{point}/rollback")
    assert cluster.read(100, "tpmstate0") == 5


async def test_a_template_that_switches_to_its_replica_keeps_the_earlier_ones(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=9")
    point = await point_with(cluster, 1)
    await power(cluster, "stop")
    await cluster.run("POST", f"{cluster.vm(100)}/template")
    await cluster.run_replication(100)
    await cluster["n1"].kill()
    await cluster.take_over("n2")
    assert await byte_in(cluster, point) == 1
    assert cluster.config(100).disks["scsi0"].file == "local:100/base-100-disk-0.qcow2"


async def two_disks_in_a_replica(cluster):
    """Returns the id of a replica on n2 whose scsi0 has 1, and whose scsi1 has 2."""
    await cluster.create(100, scsi0=LOCAL, scsi1=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=9")
    await cluster.write(100, 2, "scsi1")
    return await point_with(cluster, 1)


async def rearrange(cluster, **keys):
    """Give each of these keys the disk of another one, which loses it."""
    await power(cluster, "stop")
    path, disks = f"{cluster.vm(100)}/config", cluster.config(100).disks
    await cluster.run("POST", path, {"delete": ",".join(keys.values())})
    await cluster.run("POST", path, {new: disks[old].file for new, old in keys.items()})
    await power(cluster, "start")


async def test_a_replica_that_has_passed_through_the_guests_disks_knows_their_ids(three_nodes):
    point = await two_disks_in_a_replica(cluster := three_nodes)
    await migrate(cluster, "n2")
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 101, "snapname": f"replica-{point}"})
    assert "snapids" not in cluster.config(101).document.render()
    await migrate(cluster, "n1")
    await cluster.write(100, 3, "scsi1")
    await rearrange(cluster, scsi2="scsi1")
    assert "other-key" in await go_back(cluster, point, start=0)
    assert cluster.read(100, "scsi2") == 2


async def test_the_replicas_in_a_failed_nodes_disks_keep_their_keys_and_ids(three_nodes):
    point = await two_disks_in_a_replica(cluster := three_nodes)
    ids = cluster["n2"].service(Receiver).replicas.read("100-0").newest.ids
    await migrate(cluster, "n2")
    await rearrange(cluster, scsi0="scsi1", scsi1="scsi0")
    await cluster.run_replication(100)
    await cluster["n2"].kill()
    await cluster.take_over("n1")
    await cluster["n2"].boot()
    await cluster.run_replication(100)
    assert [await byte_in(cluster, point, key) for key in ("scsi0", "scsi1")] == [1, 2]
    assert cluster["n2"].service(Receiver).replicas.point("100-0", point)[1].ids == ids
    assert "lost" not in (await migrate(cluster, "n2")).log
    await go_back(cluster, point, start=0)
    assert [cluster.read(100, key) for key in ("scsi1", "scsi0")] == [1, 2]


async def test_a_node_with_the_previous_release_gets_no_new_key_and_no_promise(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=9")
    await point_with(cluster, 1)
    point = await point_with(cluster, 2)
    cluster.patch.setattr(NodeVersions, "_nodes_lacking", lambda versions, feature: list(versions.nodes))
    await cluster["n1"].kill()
    assert "kept-on-node" not in await go_back(cluster, point, start=0, **OFF)
    text = cluster.config(100).document.render()
    assert f"[replica-{point}]" in text and "snapids" not in text


async def test_going_back_in_the_guests_own_disks_spares_another_disk_under_the_same_key(three_nodes):
    point = await two_disks_in_a_replica(cluster := three_nodes)
    await power(cluster, "stop")
    await cluster.call("PUT", f"{cluster.vm(100)}/unlink", {"idlist": "scsi1", "force": 1})
    await cluster.run("POST", f"{cluster.vm(100)}/config", {"scsi1": LOCAL})
    await power(cluster, "start")
    await cluster.write(100, 7, "scsi1")
    await migrate(cluster, "n2")
    with pytest.raises(Exception, match="would overwrite the disk"):
        await cluster.run("POST", f"{cluster.vm(100)}/snapshot/replica-{point}/rollback")
    for _ in range(2):  # the first rollback ends the id of scsi0
        await cluster.write(100, 3)
        assert {"gone", "unchanged"} <= {*await go_back(cluster, point, start=1)}
        assert (cluster.read(100), cluster.read(100, "scsi1")) == (1, 7)
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 101, "snapname": f"replica-{point}"})
    assert cluster.read(101, "scsi1") == 2


async def test_the_replicas_in_a_failed_nodes_disks_are_listed_when_it_is_back(three_nodes):
    point = await two_disks_in_a_replica(cluster := three_nodes)
    await migrate(cluster, "n2")
    await cluster.run_replication(100)
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await cluster["n2"].kill()
    await cluster.take_over("n1")
    await cluster["n2"].boot()
    await copies(cluster, ("last-state", "n2"), kind="last-state")
    assert await byte_in(cluster, point, "scsi1") == 2
    await cluster.run("DELETE", "/kvorum/copies/100", {"copy": point})
    assert point not in await listed(cluster)


async def test_a_failover_keeps_the_states_of_a_tpm_that_the_guest_has_detached(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, tpmstate0="local:1")
    image = cluster.image("n1", cluster.config(100).disks["tpmstate0"].volume)
    await tool("qemu-io", "-f", "raw", "-c", "write -P 5 64k 64k", image)
    await add_job(cluster, 0, "n2", "keep-last=9")
    await cluster.run_replication(100)
    point = (await cluster.replicas())[0]["copy"]
    await migrate(cluster, "n2")
    await cluster.run("POST", f"{cluster.vm(100)}/config", {"delete": "tpmstate0"})
    await cluster.run_replication(100)
    await cluster["n2"].kill()
    await cluster.take_over("n1")
    await cluster["n2"].boot()
    await cluster.run_replication(100)
    assert await byte_in(cluster, point, "tpmstate0") == 5


async def test_a_node_that_fails_before_it_has_noted_its_disks_keeps_their_replicas(three_nodes):
    point = await two_disks_in_a_replica(cluster := three_nodes)
    cluster.patch.setattr(Tenures, "note", AsyncMock(return_value=True))
    await migrate(cluster, "n2")
    await cluster["n2"].kill()
    await cluster.take_over("n1")
    await cluster["n2"].boot()
    await cluster.run_replication(100)
    assert await byte_in(cluster, point, "scsi1") == 2


async def test_a_migration_to_the_jobs_target_goes_to_the_storage_that_the_user_names(three_nodes):
    await (cluster := three_nodes).add_lvm()
    await cluster.create(100, scsi0=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=3")
    point = await point_with(cluster, 1)
    await power(cluster, "stop")
    await migrate(cluster, "n2", targetstorage="san")
    assert cluster.config(100).disks["scsi0"].volume.storage == "san"
    assert await byte_in(cluster, point) == 1


async def test_a_migration_is_refused_if_an_earlier_replica_can_neither_move_nor_stay(three_nodes):
    await (cluster := three_nodes).add_lvm()
    await cluster.create(100, scsi0=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=3")
    first = await point_with(cluster, 1)
    await migrate(cluster, "n2")
    await power(cluster, "stop")
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    # Only a file that was edited by hand has a replica with a disk on a shared storage.
    file = cluster.store.read("nodes/n2/qemu-server/100.conf")
    shared = "shared:100/vm-100-disk-9.qcow2"
    (point, *_) = in_disks(cluster.config(100), "100-0")
    text = file.text.replace(f"[{point.name}]\n", f"[{point.name}]\nscsi2: {shared},size=1M\n")
    await cluster.store.write(file.path, text)
    with pytest.raises(TaskFailed, match=f"replica '{point.name}' can't move to node 'n3', and can't stay"):
        await migrate(cluster, "n3", targetstorage="san")
    assert cluster.store.read(file.path).text == text and first in await listed(cluster)


async def test_a_kept_replicas_volume_that_the_guest_has_got_stays_its_disk(three_nodes):
    await two_disks_in_a_replica(cluster := three_nodes)
    await migrate(cluster, "n2")
    await cluster["n2"].kill()
    await cluster.take_over("n1")
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await cluster["n2"].boot()
    await power(cluster, "stop")
    await migrate(cluster, "n2")
    (state,) = await cluster["n2"].service(LastStates).of(100)
    assert state.points
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"scsi2": state.unchanged_volumes["scsi1"]})
    await cluster.run("DELETE", "/kvorum/copies/100", {"copy": state.snapshot})
    assert cluster.read(100, "scsi2") == 2


async def test_a_migration_is_refused_if_it_would_lose_a_replica_on_its_target(three_nodes):
    await (cluster := three_nodes).create(100, scsi0=LOCAL, start=1)
    await add_job(cluster, 0, "n2", "keep-last=3")
    first = await point_with(cluster, 1)
    cluster.patch.setattr("kvorum.replication.copies.point_snapshots._can_arrive", lambda *_: False)
    with pytest.raises(TaskFailed, match="would lose the earlier replica"):
        await migrate(cluster, "n2")
    assert cluster.runs_on(100) == "n1" and not cluster.config(100).lock
    await point_with(cluster, 2)
    assert await byte_in(cluster, first) == 1
