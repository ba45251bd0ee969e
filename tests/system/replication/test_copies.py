"""Tests that a migration to the replication target, and back, sends only the difference."""

from __future__ import annotations

import subprocess
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import guests_world
import pytest
from guests_world import Node, World
from replication_world import KEYS, MIB, DirectPeers, Replication
from skips import require_qemu

from kvorum.api.declaration import TaskLog
from kvorum.core.errors import Conflict
from kvorum.core.guest_errors import GuestError, GuestLocked, MigrationFailed
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.migration.copies import Copy
from kvorum.guests.operations.migration.options import MigrationOptions
from kvorum.guests.operations.migration.source import Migration, Services
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.migration import ReplicaCopies
from kvorum.replication.records.config import jobs
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.target import Receiver


class BothWays(Replication):
    """A replication setup in which the source node n1 can also receive replicas."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        source = self.source
        self.at_source = source.services.get(Receiver)
        self.copies = ReplicaCopies(
            source.manager,
            source.storages,
            self.points,
            self.sender,
            self.at_source,
            self.run_job,
            source.services.get(CopyKeeper).settle,
            source.services.get(Inventory).survey,
            lambda vmid: "",
        )

    async def run_job(self, id: str, log: Callable[[str], None], *, extra: bool = False) -> None:
        await self.run()

    async def migrate(self, *, online: bool) -> None:
        node, options = self.source, MigrationOptions(100, "n2", online=online, with_local_disks=True)
        parts = Services(node.manager, node.storages, self.world.peers, node.unfinished, self.copies)
        await Migration(parts, options, self.log).run()

    async def run_back(self) -> int:
        """Runs the job from n2 to n1. Returns the number of bytes sent."""
        node = self.world.nodes["n2"]
        sender, node.peers = node.services.get(Sender), DirectPeers(self.at_source)
        await node.services.get(CopyKeeper).settle(100)
        try:
            return (await sender.run(jobs(node.store)["100-0"], self.log)).bytes
        finally:
            await sender.close()


@pytest.fixture
async def replication(tmp_path: Path) -> AsyncIterator[BothWays]:
    require_qemu()
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    replication = BothWays(world)
    await replication.setup()
    yield replication
    await replication.close()
    await replication.at_source.close()
    await world.close()


def bytes_of(node: Node, root: Path) -> list[list[int]]:
    """Returns the first byte of each MiB of each of the guest's disks."""
    first_bytes = []
    for key in KEYS:
        volume = node.manager.registry.config(100).disks[key].volume
        # Both nodes have the same directory here, so only the copy with another format gets its disk's name.
        assert volume is not None and ("replica" in volume.name) == (key == "scsi0")
        command = ["qemu-img", "convert", "-U", "-O", "raw", str(node.storages.of(volume).path(volume))]
        subprocess.run([*command, str(root / "whole")], check=True)
        data = (root / "whole").read_bytes()
        first_bytes.append([data[at] for at in range(0, len(data), MIB)])
    return first_bytes


@pytest.mark.parametrize("online", [True, False])
async def test_only_the_difference_is_sent_in_both_directions(replication: BothWays, online: bool) -> None:
    target, root = replication.world.nodes["n2"], replication.world.root
    if online:
        await replication.source.manager.start(100)
    await replication.run()
    if online:
        await replication.write(7, at_mib=9)
        written = replication.run_job

        async def and_write(id: str, log: Callable[[str], None], *, extra: bool) -> None:
            await written(id, log)
            await replication.write(8, at_mib=10)  # after the last run

        replication.copies._run = and_write
    await replication.migrate(online=online)
    assert "only changes are sent" in replication.log.text
    if online:
        await target.manager.require_running(100).monitor.execute("stop")
    now = [1] * 4 + [0] * 5 + ([7, 8] if online else [0, 0]) + [0] * 5
    assert bytes_of(target, root) == [now, now]
    # The volumes left at the source become the reverse job's replica. A raw volume is converted.
    replica = replication.at_source.replicas.read("100-0")
    assert replica is not None and set(replica.volumes) == set(KEYS)
    remaining = [path.name for path in root.glob("local/images/100/*") if "replica" not in path.name]
    assert remaining == ["vm-100-disk-1.qcow2"]
    # The new QEMU's dirty bitmap spares a comparison of the disks. It includes the migration's own writes.
    assert await replication.run_back() == (len(KEYS) * MIB if online else 0)
    assert replication.replicas.read("100-0") is None
    assert bytes_of(target, root) == [now, now]
    for disk in target.manager.registry.config(100).disks.values():
        assert disk.volume is not None
        assert not await target.storages.of(disk.volume).snapshots(disk.volume)


async def test_disks_that_were_used_since_the_run_are_copied_in_full(replication: BothWays) -> None:
    await replication.run()
    before = replication.run_job

    async def and_start(id: str, log: Callable[[str], None], *, extra: bool) -> None:
        await before(id, log)
        await replication.source.manager.start(100)
        await replication.source.manager.stop(100)

    replication.copies._run = and_start
    await replication.migrate(online=False)
    assert "copied completely" in replication.log.text
    config = replication.world.nodes["n2"].manager.registry.config(100)
    assert "replica" not in config.document.render()


async def test_the_guest_is_busy_while_a_migration_renews_its_replica(replication: BothWays) -> None:
    gate, before, seen = replication.source.manager.gate, replication.run_job, []

    async def and_ask(id: str, log: Callable[[str], None], *, extra: bool) -> None:
        await before(id, log)
        seen.append(busy.kind if (busy := gate.busy(100)) else None)
        for kind in (Kind.MIGRATE, Kind.SNAPSHOT, Kind.MOVE_DISK):
            with pytest.raises(GuestLocked, match=r"VM 100 is busy \(migrate"):
                gate.check(Operation(kind, 100, Origin.USER))

    replication.copies._run = and_ask
    await replication.migrate(online=False)
    assert seen == [Kind.MIGRATE] and gate.busy(100) is None
    assert "only changes are sent" in replication.log.text


async def test_a_run_before_the_migration_does_not_keep_the_volumes_open(replication: BothWays) -> None:
    await replication.source.manager.start(100)
    renew = replication.copies.renew

    async def and_run(vmid: int, target: str, log: TaskLog) -> Copy | None:
        copy = await renew(vmid, target, log)
        await replication.write(7, at_mib=9)
        await replication.run()
        return copy

    replication.copies.renew = and_run  # type: ignore[method-assign]
    await replication.migrate(online=True)
    assert "only changes are sent" in replication.log.text
    assert replication.world.nodes["n2"].manager.registry.exists(100)


async def test_a_migration_that_fails_leaves_the_guest_and_its_replica(replication: BothWays) -> None:
    await replication.source.manager.start(100)
    await replication.run()
    before = replication.run_job

    async def and_write(id: str, log: Callable[[str], None], *, extra: bool) -> None:
        await before(id, log)
        await replication.write(8, at_mib=10)

    replication.copies._run = and_write
    replication.copies.promote = Mock(side_effect=Conflict("somebody else was first"))
    with pytest.raises(MigrationFailed, match="somebody else was first"):
        await replication.migrate(online=True)
    assert "only changes are sent" in replication.log.text
    assert await replication.source.manager.require_running(100).refresh() == "running"
    newest = replication.replica().newest
    assert newest is not None and replication.holds() == [[1] * 4 + [0] * 12] * 2
    # Data that the target got after its restore point is sent again, as part of the next one.
    await replication.write(9, at_mib=11)
    assert (await replication.run()).bytes == 2 * 2 * MIB
    assert replication.holds() == [[1] * 4 + [0] * 6 + [8, 9] + [0] * 4] * 2


async def test_nothing_is_replicated_for_a_migration_that_qemu_does_not_allow(replication: BothWays) -> None:
    await replication.source.manager.start(100)
    await replication.run()
    monitor = replication.source.manager.require_running(100).monitor
    await monitor.execute("device_add", {"driver": "nvme", "id": "blocker", "serial": "1"})
    replication.copies._run = run_job = AsyncMock()
    with pytest.raises(GuestError, match="QEMU does not allow it"):
        await replication.migrate(online=True)
    run_job.assert_not_called()
