"""Two in-process nodes with a replication job, and a guest whose disks the test writes to."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Mapping

import msgspec
from guests_world import Lines, World
from typical_hardware import CONTROLLER, disk_options

import kvorum
from kvorum.api.declaration import Peers, plain, to_json
from kvorum.core.errors import Unreachable
from kvorum.core.features import own_advertised, render_version_file, version_file_path
from kvorum.core.ids import VolumeId
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.recovery import Recoveries
from kvorum.replication.methods.receiving import point_rows
from kvorum.replication.records.config import jobs
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.source import Sender, Sent
from kvorum.replication.transfer.target import Receiver, Request

MIB = 1 << 20
KEYS = ("scsi0", "scsi1")
UUID = "6e7c2b1a-7f3d-4f0e-9c55-0d1b6a3f8e21"


class DirectPeers(Peers):
    """Calls the target's receiver directly. The call named in ``gone_at`` raises ``Unreachable``."""

    def __init__(self, receiver: Receiver, inventory: Inventory | None = None) -> None:
        self.receiver, self.inventory = receiver, inventory
        self.gone_at = ""

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None,
        *, timeout: float = 10.0,
    ) -> object:  # fmt: skip
        job, action = path.split("/")[-2:]
        values = dict(parameters or {})
        if action == "holding" and self.inventory is not None:
            return as_json(await self.inventory.holding(int(job)))
        if action in (self.gone_at, "holding"):
            raise Unreachable(f"node '{node}' can't be reached")
        if action == "begin":
            request = msgspec.json.decode(str(values["request"]), type=Request)
            return as_json(await self.receiver.begin(request))
        if action == "record":
            async with self.receiver.exclusive(job):
                return as_json(self.receiver.replicas.read(job))
        if action == "newest":
            replica = self.receiver.replicas.read(job)
            return replica.newest.id if replica and replica.newest else ""
        if action == "points":
            return as_json(point_rows(self.receiver.replicas.read(job)))
        if action == "complete":
            values["keep_point"] = values.pop("beside")
        method = (
            self.receiver.serve_point
            if action == "show"
            else getattr(self.receiver, action.replace("-", "_"))
        )
        return as_json(await method(job, **values))


def as_json(value: object) -> object:
    """Returns ``value`` as a client would receive it from the API."""
    return json.loads(to_json(plain(msgspec.to_builtins(value))))


class Replication:
    """VM 100 on n1 with two disks, and a job that replicates it to n2."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.source, target = world.nodes["n1"], world.nodes["n2"]
        self.receiver = target.services.get(Receiver)
        self.replicas = self.receiver.replicas
        self.peers = self.source.peers = DirectPeers(self.receiver, target.services.get(Inventory))
        self.points, self.sender = self.source.points, self.source.services.get(Sender)
        self.log = Lines()

    async def setup(self) -> None:
        lines = ["memory: 32", "vga: none", f"scsihw: {CONTROLLER}", f"smbios1: uuid={UUID}"]
        lines.append(f"vmgenid: {UUID}")
        for node in self.world.nodes:
            await self.world.shared.write(
                version_file_path(node), render_version_file(own_advertised(kvorum.__version__))
            )
        storage = self.source.storages.get("local")
        for key, format in zip(KEYS, ("qcow2", "raw"), strict=True):
            volume = await storage.allocate(100, 16 * MIB, format)
            command = ["qemu-io", "-f", format, "-c", "write -P 1 0 4M", str(storage.path(volume))]
            subprocess.run(command, check=True, capture_output=True)
            lines.append(f"{key}: {volume},{disk_options(self.source.manager.starter.facts)},size=16M")
        await self.world.shared.write("nodes/n1/qemu-server/100.conf", "\n".join(lines) + "\n")
        await self.world.shared.write("replication.cfg", "local: 100-0\n\ttarget n2\n")

    async def run(self) -> Sent:
        """Run the job, and wait until its expired restore points are removed.

        qemu-img can't read the volumes during the removal.
        """
        sent = await self.sender.run(jobs(self.source.store)["100-0"], self.log)
        await self.idle()
        return sent

    async def idle(self) -> None:
        """Waits for the clean-up after the last run. The volumes stay open."""
        async with self.receiver.exclusive("100-0", while_served=True):
            return

    async def settled(self) -> None:
        """Waits for the clean-up after the last run, and until the volumes are closed."""
        async with self.receiver.exclusive("100-0"):
            return

    async def close(self) -> None:
        """Ends the sender's and the receiver's processes."""
        await self.sender.close()
        await self.receiver.close()

    async def take_over(self) -> None:
        """Makes n2 take over the guest, as after the loss of n1."""
        recoveries, store = self.world.nodes["n2"].services.get(Recoveries), self.world.shared
        before, changed = store.membership, msgspec.structs.replace
        members = tuple(changed(member, online=member.name != "n1") for member in before.members)
        store.set_membership(changed(before, members=members))
        try:
            copy = await recoveries.find(100, job="100-0")
            await recoveries.use(100, copy, confirmed=True, who="root@pam", log=self.log)
        finally:
            store.set_membership(before)

    async def write(self, byte: int, at_mib: int) -> None:
        monitor = self.source.manager.require_running(100).monitor
        for key in KEYS:
            command = f'qemu-io -d {key} "write -P {byte} {at_mib}M 1M"'
            assert not (await monitor.execute("human-monitor-command", {"command-line": command})).strip()

    def generation(self, node: str = "n1") -> str:
        """Returns the guest's ``vmgenid``."""
        return self.world.nodes[node].manager.registry.config(100).text("vmgenid")

    def replica(self) -> Replica:
        replica = self.replicas.read("100-0")
        assert replica is not None
        return replica

    def holds(self) -> list[list[int]]:
        """Returns a sample of each disk in the newest restore point: the first byte of every MiB."""
        newest, samples = self.replica().newest, []
        assert newest is not None
        for key in KEYS:
            volume = VolumeId.parse(newest.disks[key])
            path, raw = self.world.nodes["n2"].storages.of(volume).path(volume), self.world.root / "whole"
            command = ["qemu-img", "convert", "-U", "-l", newest.snapshot, "-O", "raw", str(path), str(raw)]
            subprocess.run(command, check=True)
            data = raw.read_bytes()
            samples.append([data[at] for at in range(0, len(data), MIB)])
        return samples
