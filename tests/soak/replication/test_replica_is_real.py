"""Tests that each restore point holds a state that the disk really had, and that no run destroys one."""

from __future__ import annotations

import itertools
import subprocess
import threading

import depth
import pytest
from permits import ANYTHING
from replica_bytes import MIB, content, image, pattern, record, start, state, write
from snapshot_histories import add_kinds
from three_nodes import ThreeNodes, until

from kvorum.core.ids import VolumeId
from kvorum.guests.operations.rate import RateLimiter
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages
from kvorum.storage.blocks.nbd import NbdError

SLOW_KINDS = ("thin", "tank") if depth.SOAK else ()


async def test_a_restore_of_the_wrong_backup_leaves_all_restore_points(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(200, scsi0=f"local:{8 / 1024},format=qcow2")
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 200, "storage": "local"})
    (backup,) = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    await start(cluster)
    await write(cluster, 1, 0)
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": 4})
    await write(cluster, 2, 1)
    await cluster.run_replication(100)
    before = record(cluster)
    await cluster.run("POST", "/nodes/n1/qemu/100/status/stop")

    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 100, "force": 1, "archive": backup["volid"]})
    replicas = cluster["n2"].service(Receiver).replicas
    await until(lambda: (new := replicas.read("100-0")) and new.uuid != before.uuid and new.points)

    assert await content(cluster) == pattern()
    kept = [await content(cluster, point, "100-900") for point in record(cluster, "100-900").points]
    assert kept[-1] == pattern(1, 2)
    assert pattern(1) in kept
    await until(
        lambda: "are kept" in str(cluster["n1"].service(Runner).status("100-0").get("kvorum-trouble"))
    )


async def two_runs(cluster: ThreeNodes, storage: str = "local", points: int = 1) -> bytes:
    """Replicate the bytes 1 and then 2, and write 3. Returns the replica's image after the first run."""
    cluster.patch.setattr("kvorum.replication.jobs.following.QUIET_S", 3600)  # only the test starts runs
    if storage != "local":
        await add_kinds(cluster)
    await start(cluster, storage)
    await write(cluster, 1, 0)
    await cluster.replicate(100, "n2")
    await cluster.call("PUT", "/cluster/replication/100-0", {"points": points})
    saved = (await image(cluster)).read_bytes()
    await write(cluster, 2, 1)
    await cluster.run_replication(100)
    await write(cluster, 3, 2)
    return saved


@pytest.mark.parametrize("is_image", [True, False])
async def test_a_target_that_returns_with_another_file_is_mended(
    three_nodes: ThreeNodes, is_image: bool
) -> None:
    cluster, saved = three_nodes, await two_runs(three_nodes)
    path = await image(cluster)
    current = path.read_bytes()
    for data in (saved if is_image else b"x" * len(saved), current, saved if is_image else b"x" * len(saved)):
        path.write_bytes(data)
        await cluster["n2"].restart_daemon()
        await until(lambda data=data: state(cluster).usable == (data is current))

    log = (await cluster.run_replication(100)).log
    assert await content(cluster) == pattern(1, 2, 3)
    assert "lost 1 of its replicas" in log and state(cluster).usable
    assert ("sending 2.0 of 8.0 MiB (differences)" if is_image else "(whole)") in log
    assert len(cluster["n2"].images()) == 1


@pytest.mark.parametrize("storage", ["fast", *SLOW_KINDS])
async def test_a_storage_that_has_gone_back_in_time_is_noticed(three_nodes: ThreeNodes, storage: str) -> None:
    cluster = three_nodes
    await two_runs(cluster, storage, points=2)
    await image(cluster)
    first, second = record(cluster).points
    volume = VolumeId.parse(first.disks["scsi0"])
    kind = cluster["n2"].service(Storages).of(volume)
    await kind.delete_snapshot(volume, second.snapshot, ANYTHING)
    await kind.rollback(volume, first.snapshot, ANYTHING)
    await cluster["n2"].restart_daemon()
    await until(lambda: state(cluster).at == first.at)

    assert "(differences)" in (await cluster.run_replication(100)).log
    assert [await content(cluster, each) for each in record(cluster).points] == [pattern(1), pattern(1, 2, 3)]


@pytest.mark.parametrize("storage", ["local", "fast", *SLOW_KINDS])
async def test_other_data_beside_intact_snapshots_gets_into_no_restore_point(
    three_nodes: ThreeNodes, storage: str
) -> None:
    cluster = three_nodes
    await two_runs(cluster, storage)
    format = "qcow2" if storage == "local" else "raw"
    command = ["qemu-io", "-f", format, "-c", "write -P 9 1M 4M", await image(cluster)]
    subprocess.run(command, check=True, capture_output=True)
    await cluster["n2"].restart_daemon()

    assert "sending 1.0 of 8.0 MiB (changes)" in (await cluster.run_replication(100)).log
    assert await content(cluster) == pattern(1, 2, 3)


@pytest.mark.parametrize(
    "fault", ["n2 crashes", *(("n1 crashes", "n1 restarts", "n2 restarts") * depth.SOAK)]
)
async def test_an_interrupted_first_copy_sends_only_the_rest(three_nodes: ThreeNodes, fault: str) -> None:
    cluster, pieces, is_half, may_end = three_nodes, itertools.count(), threading.Event(), threading.Event()

    def wait(limiter: RateLimiter, size: int) -> None:
        if next(pieces) == 4:
            is_half.set()
            may_end.wait()
            raise NbdError("the copy was interrupted")

    cluster.patch.setattr("kvorum.storage.blocks.copier.FLUSH_S", 0.0)
    cluster.patch.setattr(RateLimiter, "wait", wait)
    await start(cluster)
    await write(cluster, 1, 0, 7)
    job = {"id": "100-0", "type": "local", "target": "n2", "schedule": "2099-1-1"}
    await cluster.call("POST", "/cluster/replication", job)
    try:
        await until(is_half.is_set)
        await write(cluster, 2, 0)
        node = cluster[fault.split()[0]]
        if "crashes" in fault:
            await node.kill()
            await node.boot()
        else:
            await node.restart_daemon()
    finally:
        may_end.set()
    await until(lambda: state(cluster).usable)
    assert await content(cluster) == pattern(2, 1, 1, 1, 1, 1, 1)
    assert record(cluster).points[0].sent_bytes == 4 * MIB


@pytest.mark.parametrize("by", ["hot-plug", "start"])
async def test_a_volume_that_another_vm_writes_is_not_up_to_date(three_nodes: ThreeNodes, by: str) -> None:
    cluster, other = three_nodes, "/nodes/n1/qemu/320"
    await cluster.create(100, scsi0=f"local:{8 / 1024},format=qcow2")
    await cluster.create(320, scsihw="virtio-scsi-pci")
    attach = {"scsi0": cluster.config(100).disks["scsi0"].file}
    await (
        cluster.call("PUT", f"{other}/config", attach)
        if by == "start"
        else cluster.run("POST", f"{other}/status/start")
    )
    await cluster.replicate(100, "n2")
    assert state(cluster).loses_nothing

    await (
        cluster.run("POST", f"{other}/status/start")
        if by == "start"
        else cluster.call("PUT", f"{other}/config", attach)
    )
    assert state(cluster).state == "behind"
    await write(cluster, 5, 0, vmid=320)
    await until(lambda: "VM 320 is running and can write to 'local:100/" in state(cluster).text())
    assert await content(cluster) == pattern() and state(cluster).state == "behind"

    await cluster.run("POST", f"{other}/status/stop")
    await until(lambda: state(cluster).loses_nothing)
    assert await content(cluster) == pattern(5)
