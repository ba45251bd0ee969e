"""Builds a guest's history of writes and snapshots on the cluster in one process, and checks it later."""

from __future__ import annotations

import asyncio
import os
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

import fake_subvolumes
import fake_zfs
from three_nodes import Task, ThreeNodes, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.registry import config_path
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.records.config import Job, jobs
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages
from kvorum.storage.kinds.zfspool import storage as zfspool

MIB, BLOCK = 1 << 20, 64 << 10
KINDS = ("local", "fast", "thin", "tank")


async def add_kinds(cluster: ThreeNodes) -> ThreeNodes:
    """Add the storages in ``KINDS``. btrfs, ZFS and LVM are stand-ins, and all nodes see the same pool."""
    root = cluster.root
    fake_subvolumes.install(cluster.patch)
    fake_zfs.install(root / "zfs", cluster.patch, "tank")
    cluster.patch.setattr(zfspool, "CONTROL_DEVICE", root / "none")
    entries = (
        f"btrfs: fast\n\tpath {root}/NODE/state/fast\n\tcontent images\n\n"
        f"zfspool: tank\n\tpool tank\n\tmountpoint {root}/zfs/tank\n\tcontent images\n"
    )
    await cluster.store.write("storage.cfg", f"{cluster.store.read('storage.cfg').text}\n{entries}")
    await cluster.add_lvm()
    return cluster


@dataclass
class Guest:
    """VM 100, and what its disk must contain."""

    cluster: ThreeNodes
    present: bytearray = field(default_factory=lambda: bytearray(4 * MIB))
    snapshots: dict[str, bytes] = field(default_factory=dict)
    written: int = 0

    async def create(self, storage: str, **settings: object) -> Guest:
        format = "qcow2" if storage in ("local", "shared") else "raw"
        await self.cluster.create(100, scsi0=f"{storage}:{1 / 256},format={format}", **settings)
        return self

    async def run(self, verb: str, path: str, **parameters: object) -> Task:
        return await self.cluster.run(verb, f"{self.cluster.vm(100)}/{path}", parameters)

    async def write(self, byte: int, block: int, blocks: int = 1) -> None:
        node, command = (
            self.cluster[self.cluster.node_of(100)],
            f"write -P {byte} {block * BLOCK} {blocks * BLOCK}",
        )
        if (guest := node.service(GuestManager).running(100)) is not None:
            line = {"command-line": f'qemu-io -d scsi0 "{command}"'}
            assert not (await guest.monitor.execute("human-monitor-command", line)).strip()
        else:
            volume = self.cluster.config(100).disks["scsi0"].volume
            async with node.service(Storages).volumes.open(volume, "a test") as disk:
                await tool("qemu-io", "-f", disk.format, "-c", command, disk.path)
        self.present[block * BLOCK : (block + blocks) * BLOCK] = bytes([byte]) * blocks * BLOCK
        self.written += blocks * BLOCK

    async def snapshot(self, name: str, **options: object) -> None:
        await self.run("POST", "snapshot", snapname=name, **options)
        self.snapshots[name] = bytes(self.present)

    async def roll_back(self, name: str) -> None:
        await self.run("POST", f"snapshot/{name}/rollback")
        self.present = bytearray(self.snapshots[name])

    async def delete(self, name: str) -> None:
        await self.run("DELETE", f"snapshot/{name}")
        del self.snapshots[name]

    async def grow(self) -> None:
        await self.run("PUT", "resize", disk="scsi0", size="+4M")
        self.present += bytes(4 * MIB)

    async def migrate(self, target: str = "n2", **options: object) -> Task:
        return await self.run(
            "POST", "migrate", target=target, online=1, **{"with-local-disks": 1}, **options
        )

    async def arrived(self) -> None:
        """Wait until the guest's node has cleaned up its former replica, and its jobs have had their runs."""
        cluster, node = self.cluster, self.cluster[self.cluster.node_of(100)]

        def is_settled(job: Job) -> bool:
            if job.target == node.name or node.service(Receiver).replicas.read(job.id) is not None:
                return False
            return job.disabled or job.removing or not node.service(Runner).is_due(job.id)

        await until(lambda: all(is_settled(job) for job in jobs(cluster.store).values() if job.vmid == 100))

    async def fail_over(self, target: str) -> Task:
        """Cut the power of the guest's node, and switch the guest to its replica on ``target``."""
        await self.cluster[self.cluster.node_of(100)].kill()
        return await self.cluster.take_over(target)

    async def add_memory(self, name: str, content: bytes) -> None:
        """Give a snapshot saved memory, because this machine's QEMU may be unable to save any."""
        node, config = self.cluster.node_of(100), self.cluster.config(100)
        memory = self.cluster[node].paths.state / f"vz/images/100/vm-100-state-{name}.raw"
        memory.write_bytes(content)
        os.truncate(memory, 65 * MIB)  # too large for a directory's copied snapshots
        settings = {**tree.snapshot(config, name).settings, "vmstate": f"local:100/{memory.name}"}
        await self.cluster.store.write(
            config_path(node, 100), config.document.with_section(name, settings, "").render()
        )

    async def take_memory(self, name: str) -> bytes:
        """Returns a snapshot's saved memory, and removes it from the snapshot."""
        node, config = self.cluster.node_of(100), self.cluster.config(100)
        snapshot = tree.snapshot(config, name)
        content = self.cluster.image(node, snapshot.memory).read_bytes().rstrip(b"\0")
        settings = {key: value for key, value in snapshot.settings.items() if key != "vmstate"}
        await self.cluster.store.write(
            config_path(node, 100), config.document.with_section(name, settings, "").render()
        )
        return content

    async def check(self) -> None:
        """Compare the present state and each snapshot, newest first, by rolling back to it. Deletes them."""
        await self.arrived()
        await self.run("POST", "status/stop")
        assert tree.snapshots(self.cluster.config(100)).keys() == self.snapshots.keys()
        storages = self.cluster[self.cluster.node_of(100)].service(Storages)
        volume, copy = self.cluster.config(100).disks["scsi0"].volume, self.cluster.root / "copy"
        found = await storages.of(volume).snapshots(volume)
        assert {name for name in found if not name.startswith("last-state-")} == self.snapshots.keys()
        for name in ("", *reversed(self.snapshots)):
            if name:
                await self.roll_back(name)
                await self.run("POST", "status/stop")
                await self.delete(name)
            async with storages.volumes.open(volume, "a test") as disk:
                await tool("qemu-img", "convert", "-f", disk.format, "-O", "raw", disk.path, copy)
            is_equal = copy.read_bytes() == self.present
            assert is_equal, f"the state '{name}' differs"


async def tool(*argv: str | Path) -> None:
    await asyncio.to_thread(subprocess.run, argv, check=True, capture_output=True)


async def volumes(cluster: ThreeNodes, node: str, *storages: str) -> list[str]:
    listings = [await cluster.call("GET", f"/nodes/{node}/storage/{name}/content") for name in storages]
    return [row["volid"] for rows in listings for row in rows]
