"""Tests that replication reads only what may have changed, and that its replica is right all the same."""

from __future__ import annotations

import os
import re
import shutil
import subprocess

import pytest
from guest_copies import OFF, cloned, copies, power, recover
from replica_bytes import MIB
from sync_world import World, world_fixture  # noqa: F401
from three_nodes import DEADLINE_S, ThreeNodes, until

from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.sync import starts
from kvorum.replication.transfer.target import Receiver
from kvorum.storage.blocks import nbd

DATA_MIB = 64


class Disk:
    """VM 100 with a full disk. It counts what all nodes read."""

    def __init__(self, cluster: ThreeNodes) -> None:
        self.cluster, self.read_bytes, send = cluster, 0, nbd._Connection.send

        def counting(connection, command, offset, length, *rest):
            self.read_bytes += length if command == nbd._READ else 0
            send(connection, command, offset, length, *rest)

        cluster.patch.setattr(nbd._Connection, "send", counting)

    async def create(self, format="qcow2", **job):
        await self.cluster.create(100, scsi0=f"local:{DATA_MIB / 1024},format={format},werror=stop")
        self.write_by_hand(1, 0, DATA_MIB)
        job = {"id": "100-0", "target": "n2", "schedule": "2099-1-1", **job}
        await self.cluster.call("POST", "/cluster/replication", job)
        await self.cluster.run_replication(100)
        await power(self.cluster, "start")
        self.read_bytes = 0

    @property
    def guest(self):
        return self.cluster[self.cluster.node_of(100)].service(GuestManager).require_running(100)

    @property
    def tracker(self):
        return self.cluster[self.cluster.node_of(100)].service(GuestManager).starter.tracker

    @property
    def image(self):
        return self.cluster.image(self.cluster.node_of(100), self.cluster.config(100).disks["scsi0"].volume)

    def write_by_hand(self, byte, at_mib, mib=1):
        command = ["-f", self.image.suffix[1:], "-c", f"write -q -P {byte} {at_mib}M {mib}M", self.image]
        subprocess.run(["qemu-io", *command], check=True)

    async def send(self, *commands):
        for command in commands:
            line = {"command-line": f'qemu-io -d scsi0 "{command}"'}
            assert not (await self.guest.monitor.execute("human-monitor-command", line)).strip()

    async def write(self, byte, at_mib):
        await self.send(f"write -P {byte} {at_mib}M 1M", "flush")

    async def operate(self, verb, path, **parameters):
        await self.cluster.run(verb, f"{self.cluster.vm(100)}/{path}", parameters)

    async def replicates_reading(self, most_mib):
        """Run the job, and check the replica and all reads since the last call."""
        cluster = self.cluster
        await cluster.run_replication(100)
        target = cluster["n3"].service(FreshnessReader).of(100)[0].node
        receiver = cluster[target].service(Receiver)
        async with receiver.exclusive("100-0", while_served=True):
            await receiver.sessions.settle("100-0")
            await receiver.sessions.settle("100-0")
            copy = cluster.image(target, VolumeId.parse(receiver.replicas.read("100-0").volumes["scsi0"][0]))
            subprocess.run(["qemu-img", "compare", "-q", "-U", self.image, copy], check=True)
        assert self.read_bytes <= most_mib * MIB
        self.read_bytes = 0


@pytest.fixture
def disk(three_nodes: ThreeNodes) -> Disk:
    return Disk(three_nodes)


async def test_changes_outlast_orderly_ends_while_the_target_is_away(disk: Disk) -> None:
    cluster = disk.cluster
    await disk.create("raw")
    await cluster["n2"].kill()
    await disk.write(2, 3)
    await power(cluster, "stop")
    await cluster["n1"].kill()
    await cluster["n1"].boot()
    await power(cluster, "start")
    await disk.write(3, 20)
    await cluster["n1"].restart_daemon()
    await disk.write(4, 40)
    await disk.guest.monitor.execute("set-action", {"reboot": "shutdown"})
    await disk.guest.monitor.execute("system_reset")  # like a guest that switches itself off
    await until(lambda: not cluster["n1"].service(GuestManager).running(100))
    await cluster["n2"].boot()
    await disk.replicates_reading(4)
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"description": "stopped"})
    await cluster["n1"].restart_daemon()
    await disk.replicates_reading(0)
    await power(cluster, "start")
    await disk.replicates_reading(0)
    await power(cluster, "stop")
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await cluster["n1"].restart_daemon()
    disk.write_by_hand(5, 50)
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    await power(cluster, "start")
    await disk.replicates_reading(5 * DATA_MIB)
    await copies(cluster, ("replica", "n2"))


async def test_a_power_cut_costs_one_comparison_that_finds_every_write_and_leaves_nothing_behind(
    disk: Disk,
) -> None:
    cluster = disk.cluster
    await disk.create()
    await disk.write(2, 3)
    await disk.replicates_reading(2)
    await disk.operate("PUT", "resize", disk="scsi0", size="+8M")
    await disk.write(3, 20)
    await cluster["n1"].kill()
    disk.write_by_hand(4, 50)  # nothing on the node's system disk knows of this write
    await cluster["n1"].boot()
    await disk.replicates_reading(2 * DATA_MIB + 4)
    await copies(cluster, ("replica", "n2"))


async def test_snapshots_hibernation_and_rollbacks_cost_what_has_changed(world: World) -> None:
    disk, cluster = Disk(world.cluster), world.cluster
    await disk.create(points=3)
    await disk.write(2, 3)
    await disk.operate("POST", "snapshot", snapname="one")
    await disk.write(3, 20)
    await disk.operate("POST", "status/suspend", todisk=1)
    await power(cluster, "start")
    await disk.write(4, 30)
    await disk.replicates_reading(20)
    [point] = await copies(cluster, ("replica", "n2"), kind="replica")
    await disk.write(5, 40)
    await disk.operate("POST", "snapshot/one/rollback")
    await disk.replicates_reading(10)
    await disk.operate("DELETE", "snapshot/one")
    await disk.replicates_reading(0)
    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-0/rollback", {"point": point["copy"]})
    await disk.replicates_reading(24)
    subprocess.run(["qemu-io", "-rU", "-c", "read -q -P 4 30M 1M", disk.image], check=True)


async def test_a_failover_costs_one_comparison_and_an_offline_migration_what_has_changed(disk: Disk) -> None:
    cluster = disk.cluster
    await disk.create()
    await disk.write(2, 3)
    await cluster["n1"].kill()
    await recover(cluster, (await copies(cluster, ("replica", "n2")))[0], **OFF)
    await disk.write(3, 20)
    await cluster["n1"].boot()
    await disk.replicates_reading(2 * DATA_MIB + 4)
    await power(cluster, "stop")
    await disk.operate("POST", "migrate", target="n1")
    await power(cluster, "start")
    await disk.write(4, 40)
    await disk.replicates_reading(2)


@pytest.mark.parametrize("what", ["file", "content", "node"])
async def test_a_primary_that_has_gone_back_leaves_the_replicas_last_point(disk: Disk, what: str) -> None:
    cluster, saved = disk.cluster, disk.cluster.root / "saved"
    await disk.create()
    image, changes = disk.image, cluster["n1"].paths.state / "changes"
    shutil.copytree(changes, saved)
    shutil.copy2(image, saved / "image")
    await cluster.write(100, 7)
    await cluster.run_replication(100)
    if what == "content":  # before a crash, the guest itself might have written the older content
        await power(cluster, "stop")
    await cluster["n1"].kill()
    (shutil.copyfile if what == "content" else os.replace)(saved / "image", image)
    if what == "node":
        shutil.rmtree(changes)
        saved.rename(changes)
    await cluster["n1"].boot()
    await disk.replicates_reading(5 * DATA_MIB)
    [kept] = await copies(cluster, ("last-state", "n2"), kind="last-state")
    assert (cluster.read(100), await cloned(cluster, kept, 101)) == (1, 7)


async def test_a_vm_that_stopped_in_sync_starts_in_sync_and_a_crash_hides_no_write(world: World) -> None:
    disk, cluster = Disk(world.cluster), world.cluster
    cluster.patch.setattr(starts, "JOIN_S", DEADLINE_S)
    await disk.create()
    await cluster.call("PUT", "/cluster/replication/100-0", {"mode": "sync"})
    for waits in (False, True):
        await until(lambda: world.state.session)
        await disk.write(2 + waits, 3)
        await power(cluster, "stop")
        await until(lambda waits=waits: not waits or world.state.is_marked)
        log = (await power(cluster, "start")).log
        assert world.session and re.search(r"(?s)is in sync with node n2.*VM 100 started", log)
    await disk.write(4, 3)
    await disk.replicates_reading(2)
    await disk.write(5, 20)
    await cluster["n1"].kill()
    disk.write_by_hand(6, 21)  # a write that was on its way has reached only this side
    await cluster["n1"].boot()
    await until(lambda: world.state.is_marked)
    await power(cluster, "start")
    await disk.replicates_reading(2 * DATA_MIB + 4)
