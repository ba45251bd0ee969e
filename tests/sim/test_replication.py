"""Tests in random walks that restore points stay complete and correct after any crash.

KVORUM_SEEDS sets the number of walks. The replication target runs the product's code for its records and
decisions, but its volumes are lists of blocks in memory. It may die at any step, and a new daemon then
continues from the stored state.

Between runs, the guest may write, crash, be rolled back, or be replaced by another guest. A crash loses
QEMU's dirty bitmaps. The guest's disks may also be added, removed or resized.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from depth import SOAK

from kvorum.core import durable
from kvorum.core.keep.permit import Permit, Thing
from kvorum.replication.records.indexes import Indexes
from kvorum.replication.records.replica import Point, Replica, Send, send_mode
from kvorum.replication.records.retention import Retention
from kvorum.replication.transfer.messages import Disk
from kvorum.replication.transfer.replicas import Replicas
from kvorum.replication.transfer.volumes import Volumes

SEEDS = int(os.environ.get("KVORUM_SEEDS", "300" if SOAK else "40"))
STEPS = 40


class PowerLost(BaseException):
    """The target has lost power."""


class FakeVolumes(Volumes):
    """Volumes of blocks; ``step`` is called before each change, and may raise ``PowerLost``."""

    def __init__(self, step: Callable[[], None]) -> None:
        self.step = step
        self.blocks: dict[str, list[int]] = {}
        self.kept: dict[tuple[str, str], list[int]] = {}

    async def make(
        self, vmid: int, storage: str, suffix: str, size_bytes: int, reserve: Callable[[str], None], format=""
    ) -> str:
        volume = f"{storage}:{vmid}/{suffix}"
        self.step()
        reserve(volume)
        self.step()
        assert volume not in self.blocks
        self.blocks[volume] = [0] * size_bytes
        return volume

    def takes_replicas(self, storage: str) -> bool:
        return True

    async def exists(self, volume: str) -> bool:
        return volume in self.blocks

    async def size(self, volume: str) -> int:
        raise NotImplementedError

    def rolls_back_freely(self, volume: str) -> bool:
        return True

    async def grow(self, volume: str, size_bytes: int) -> None:
        self.step()
        blocks = self.blocks[volume]
        self.blocks[volume] = blocks + [0] * (size_bytes - len(blocks))

    async def free(self, volume: str, job: str, permit: Permit) -> None:
        permit.check(Thing.of_volume(volume))
        self.step()
        self.blocks.pop(volume, None)
        self.kept = {key: kept for key, kept in self.kept.items() if key[0] != volume}

    async def snapshots(self, volume: str) -> frozenset[str]:
        return frozenset(name for owner, name in self.kept if owner == volume)

    async def snapshot(self, volume: str, name: str) -> None:
        self.step()
        assert (volume, name) not in self.kept
        self.kept[volume, name] = list(self.blocks[volume])

    async def can_roll_back(self, volume: str, name: str) -> bool:
        return True

    async def roll_back(self, volume: str, name: str, permit: Permit) -> None:
        permit.check(Thing.of_content(volume))
        self.step()
        self.blocks[volume] = list(self.kept[volume, name])

    async def delete_snapshot(self, volume: str, name: str, permit: Permit) -> None:
        permit.check(Thing.of_snapshot(volume, name))
        self.step()
        self.kept.pop((volume, name), None)


@dataclass
class Guest:
    """The replicated guest. ``written`` holds the blocks written since each restore point, by disk."""

    identity: str
    disks: dict[str, list[int]]
    written: dict[str, dict[str, set[int]]] = field(default_factory=dict)

    def written_since(self, base: str) -> dict[str, set[int]]:
        """Returns the blocks written since a restore point, by disk. Disks without a bitmap are left out."""
        return self.written.get(base, {})


class Walk:
    """One random walk."""

    def __init__(self, seed: int, folder: Path) -> None:
        self.random = random.Random(seed)
        self.folder = folder
        self.steps_left = -1
        self.volumes = FakeVolumes(self.step)
        self.replicas = Replicas(self.volumes, Indexes(folder))
        self.expected: dict[str, dict[str, list[int]]] = {}
        self.completed: list[str] = []
        self.number = 0
        self.guest = self.new_guest()
        self.sent_too_much = 0

    def step(self) -> None:
        """Count down the steps until the target's simulated crash, and raise ``PowerLost`` at zero."""
        if self.steps_left == 0:
            raise PowerLost
        self.steps_left -= 1

    def new_guest(self) -> Guest:
        self.number += 1
        return Guest(f"guest-{self.number}", {f"scsi{n}": self.new_disk() for n in range(2)})

    def new_disk(self) -> list[int]:
        return [
            self.random.choice((0, self.random.randrange(1 << 30))) for _ in range(self.random.choice((6, 9)))
        ]

    def change(self) -> None:
        """Makes a random change to the guest."""
        guest, choice = self.guest, self.random.random()
        key = self.random.choice(sorted(guest.disks))
        if choice < 0.7:
            at = self.random.randrange(len(guest.disks[key]))
            guest.disks[key][at] = self.random.randrange(1 << 30)
            for written in guest.written.values():
                if key in written:
                    written[key].add(at)
        elif choice < 0.74:
            guest.disks[key] += [0] * 3  # QEMU keeps its dirty bitmaps
        elif choice < 0.78:
            guest.written.clear()
        elif choice < 0.84:
            guest.written.clear()
            guest.disks[key] = [0] * len(guest.disks[key])
        elif choice < 0.9:
            guest.disks[f"scsi{self.random.randrange(4)}"] = self.new_disk()
            guest.written.clear()
        elif choice < 0.96 and len(guest.disks) > 1:
            del guest.disks[key]
        elif choice > 0.98:
            self.guest = self.new_guest()

    async def run(self) -> bool:
        """Run the job once. Returns whether the target survived the run."""
        self.steps_left = self.random.choice((-1, self.random.randrange(25)))
        guest = self.guest
        try:
            disks = {k: Disk(key=k, size=len(blocks), storage="local") for k, blocks in guest.disks.items()}
            record = Replica(job="100-0", vmid=100, guest=guest.identity, source="n1")
            await self.replicas.check("100-0")
            _, fresh = await self.replicas.begin(record, disks)
            replica = await self.replicas.reset("100-0", self.replicas.unknown("100-0"))
            base = replica.newest.id if replica.newest else ""
            self.number += 1
            id = f"{self.number:016x}"
            self.expected[id] = {key: list(blocks) for key, blocks in guest.disks.items()}
            dirty = guest.written_since(base)
            guest.written = {base: dirty, id: {key: set() for key in guest.disks}}
            for key, blocks in self.expected[id].items():
                self.send(
                    replica,
                    key,
                    blocks,
                    send_mode(replica, key, fresh=key in fresh, incremental=key in dirty),
                    dirty,
                )
                self.change()
            await self.replicas.complete("100-0", Point(id=id, at=0.0, disks={}), keep=Retention.last(2))
            self.completed.append(id)
            await self.replicas.clean_up("100-0")
        except PowerLost:
            self.replicas = Replicas(self.volumes, Indexes(self.folder))
            self.spoil_volume()
            return False
        finally:
            self.steps_left = -1
        return True

    def spoil_volume(self) -> None:
        """Sometimes changes a block of a volume while the target is off."""
        if self.volumes.blocks and self.random.random() < 0.3:
            blocks = self.random.choice(list(self.volumes.blocks.values()))
            blocks[self.random.randrange(len(blocks))] = -1

    def send(
        self, replica: Replica, key: str, blocks: list[int], mode: Send, dirty: dict[str, set[int]]
    ) -> None:
        target = self.volumes.blocks[replica.volumes[key][0]]
        for at, block in enumerate(blocks):
            if mode is Send.CHANGES and at not in dirty[key]:
                continue
            if mode is Send.DIFFERENCES and target[at] == block:
                continue
            if mode is Send.WHOLE and not block:
                continue
            self.step()
            target[at] = block

    def check(self) -> None:
        """Checks that every restore point has the right data on all disks, and that none is missing."""
        replica = self.replicas.read("100-0")
        if replica is None:
            return
        for point in (point for each in self.replicas.all() for point in each.points):
            assert point.disks.keys() == self.expected[point.id].keys()
            for key, volume in point.disks.items():
                assert self.volumes.kept[volume, point.snapshot] == self.expected[point.id][key]
        if self.completed and replica.guest == self.guest.identity and replica.newest:
            assert replica.newest.id >= self.completed[-1]
        assert set(self.volumes.blocks) <= {name for each in self.replicas.all() for name in each.all_volumes}


@pytest.fixture(autouse=True)
def no_fsync(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skips syncs, because no real power cut happens here."""
    monkeypatch.setattr(durable, "write", lambda path, data: path.write_bytes(data))
    monkeypatch.setattr(durable, "remove", lambda path: path.unlink())


async def walk(seed: int, folder: Path) -> int:
    """Runs a walk and then one complete run of the job. Returns the number of completed runs."""
    (folder / "states").mkdir(parents=True)
    state = Walk(seed, folder)
    for _ in range(STEPS):
        if state.random.random() < 0.5:
            state.change()
        else:
            await state.run()
        state.check()
    while not await state.run():
        pass
    state.check()
    replica = state.replicas.read("100-0")
    assert replica is not None
    own = [volume for volume, _ in state.volumes.kept if volume in replica.all_volumes]
    assert len(own) == sum(len(point.disks) for point in replica.points), "snapshots were left"
    return len(state.completed)


async def test_every_restore_point_is_consistent_after_any_crash(tmp_path: Path) -> None:
    total = 0
    for seed in range(SEEDS):
        try:
            total += await walk(seed, tmp_path / str(seed))
        except Exception:
            print(f"seed {seed}")
            raise
    assert total > SEEDS * STEPS / 8


async def test_the_walks_notice_a_copy_that_trusts_the_wrong_record(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Guest, "written_since", lambda guest, base: [{}, *guest.written.values()][-1])
    with pytest.raises(AssertionError):
        for seed in range(SEEDS):
            await walk(seed, tmp_path / str(seed))
