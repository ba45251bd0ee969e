"""Tests that a guest's earlier states outlast its moves, and go only by their rules."""

import asyncio
import contextlib
import time
from datetime import datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from guest_copies import LOCAL, copies, power
from replica_bytes import MIB, start, write
from small_storage import Target
from three_nodes import TaskFailed, until

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import periods
from kvorum.replication.copies import clone
from kvorum.replication.copies.failover_runner import Failovers
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records import failover
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import StorageError, Storages, prune
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.roles.snapshots import Snapshots


async def fail_over(cluster):
    old = cluster.node_of(100)
    await cluster[old].kill()
    await cluster.take_over("n2" if old == "n1" else "n1")
    await cluster[old].boot()


async def migrate(cluster, target):
    options = {"target": target, "online": 1, "with-local-disks": 1}
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", options)


async def points(cluster):
    entries = (await cluster.call("GET", "/kvorum/guests/100/timeline", {"backups": 0}))["entries"]
    return {each["time"]: each["id"] for each in entries if each["kind"] == "restore-point"}


async def cloned(cluster, copy, key="scsi0"):
    newid = int(await cluster.call("GET", "/cluster/nextid"))
    await cluster.run("POST", "/kvorum/copies/100/clone", {"copy": copy, "newid": newid})
    return cluster.read(newid, key)


async def with_last_state_in_its_disks(cluster):
    await cluster.create(100, scsi0=LOCAL, scsi1=LOCAL, scsihw="virtio-scsi-pci", start=1)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8, "scsi1")
    await fail_over(cluster)
    await cluster.run_replication(100)
    await migrate(cluster, "n1")
    (state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")
    return state["copy"], cluster.image("n1", VolumeId.parse(cluster.config(100).disks["scsi1"].file))


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_last_state_takes_its_volume_along_only_if_the_user_has_deleted_that(three_nodes, is_deleted):
    state, image = await with_last_state_in_its_disks(cluster := three_nodes)
    await power(cluster, "stop")
    await cluster.call("PUT", f"{cluster.vm(100)}/unlink", {"idlist": "scsi1", "force": is_deleted})
    for _ in range(2):
        await cluster.run_replication(100)
    await fail_over(cluster)
    await cluster.run_replication(100)
    await until(lambda: not failover.of(cluster.store, 100))
    assert await cloned(cluster, state, "scsi1") == 8
    await cluster.run("DELETE", "/kvorum/copies/100", {"copy": state})
    assert image.exists() != is_deleted


async def test_a_volume_that_stays_for_a_last_state_is_no_second_set_of_disks(three_nodes):
    state, image = await with_last_state_in_its_disks(cluster := three_nodes)
    await migrate(cluster, "n3")
    rows = await cluster.call("GET", "/kvorum/copies/100")
    assert image.exists() and [row["copy"] for row in rows if row["node"] == "n1"] == [state]
    assert await cloned(cluster, state, "scsi1") == 8


async def test_the_plan_refuses_a_last_state_that_the_guest_cannot_switch_to(three_nodes):
    state, _ = await with_last_state_in_its_disks(cluster := three_nodes)
    assert (await cluster.call("GET", "/kvorum/guests/100/go-back", {"state": state}))["way"] == "switch"
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "one"})
    with pytest.raises(KvorumError, match="has snapshots, so it can't switch"):
        await cluster.call("GET", "/kvorum/guests/100/go-back", {"state": state})


async def test_a_disk_with_a_last_state_is_not_given_away(three_nodes):
    state, _ = await with_last_state_in_its_disks(cluster := three_nodes)
    await power(cluster, "stop")
    await cluster.create(101)
    ways = {"move_disk": {"disk": "scsi1", "target-vmid": 101}, "template": {}}
    for way, options in ways.items():
        with pytest.raises((KvorumError, TaskFailed), match=f"qm timeline 100 --delete {state}"):
            await cluster.run("POST", f"{cluster.vm(100)}/{way}", options)
    assert await cloned(cluster, state, "scsi1") == 8
    await cluster.run("DELETE", "/kvorum/copies/100", {"copy": state})
    for way, options in ways.items():
        await cluster.run("POST", f"{cluster.vm(100)}/{way}", options)


@pytest.mark.parametrize("way", ["move_disk", "template"])
async def test_a_replica_that_has_just_become_the_guest_s_disk_does_not_hold_it(three_nodes, way):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    await cluster.create(101)
    await cluster.run("POST", f"{cluster.vm(101)}/migrate", {"target": "n2"})
    await cluster.replicate(100, "n2")
    cluster.patch.setattr(CopyKeeper, "_remove", AsyncMock())  # as on a busy node, which has not got to it
    await migrate(cluster, "n2")
    await power(cluster, "stop")
    volume = cluster.config(100).disks["scsi0"].file
    options = {"disk": "scsi0", "target-vmid": 101} if way == "move_disk" else {}
    await cluster.run("POST", f"{cluster.vm(100)}/{way}", options)
    assert cluster.config(101 if options else 100).disks["scsi0"].file != volume


async def test_thirty_days_leave_the_points_of_the_rules_across_migrations_and_failovers(three_nodes):
    cluster, rules = three_nodes, "keep-last=2,keep-daily=2,keep-weekly=4"
    days = [datetime(2024, 1, 1, 12) + timedelta(days=day) for day in range(30)]
    clock = SimpleNamespace(monotonic=time.monotonic, time=days[0].timestamp)
    cluster.patch.setattr("kvorum.guests.operations.point_in_time.points.time", clock)
    await cluster.create(100, scsi0=LOCAL, start=1)
    job = {"id": "100-0", "target": "n2", "schedule": "2099-1-1", "prune-points": rules}
    await cluster.call("POST", "/cluster/replication", job)
    ids = {}
    for number, day in enumerate(days):
        await cluster.write(100, number)
        clock.time = day.timestamp
        await cluster.run_replication(100)
        newest_first, found = days[number::-1], await points(cluster)
        kept = periods.indexes_to_keep(newest_first, prune.parse(rules))
        assert found.keys() == {newest_first[index].timestamp() for index in kept}, number
        assert all(ids.setdefault(at, id) == id for at, id in found.items())
        if number in (9, 23):
            await migrate(cluster, "n2")
        elif number in (13, 26):
            await fail_over(cluster)
            if not cluster.runs_on(100):
                await power(cluster, "start")
    assert await cloned(cluster, ids[days[20].timestamp()]) == 20  # it was in the failed node's disks


async def test_middle_points_give_way_before_a_run_fails(three_nodes):
    cluster, target = three_nodes, Target(three_nodes, room_mib=100)
    await start(cluster, size_mib=32)
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"prune-points": "keep-last=9"})

    async def ids_after(byte, size_mib):
        await write(cluster, byte, 0, size_mib)
        await cluster.run_replication(100)
        return [row["copy"] for row in await cluster.replicas()]

    for byte in range(1, 7):
        before = await ids_after(byte, 4)
    assert len(before) == 7
    target.room = target.used() + 6 * MIB
    after = await ids_after(7, 4)
    assert after[1:] == before[::2]
    problems = await cluster.call("POST", "/cluster/problems", on="n2")
    assert "replica-thinned" in [each["code"] for each in problems]
    with pytest.raises(TaskFailed, match="does not fit"):
        await ids_after(8, 32)
    rows = await cluster.replicas()
    assert [row["copy"] for row in rows] == [after[0], before[-1]]


async def test_a_last_state_has_all_its_disks_while_a_run_renames_them(three_nodes):
    cluster, hand_over, listings = three_nodes, DirectoryStorage.hand_over, []

    async def listed_meanwhile(self, *arguments):
        new = await hand_over(self, *arguments)
        listings.append(asyncio.create_task(cluster.call("GET", "/kvorum/copies/100")))
        await asyncio.wait(listings[-1:], timeout=1)  # the listing may wait for the rename
        return new

    await cluster.create(100, scsi0=LOCAL, scsi1=LOCAL, start=1)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)
    await cluster["n1"].kill()
    await cluster.take_over("n2")
    cluster.patch.setattr(DirectoryStorage, "hand_over", listed_meanwhile)
    await cluster["n1"].boot()
    await cluster.run_replication(100)
    rows = [row for each in await asyncio.gather(*listings) for row in each if row["kind"] == "last-state"]
    assert [sorted(row["disks"].split()) for row in rows] == [["scsi0", "scsi1"]] * 2


async def test_a_deleted_last_state_does_not_return_with_a_new_volume_of_its_name(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})  # so the failover's entry stays
    await fail_over(cluster)
    (state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")
    await cluster.run("DELETE", "/kvorum/copies/100", {"copy": state["copy"]})
    disk = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "1M"}  # as a migration to n1 makes it
    await cluster.call("POST", "/nodes/n1/storage/local/content", disk)
    await (last_states := cluster["n1"].service(LastStates)).secure(100)
    assert await last_states.of(100) == []


@pytest.mark.parametrize("end", ["deleted", "spare"])
async def test_a_last_state_in_a_snapshot_stays_gone_while_its_failover_is_recorded(three_nodes, end):
    cluster = three_nodes
    cluster.patch.setattr(Failovers, "_forget", AsyncMock())  # as before the new node has tidied up
    cluster.patch.setattr(LastStates, "is_spare", lambda *_: end == "spare")
    await cluster.create(100, scsi0=LOCAL, start=1)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)
    await fail_over(cluster)
    await cluster.run_replication(100)
    if end == "deleted":
        (state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")
        await cluster.run("DELETE", "/kvorum/copies/100", {"copy": state["copy"]})
    await copies(cluster, kind="last-state")
    disk = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "1M"}  # as a second failover leaves it
    await cluster.call("POST", "/nodes/n1/storage/local/content", disk)
    await (last_states := cluster["n1"].service(LastStates)).secure(100)
    assert failover.read(cluster.store, 100) and await last_states.of(100) == []


@pytest.mark.parametrize("first", ["clone", "run"])
async def test_a_last_state_is_cloned_during_the_first_run_back(three_nodes, first):
    cluster, has_begun, may_go_on = three_nodes, asyncio.Event(), asyncio.Event()
    await cluster.create(100, scsi0=LOCAL, scsi1=LOCAL, scsihw="virtio-scsi-pci", start=1)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await fail_over(cluster)
    (state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")
    owner, name = (clone, "copy_volume") if first == "clone" else (LastStates, "_snapshot_and_rename")
    step = getattr(owner, name)

    async def slowly(*arguments):
        has_begun.set()
        await may_go_on.wait()
        return await step(*arguments)

    cluster.patch.setattr(owner, name, slowly)
    if first == "clone":
        cloning = asyncio.create_task(cloned(cluster, state["copy"]))
        await has_begun.wait()
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    if first == "clone":
        with pytest.raises(TaskFailed, match="is being read; try again later"):
            await cluster.run_replication(100)
    else:
        running = asyncio.create_task(cluster.run_replication(100))
        await has_begun.wait()
        copy_volume = clone.copy_volume

        async def after_the_run(*arguments):
            await running
            return await copy_volume(*arguments)

        cluster.patch.setattr(clone, "copy_volume", after_the_run)
        cloning = asyncio.create_task(cloned(cluster, state["copy"]))
        await until(lambda: cluster["n1"].service(Receiver).replicas.is_held("100-0"))
    may_go_on.set()
    assert await cloning == 8
    await cluster.run_replication(100)


async def test_a_last_state_that_is_deleted_during_the_first_run_back_leaves_no_snapshot(three_nodes):
    cluster, is_renaming, is_deleting = three_nodes, asyncio.Event(), asyncio.Event()
    rename, delete = LastStates._snapshot_and_rename, LastStates.delete
    await cluster.create(100, scsi0=LOCAL, start=1)
    await cluster.replicate(100, "n2")
    await cluster.write(100, 8)
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await fail_over(cluster)
    (state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")

    async def rename_late(*arguments):
        is_renaming.set()
        await is_deleting.wait()
        await rename(*arguments)

    async def tell_and_delete(*arguments):
        is_deleting.set()
        await delete(*arguments)

    cluster.patch.setattr(LastStates, "_snapshot_and_rename", rename_late)
    cluster.patch.setattr(LastStates, "delete", tell_and_delete)
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    await cluster.call("POST", "/nodes/n2/replication/100-0/schedule_now")
    await is_renaming.wait()
    await cluster.run("DELETE", "/kvorum/copies/100", {"copy": state["copy"]})
    (disk,) = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "images"})
    storage = cluster["n1"].service(Storages).of(volume := VolumeId.parse(disk["volid"]))
    assert state["copy"] not in await Snapshots.of(storage).snapshots(volume)


async def test_a_run_that_is_asked_for_after_a_move_makes_a_lasting_point(three_nodes):
    cluster, notice = three_nodes, Runner._configure
    await cluster.create(100, scsi0=LOCAL, start=1)
    job = {"id": "100-0", "target": "n2", "schedule": "2099-1-1", "prune-points": "keep-last=9"}
    await cluster.call("POST", "/cluster/replication", job)
    await cluster.run_replication(100)
    arriving = cluster["n2"].service(Runner)
    arriving._configure()

    def only_with_a_request():  # the request comes before the node has looked at its jobs
        if arriving._next_runs:
            notice(arriving)

    cluster.patch.setattr(arriving, "_configure", only_with_a_request)
    await migrate(cluster, "n2")
    await cluster.run_replication(100)
    asked_for, *_ = await cluster.replicas()
    await cluster.run_replication(100)
    rows = await cluster.replicas()
    assert asked_for["copy"] in [row["copy"] for row in rows]


async def test_an_outdated_point_still_says_that_it_goes_with_the_next_run(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL)
    await cluster.replicate(100, "n2")
    await cluster["n1"].service(Runner).run("100-0", print, extra=True)
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await cluster.run("POST", f"{cluster.vm(100)}/config", {"scsi0": LOCAL})
    rows = [row for row in await cluster.call("GET", "/kvorum/copies/100") if row["node"] == "n2"]
    found = [(row.get("remark"), row.get("note", "").endswith("kept until the next run")) for row in rows]
    assert found == [("outdated", True), ("outdated", False)]


async def test_points_outlast_a_power_cut_before_the_clean_up_after_a_move(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    job = {"id": "100-0", "target": "n2", "schedule": "2099-1-1", "prune-points": "keep-last=9"}
    await cluster.call("POST", "/cluster/replication", job)
    await cluster.write(100, 8)
    await cluster.run_replication(100)
    point = (await cluster.replicas())[0]["copy"]
    with cluster.patch.context() as patch:
        patch.setattr(CopyKeeper, "settle", AsyncMock())
        await migrate(cluster, "n2")
        await cluster.write(100, 9)
        await cluster.run_replication(100)
        await cluster["n2"].kill()
    await cluster.take_over("n1")
    await cluster["n2"].boot()
    await cluster.run_replication(100)
    assert await cloned(cluster, point) == 8


async def test_an_earlier_replica_in_the_guests_disks_is_called_so_and_leads_to_the_timeline(three_nodes):
    cluster = three_nodes
    await cluster.create(100, scsi0=LOCAL, start=1)
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": 3})
    for byte in (1, 2):
        await cluster.write(100, byte)
        await cluster.run_replication(100)
    await migrate(cluster, "n2")
    row, *_ = await cluster.call("GET", f"{cluster.vm(100)}/snapshot")
    assert row["description"].startswith("Earlier replica of replication job 100-0")
    with pytest.raises(KvorumError, match="lies in the disks of VM 100 itself; use 'qm timeline 100'"):
        await cloned(cluster, row["name"].removeprefix("replica-"))


@pytest.mark.parametrize("step", ["run", "deletion"])
async def test_a_passing_error_of_a_storage_takes_no_disk_from_the_points_in_old_disks(three_nodes, step):
    nodes, real = three_nodes, DirectoryStorage.size
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL, scsihw="virtio-scsi-pci", start=1)
    await nodes.write(100, 8, "scsi1")
    await nodes.replicate(100, "n2")
    await nodes.call("PUT", "/cluster/replication/100-0", {"points": 9})
    point = min((await points(nodes)).items())[1]
    await migrate(nodes, "n2")
    await power(nodes, "stop")
    detached = nodes.config(100).disks["scsi1"].volume
    await nodes.run("POST", f"{nodes.vm(100)}/config", {"delete": "scsi1"})
    await nodes.run_replication(100)
    await nodes["n2"].kill()
    await nodes.take_over("n1")
    await nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})  # only the test starts a run
    await nodes["n2"].boot()
    await nodes["n2"].service(LastStates).secure(100)
    (state,) = (each for each in await nodes["n2"].service(LastStates).of(100) if each.points)
    assert [each.disks["scsi1"] for each in state.points if each.id == point] == [str(detached)]

    async def size(self, volume):
        if volume == detached:
            raise StorageError("storage 'local' does not answer")
        return await real(self, volume)

    async def take_step():
        if step == "run":
            await nodes.call("PUT", "/cluster/replication/100-0", {"disable": 0})
            await nodes.run_replication(100)
        elif state.id in [each.id for each in await nodes["n2"].service(LastStates).of(100)]:
            await nodes.run("DELETE", "/kvorum/copies/100", {"copy": state.snapshot, "node": "n2"})

    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(KvorumError, TaskFailed):
        patch.setattr(DirectoryStorage, "size", size)
        await take_step()
    await take_step()
    assert await cloned(nodes, point, "scsi1") == 8
