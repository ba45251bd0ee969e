"""Tests that replication carries a guest's snapshots, and that the guest has them after a failover.

btrfs, ZFS and LVM are stand-ins here. KVORUM_SOAK=1 tries more histories.
"""

from __future__ import annotations

import asyncio
import random
import re
import threading

import depth
import pytest
from snapshot_histories import BLOCK, KINDS, MIB, Guest, add_kinds, tool
from three_nodes import DEADLINE_S, Task, TaskFailed, ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.recovery import DaemonLog
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.registry import config_path
from kvorum.guests.operations.migration import differences
from kvorum.guests.operations.point_in_time import PointsInTime, running
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records.config import FILE as JOBS
from kvorum.replication.records.config import jobs
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.replicas import Replicas
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages

DISK = f"local:{1 / 256},format=qcow2"


@pytest.fixture
async def cluster(three_nodes: ThreeNodes) -> ThreeNodes:
    three_nodes.patch.setattr("kvorum.replication.jobs.following.QUIET_S", 3600)  # only the tests start runs
    return three_nodes


def replica(cluster: ThreeNodes, node: str = "n2") -> Replica:
    return cluster[node].service(Receiver).replicas.read("100-0")


def held(cluster: ThreeNodes, node: str = "n2") -> set[str]:
    return {name for labels in replica(cluster, node).snapshots.values() for name in labels}


def sent_bytes(task: Task) -> float:
    return sum(float(number) for number in re.findall(r"(?:sent|sending) ([\d.]+)", task.log)) * MIB


async def lacks(cluster: ThreeNodes) -> str:
    [row] = [row for row in await cluster.call("GET", "/kvorum/copies/100") if row["kind"] == "replica"]
    return row["lacks"]


async def losses(cluster: ThreeNodes) -> str:
    [row] = [row for row in await cluster.call("GET", "/kvorum/cluster/ha/outlook") if row["node"] == "n1"]
    return str(row)


@pytest.mark.parametrize("seed", range(8 if depth.SOAK else 1))
@pytest.mark.parametrize("kind", KINDS)
async def test_a_random_history_survives_a_failover_byte_for_byte(cluster: ThreeNodes, kind: str, seed: int):
    rng, guest = random.Random(f"{kind} {seed}"), await Guest(await add_kinds(cluster)).create(kind)
    first_run = rng.randrange(3)
    for number in range(5):
        if rng.random() < 0.6 and not cluster.runs_on(100):
            await guest.run("POST", "status/start")
        if number == first_run:
            await cluster.replicate(100, "n2")
        elif number > first_run and rng.random() < 0.6:
            await cluster.run_replication(100)
        for _ in range(2):
            await guest.write(rng.choice((0, 1, 2, 3)), rng.randrange(1, len(guest.present) // BLOCK - 8), 8)
        name = rng.choice(sorted({"a1", "b2", "c3", "d4", "e5"} - guest.snapshots.keys()))
        await guest.snapshot(name)
        if rng.random() < 0.3:
            await guest.grow()
        if rng.random() < 0.3:
            await guest.roll_back(name if kind == "tank" else rng.choice([*guest.snapshots]))
        if rng.random() < 0.3:
            await guest.delete(rng.choice([*guest.snapshots]))
    await guest.write(9, 3)
    assert "WARN" not in (await cluster.run_replication(100)).log
    assert "snapshot" not in (await guest.fail_over("n2")).log
    await guest.check()


async def test_each_write_is_sent_once_and_a_deleted_snapshot_goes(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local", start=1)
    await guest.write(1, 1, 32)
    await cluster.replicate(100, "n2")
    for byte, name in enumerate(("one", "two", "three"), 2):
        await guest.write(byte, 8 * byte, 4)
        await guest.snapshot(name)
    assert sent_bytes(await cluster.run_replication(100)) <= 20 * BLOCK * 1.2
    assert held(cluster) == {"one", "two", "three"}
    await guest.delete("one")
    await guest.delete("three")
    await guest.write(7, 1)
    await guest.snapshot("three")
    assert sent_bytes(await cluster.run_replication(100)) <= 2 * BLOCK
    assert held(cluster) == {"two", "three"}
    assert "sent " not in (await cluster.run_replication(100)).log
    await guest.fail_over("n2")
    await guest.check()


async def test_a_failover_loses_only_what_the_replica_lacks_and_the_outlook_says_so(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local", start=1)
    for byte, name in enumerate(("kept", "again", "deleted"), 1):
        await guest.write(byte, 1)
        await guest.snapshot(name)
    await cluster.replicate(100, "n2")
    await cluster.manage(100)
    assert "napshot" not in await losses(cluster) and await lacks(cluster) == ""
    await guest.delete("deleted")
    await guest.delete("again")
    assert "WARN" not in (await guest.run("POST", "snapshot", snapname="again")).log, "the job will send it"
    assert re.findall("Snapshot '(\\w+)' is not in the replica", await losses(cluster)) == ["again"]
    assert await lacks(cluster) == "snapshots"
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100) == "n2" and cluster.ha_state(100) == "started")
    await cluster.call("DELETE", "/cluster/ha/resources/vm:100")
    await guest.check()


@pytest.mark.parametrize("has_it", [False, True])
async def test_the_cluster_log_names_the_snapshots_that_a_failover_has_lost(
    cluster: ThreeNodes, has_it: bool
):
    """A run may fall between a snapshot's deletion and its retaking."""
    guest = await Guest(cluster).create("local", start=1)
    for name in ("kept", "again"):
        await guest.snapshot(name)
    await guest.delete("again")
    await cluster.replicate(100, "n2")
    await guest.snapshot("again")
    await cluster.manage(100)
    if has_it:
        await cluster.run_replication(100)
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100) == "n2" and cluster.ha_state(100) == "started")
    async with asyncio.timeout(DEADLINE_S):
        awaited = "vm:100 continues from its replica" if has_it else "vm:100: it has lost"
        while awaited not in (log := str(await cluster.call("GET", "/cluster/log", on="n2"))):
            await asyncio.sleep(0.1)
    assert re.findall(r"vm:100: it has lost the snapshot \W+(\w+)", log) == ([] if has_it else ["again"])
    assert set(tree.snapshots(cluster.config(100))) >= ({"kept", "again"} if has_it else {"kept"})


async def test_a_new_snapshot_starts_a_run(three_nodes: ThreeNodes):
    guest = await Guest(three_nodes).create("local", start=1)
    await three_nodes.replicate(100, "n2")
    await guest.snapshot("one")
    await until(lambda: held(three_nodes) == {"one"})


async def test_memory_a_detached_disk_and_the_state_disks_are_kept(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local", scsi1=DISK, tpmstate0="local:1,version=v2.0")
    contents = {}
    for byte, name in enumerate(("one", "two"), 1):
        await guest.write(byte, 1)
        for key in ("scsi1", "tpmstate0"):
            image = cluster.image("n1", cluster.config(100).disks[key].volume)
            await tool("qemu-io", "-f", image.suffix[1:], "-c", f"write -P {byte} 64k 4k", image)
        await guest.snapshot(name)
        contents[name] = byte
    await guest.add_memory("one", b"memory")
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"delete": "scsi1"})
    await cluster.replicate(100, "n2")
    assert "sent " not in (await cluster.run_replication(100)).log
    await guest.fail_over("n2")
    assert await guest.take_memory("one") == b"memory"
    for name, byte in contents.items():
        await guest.roll_back(name)
        assert (cluster.read(100, "scsi1"), cluster.read(100, "tpmstate0")) == (byte, byte)
    await guest.check()


async def test_a_deleted_snapshot_s_memory_leaves_the_replica(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local")
    await guest.snapshot("one")
    await guest.add_memory("one", b"memory")
    await cluster.replicate(100, "n2")
    assert len(cluster["n2"].images()) == 2
    await guest.delete("one")
    await cluster.run_replication(100)
    assert len(cluster["n2"].images()) == 1 and not held(cluster)
    await guest.snapshot("two")
    await guest.add_memory("two", b"memory")
    await cluster.run_replication(100)
    await cluster.call("DELETE", "/cluster/replication/100-0")
    await until(lambda: not cluster["n2"].images() and not jobs(cluster.store))


@pytest.mark.parametrize("start", [False, True])
async def test_a_migration_to_the_replica_and_back_sends_only_the_difference(
    cluster: ThreeNodes, start: bool
):
    guest = await Guest(cluster).create("local", start=start)
    for byte, name in enumerate(("one", "two"), 1):
        await guest.write(byte, 1, 32)
        await guest.snapshot(name)
    await guest.add_memory("one", b"memory")
    await cluster.replicate(100, "n2")
    for source, target in (("n1", "n2"), ("n2", "n1")):
        await guest.write(7 + len(target), 40)
        task = await guest.migrate(target)
        assert (
            task.status == "OK" and "only changes are sent" in task.log and "snapshots took" not in task.log
        )
        assert sent_bytes(task) <= 2 * BLOCK
        assert held(cluster, source) == {"one", "two"} and len(cluster[source].images()) == 2
        await guest.arrived()
    await guest.fail_over("n2")
    assert await guest.take_memory("one") == b"memory"
    await guest.check()


async def test_a_returned_node_keeps_its_snapshots_and_the_lost_one_whose_name_is_used_again(
    cluster: ThreeNodes,
):
    guest = await Guest(cluster).create("local", start=1)
    await guest.write(1, 1, 32)
    for name in ("kept", "deleted"):
        await guest.snapshot(name)
    await guest.add_memory("kept", b"memory")
    await cluster.replicate(100, "n2")
    await guest.snapshot("lost")
    await guest.fail_over("n2")
    del guest.snapshots["lost"]
    await guest.delete("deleted")
    await cluster["n1"].boot()
    assert sent_bytes(await cluster.run_replication(100)) == 0 and held(cluster, "n1") == {"kept"}
    await guest.write(2, 1)
    await guest.snapshot("lost")
    await cluster.run_replication(100)
    [state] = await cluster["n1"].service(LastStates).of(100)
    old = VolumeId.parse(state.volumes["scsi0"])
    assert "lost" in await cluster["n1"].service(Storages).of(old).snapshots(old)
    await guest.fail_over("n1")
    assert await guest.take_memory("kept") == b"memory"
    await guest.check()


@pytest.mark.parametrize("step", range(1, 9, 1 if depth.SOAK else 3))
async def test_a_run_that_fails_among_older_snapshots_spoils_no_later_run(
    cluster: ThreeNodes, step: int, monkeypatch
):
    guest, change, calls = await Guest(cluster).create("local", start=1), Replicas.change, []
    for byte, name in enumerate(("one", "two"), 1):
        await guest.write(byte, 1, 8)
        await guest.snapshot(name)
    await guest.write(3, 1, 8)

    async def failing(*arguments):
        calls.append(volume := await change(*arguments))
        if len(calls) == step:
            raise KvorumError("no space")
        return volume

    with monkeypatch.context() as patch:  # a replica that an earlier release has made without snapshots
        patch.setattr("kvorum.replication.records.carried.wanted", lambda *_: {})
        await cluster.replicate(100, "n2")
        assert not held(cluster)
    with monkeypatch.context() as patch, pytest.raises(TaskFailed, match="no space"):
        patch.setattr(Replicas, "change", failing)
        await cluster.run_replication(100)
    if step % 2:
        await guest.delete("one")
        await guest.delete("two")
    await cluster.run_replication(100)
    await guest.fail_over("n2")
    await guest.check()


async def test_a_snapshot_can_be_deleted_while_it_is_sent(cluster: ThreeNodes, monkeypatch):
    guest, loop, reached = (
        await Guest(cluster).create("local", start=1),
        asyncio.get_running_loop(),
        asyncio.Event(),
    )
    await cluster.replicate(100, "n2")
    for byte, name in enumerate(("one", "two"), 1):
        await guest.write(byte, 1, 8)
        await guest.snapshot(name)

    def stalled(*arguments):
        loop.call_soon_threadsafe(reached.set)
        arguments[-1].stop.wait()

    with monkeypatch.context() as patch:
        patch.setattr(differences, "copy", stalled)
        run = asyncio.create_task(cluster.run_replication(100))
        await reached.wait()
    await guest.delete("one")
    await asyncio.gather(run, return_exceptions=True)
    await cluster.run_replication(100)
    await guest.fail_over("n2")
    await guest.check()


async def test_a_cancelled_run_closes_its_scratch_file(cluster: ThreeNodes, monkeypatch):
    await Guest(cluster).create("local", start=1)
    make, files, cancelled = running._scratch_file, [], threading.Event()

    def slow(*arguments):
        files.append(make(*arguments))
        cancelled.wait()
        return files[-1]

    async def read() -> None:
        async with cluster["n1"].service(PointsInTime).take(100, "a test", DaemonLog()):
            pass

    monkeypatch.setattr(running, "_scratch_file", slow)
    reading = asyncio.create_task(read())
    await until(lambda: files)
    reading.cancel()
    cancelled.set()
    await asyncio.wait({reading})
    assert files[0].closed


async def test_a_snapshot_that_the_disk_lacks_does_not_stop_the_replication(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local")
    await guest.snapshot("good")
    config = cluster.config(100)
    bad = {"scsi0": config.disks["scsi0"].file, "vmstate": "local:100/vm-100-state-bad.raw"}
    await cluster.store.write(config_path("n1", 100), config.document.with_section("bad", bad, "").render())
    await cluster.replicate(100, "n2")
    await guest.grow()
    await guest.write(1, 100)
    assert "WARN: snapshot 'bad' is not replicated" in (await cluster.run_replication(100)).log
    assert "snapshot 'bad' is not in the replica" in (await guest.fail_over("n2")).log
    await guest.check()


async def test_the_status_has_the_warnings_of_a_job_until_a_run_has_none(cluster: ThreeNodes):
    async def trouble() -> str:
        [row] = await cluster.call("GET", "/nodes/n1/replication")
        assert "error" not in row
        return row.get("kvorum-trouble", "")

    await Guest(cluster).create("local")
    config = cluster.config(100)
    bad = config.document.with_section("bad", {"scsi0": config.disks["scsi0"].file}, "")
    await cluster.store.write(config_path("n1", 100), bad.render())
    await cluster.replicate(100, "n2")
    assert (warning := await trouble()).startswith("job 100-0: snapshot 'bad' is not replicated")
    await cluster.call("PUT", "/cluster/replication/100-0", {"schedule": "*:*:0/1"})
    await until(lambda: "its replica has everything" in str(cluster["n1"].service(Runner).log("100-0")))
    assert await trouble() == warning, "a run that skips a stopped guest mends nothing"
    await cluster.store.write(JOBS, f"{cluster.store.read(JOBS).text.rstrip()}\n\trate fast\n")
    assert warning in await trouble() and "fast" in await trouble(), "an error in the file is shown too"
    await cluster.call("PUT", "/cluster/replication/100-0", {"delete": "rate"})
    await cluster.store.write(config_path("n1", 100), config.document.render())
    await cluster.run_replication(100)
    assert await trouble() == ""


async def test_restore_points_stay_apart_and_a_shared_disk_keeps_its_snapshot(cluster: ThreeNodes):
    guest = await Guest(cluster).create("local", scsi1=DISK.replace("local", "shared"), start=1)
    await cluster.write(100, 1, "scsi1")
    await guest.snapshot("replica-of-mine")
    await cluster.write(100, 2, "scsi1")
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": 2})
    await cluster.run_replication(100)
    await guest.fail_over("n2")
    older, newer = sorted(tree.restore_points(cluster.config(100)).values(), key=lambda point: point.parent)
    assert (older.parent, newer.parent) == ("", older.name)
    assert cluster.config(100).text("parent") == "replica-of-mine"
    await guest.roll_back("replica-of-mine")
    assert cluster.read(100, "scsi1") == 1
