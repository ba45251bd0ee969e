"""Tests that each restore point holds a state that the disk really had, and that no run destroys one."""

from __future__ import annotations

from replica_bytes import content, pattern, record, start, write
from three_nodes import ThreeNodes, until

from kvorum.replication.jobs.runner import Runner
from kvorum.replication.transfer.target import Receiver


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
    await until(lambda: "100-900" in str(cluster["n1"].service(Runner).status("100-0").get("kvorum-trouble")))
