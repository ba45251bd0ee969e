"""Tests the operations on a guest with a synchronous replica, on three nodes in one process."""

from __future__ import annotations

import asyncio
import json
import subprocess
import time

import pytest
from sync_world import JOB, KEYS, World, world_fixture  # noqa: F401
from three_nodes import until

from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.replication.transfer.target import Receiver


async def test_a_trim_frees_space_on_both_nodes(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = world.cluster
    await world.create(scsi2="local:0.0625,format=qcow2,discard=on", agent="1,freeze-fs-on-backup=0")
    assert any("--trim" in warning for warning in await world.add_job())
    await world.operate("POST", "status/start")
    session, manager = await world.in_sync(), cluster["n1"].service(GuestManager)

    trimmed = asyncio.Event()

    async def request(command: str) -> None:
        line = {"command-line": f'qemu-io -d scsi2 "{command}"'}
        await manager.require_running(100).monitor.execute("human-monitor-command", line)

    class Agent:
        async def execute(self, command: str, *_: object, **__: object) -> object:
            if command == "guest-fstrim":
                await request("discard 0 64M")
                trimmed.set()
            return {}

    def data_mib() -> list[int]:
        volumes = cluster.config(100).disks["scsi2"].file, world.replica().volumes["scsi2"][0]
        images = (cluster.image(f"n{n}", VolumeId.parse(name)) for n, name in enumerate(volumes, 1))
        maps = (subprocess.check_output(["qemu-img", "map", "-U", "--output=json", path]) for path in images)
        return [sum(part["length"] for part in json.loads(text) if part["data"]) >> 20 for text in maps]

    monkeypatch.setattr(manager, "agent", lambda vmid: Agent())
    for scheduled in (False, True):
        await request("write -P 7 8M 8M")
        await request("flush")
        await world.assert_equal_disks()  # an overlay may have the write, which this merges into the image
        assert data_mib() == [8, 8]
        trimmed.clear()
        if scheduled:
            await cluster.call("PUT", f"/cluster/replication/{JOB}", {"trim": "*:*:0/2"})
            await trimmed.wait()
            await cluster.call("PUT", f"/cluster/replication/{JOB}", {"delete": "trim"})
        else:
            await cluster.call("POST", f"{cluster.vm(100)}/agent/fstrim")
        session = await world.in_sync(after=session)
        await world.assert_equal_disks()
        assert data_mib() == [0, 0]


async def test_each_change_of_the_disks_ends_in_sync_with_equal_bytes(world: World) -> None:
    await world.start(scsihw="virtio-scsi-pci")
    steps: list[tuple[str, str, dict[str, object]]] = [
        ("POST", "config", {"scsi2": "local:0.01,format=qcow2"}),
        ("POST", "move_disk", {"disk": "scsi1", "storage": "local", "format": "qcow2", "delete": 1}),
        ("POST", "snapshot", {"snapname": "plain"}),
        ("POST", "snapshot", {"snapname": "memory", "vmstate": 1}),
        ("PUT", "resize", {"disk": "scsi2", "size": "+1M"}),  # the BIOS counts a unit attention
        ("DELETE", "snapshot/plain", {}),
        ("POST", "config", {"delete": "scsi2"}),
        ("POST", "clone", {"newid": 101, "full": 1}),
        ("POST", "snapshot/memory/rollback", {}),
    ]
    for verb, path, parameters in steps:
        session = world.session
        await world.operate(verb, path, **parameters)
        if "rollback" in path:
            world.witness.flushed = 0
        await world.in_sync(after=session)
        await world.assert_equal_disks()
        assert world.replica().volumes.keys() == world.cluster.config(100).disks.keys()


async def test_an_asynchronous_job_to_a_third_node_runs_in_sync(world: World) -> None:
    cluster = world.cluster
    await world.start()
    session = world.session
    await cluster.replicate(100, "n3", 1)
    await world.witness.sees_writes("n1")
    guest = cluster["n1"].service(GuestManager).require_running(100)
    await guest.pause()
    assert (await cluster.run_replication(100, 1)).log.count("(changes)") == len(KEYS)
    async with (receiver := cluster["n3"].service(Receiver)).exclusive("100-1"):
        for key, (name, _) in receiver.replicas.read("100-1").volumes.items():
            disk = cluster.image("n1", cluster.config(100).disks[key].volume)
            compare = ["qemu-img", "compare", "-U", disk, cluster.image("n3", VolumeId.parse(name))]
            subprocess.run(compare, check=True, capture_output=True)
    await guest.resume()
    assert await world.in_sync() == session
    await world.operate("POST", "migrate", target="n3", online=1, **{"with-local-disks": 1})
    await world.in_sync(after=session)
    await world.assert_equal_disks()


@pytest.mark.parametrize("event", ["failover", "migration"])
async def test_a_rollback_can_be_undone_after_the_replica_has_become_the_disks(
    world: World, event: str
) -> None:
    cluster, live = world.cluster, {"online": 1, "with-local-disks": 1}
    await world.start()
    await cluster.run_replication(100)
    await world.operate("POST", "status/stop")
    await until(lambda: not world.replica().session)
    world.witness.flushed = 0
    back = {"point": world.replica().points[-1].id, "start": 1}
    await cluster.run("POST", f"/kvorum/nodes/n1/replication/{JOB}/rollback", back)
    await world.in_sync()
    (saved,) = (each.snapshot for each in world.replica().points if each.undoes_rollback(time.time()))
    if event == "failover":
        await cluster["n1"].kill()
        await cluster.run("POST", "/kvorum/copies/100/recover", {"copy": JOB, "source-is-off": 1})
        await cluster["n1"].boot()
    else:
        await world.operate("POST", "migrate", target="n2", **live)
    assert saved in tree.snapshots(cluster.config(100))
    await world.in_sync()
    await cluster.run_replication(100)
    await world.in_sync()
    await world.assert_equal_disks()
    await world.operate("POST", "migrate", target="n1", **live)
    await world.in_sync()
    await world.operate("POST", f"snapshot/{saved}/rollback")
    assert cluster.config(100).text("parent") == saved
