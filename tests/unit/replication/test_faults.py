"""Tests that restore points are consistent and never lost, whatever fails in a run.

A guest writes numbers to its first disk, then to its second, again and again. Meanwhile, each round runs the
job and lets something fail at a random moment. KVORUM_ROUNDS sets the number of rounds, KVORUM_SEED the first
seed.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path

import guests_world
import psutil
import pytest
from guests_world import QEMU, World
from replication_world import KEYS, MIB, DirectPeers, Replication

from kvorum.core.errors import KvorumError, Unreachable
from kvorum.replication.replicas import Replicas
from kvorum.replication.storages import StorageVolumes
from kvorum.replication.target import Receiver

ROUNDS = int(os.environ.get("KVORUM_ROUNDS", "5"))
SEED = int(os.environ.get("KVORUM_SEED", "1"))
SLOTS, BLOCK = 16, 64 << 10
ROOM = 160 * MIB
"""The size in bytes of the tmpfs that holds all disks."""


class FaultyPeers(DirectPeers):
    """Peers that can be cut off, and whose answers can get lost."""

    lost_at = ""

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None,
        *, timeout: float = 10.0,
    ) -> object:  # fmt: skip
        answer = await super().call(node, verb, path, parameters, timeout=timeout)
        if path.endswith(f"/{self.lost_at}"):
            raise Unreachable(f"node '{node}' did not answer in time")
        return answer


class Writer:
    """The guest's program. ``written`` is the last number that both disks have."""

    def __init__(self, replication: Replication) -> None:
        self.replication, self.written = replication, 0

    async def write_on(self) -> None:
        """Write numbers until cancelled. If QEMU is gone, wait for its restart."""
        while True:
            try:
                for key in KEYS:
                    await self._write(key, self.written + 1)
                self.written += 1
            except KvorumError:
                await asyncio.sleep(0.02)

    async def _write(self, key: str, number: int) -> None:
        monitor = self.replication.source.manager.need_running(100).monitor
        write = f"write -P {byte(number)} {number % SLOTS}M {BLOCK}"
        for command in (write, "flush"):
            line = {"command-line": f'qemu-io -d {key} "{command}"'}
            said = await monitor.execute("human-monitor-command", line)
            assert not said.strip(), f"the guest's write failed: {said}"


def byte(number: int) -> int:
    """Returns the byte that encodes a number on a disk."""
    return number % 250 + 2


def number_of(slots: list[int], most: int) -> int:
    """Returns the last number that was written to a disk with this content."""
    for number in range(most, -1, -1):
        expected = [1] * 4 + [0] * 12
        for each in range(max(1, number - SLOTS + 1), number + 1):
            expected[each % SLOTS] = byte(each)
        if expected == slots:
            return number
    raise AssertionError(f"the disk was never like this: {slots}")


class Faults:
    """The possible faults. Each has a method that injects it at once."""

    def __init__(self, replication: Replication, chance: random.Random) -> None:
        self.it, self.chance = replication, chance
        assert isinstance(replication.peers, FaultyPeers)
        self.peers: FaultyPeers = replication.peers

    def kill(self, part: str, number: int = signal.SIGKILL) -> None:
        """Send the signal ``number`` to each child process whose command line contains ``part``."""
        for process in psutil.Process().children(recursive=True):
            with contextlib.suppress(psutil.Error):
                if part in " ".join(process.cmdline()):
                    process.send_signal(number)

    async def nothing(self) -> None:
        """Nothing fails."""

    async def target_loses_power(self) -> None:
        """Kills the target's volume server and its daemon."""
        self.kill(f"{self.it.world.root}/r2/")
        node = self.it.world.nodes["n2"]
        with contextlib.suppress(KvorumError):
            await self.it.receiver.close()
        self.it.replicas = Replicas(StorageVolumes(node.storages, node.store), node.paths.state / "replicas")
        self.it.receiver = Receiver(node.store, node.storages, self.it.replicas, self.it.world.root / "r2")
        self.peers.receiver = self.it.receiver

    async def target_hangs(self) -> None:
        """Pauses the target's volume server for a while, then resumes or kills it."""
        self.kill(f"{self.it.world.root}/r2/", signal.SIGSTOP)
        await asyncio.sleep(self.chance.random())
        self.kill(f"{self.it.world.root}/r2/", self.chance.choice((signal.SIGCONT, signal.SIGKILL)))

    async def source_loses_power(self) -> None:
        """Kills the guest's QEMU and the connection to the target."""
        self.kill(f"{self.it.world.root}/r1/")
        guest = self.it.source.manager.need_running(100)
        os.kill(guest.record.pid, signal.SIGKILL)
        async with asyncio.timeout(60):
            while self.it.source.manager.running(100) is not None:
                await asyncio.sleep(0.02)

    async def connection_breaks(self) -> None:
        """The nodes can't reach each other."""
        self.peers.gone_at = self.chance.choice(("begin", "open", "complete"))
        self.kill(f"{self.it.world.root}/r1/")

    async def answer_gets_lost(self) -> None:
        """The target carries out a call, but the source gets no answer."""
        self.peers.lost_at = self.chance.choice(("begin", "open", "complete"))

    async def target_is_full(self) -> None:
        """Fills the file system. The guest's own disks are fully allocated, so only new data fails."""
        with (self.it.world.root / "local" / "ballast").open("wb") as file, contextlib.suppress(OSError):
            while True:
                file.write(bytes(MIB))
                file.flush()

    async def repair(self) -> None:
        """End all faults."""
        (self.it.world.root / "local" / "ballast").unlink(missing_ok=True)
        self.peers.gone_at = self.peers.lost_at = ""
        if self.it.source.manager.running(100) is None:
            await self.it.source.manager.start(100)


@pytest.fixture
async def replication(tmp_path: Path) -> AsyncIterator[Replication]:
    if not shutil.which(QEMU):
        pytest.skip("no QEMU here")
    disks = tmp_path / "local"
    disks.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", f"size={ROOM}", "kvorum-test", str(disks)]
    if subprocess.run(mount, check=False, capture_output=True).returncode:
        pytest.skip("no file system can be mounted here")
    try:
        world = World(tmp_path, await guests_world.qemu_facts())
        await world.setup()
        it = Replication(world)
        await it.setup()
        it.peers = it.sender._peers = FaultyPeers(it.receiver)
        yield it
        await it.close()
        await world.close()
    finally:
        subprocess.run(["umount", "-l", str(disks)], check=True)


@pytest.mark.timeout(60 + 30 * ROUNDS)
async def test_no_fault_breaks_a_restore_point(replication: Replication) -> None:
    it, writer = replication, Writer(replication)
    await it.source.manager.start(100)
    writing = asyncio.create_task(writer.write_on())
    while writer.written < SLOTS:  # then the guest's disks need no more room
        await asyncio.sleep(0.01)
    safe = newest = 0
    for seed in range(SEED, SEED + ROUNDS):
        chance = random.Random(seed)
        faults = Faults(it, chance)
        every: list[Callable[[], object]] = [
            faults.nothing, faults.target_loses_power, faults.target_hangs, faults.source_loses_power,
            faults.connection_breaks, faults.answer_gets_lost, faults.target_is_full,
        ]  # fmt: skip
        fault = every[seed % len(every)]
        print(f"seed {seed}: {fault.__name__}")
        begun = writer.written
        run = asyncio.create_task(it.run())
        await asyncio.sleep(chance.random() * 0.6)
        await fault()  # type: ignore[misc]
        with contextlib.suppress(KvorumError):
            await run
            safe = begun
        await faults.repair()
        assert not writing.done(), writing.exception()
        if it.replicas.read("100-0") is not None and it.replica().newest is not None:
            newest = check(it, writer, safe)
        # The next run succeeds, and sends only what was written meanwhile.
        begun = writer.written
        sent = await it.run()
        most = min(SLOTS, writer.written + 1 - newest + 1) if newest else SLOTS + 4 * MIB // BLOCK
        assert sent.bytes <= len(KEYS) * most * BLOCK, f"seed {seed}: {sent.bytes} bytes were sent"
        safe = begun
        newest = check(it, writer, safe)
    writing.cancel()
    await asyncio.gather(writing, return_exceptions=True)
    await it.source.manager.stop(100)
    await it.take_over()
    await it.world.nodes["n2"].manager.start(100)


def check(it: Replication, writer: Writer, safe: int) -> int:
    """Check that the newest restore point is consistent across both disks.

    Both disks must have every number up to ``safe``. Returns the last number that both have.
    """
    first, second = (number_of(slots, writer.written + 1) for slots in it.holds())
    assert first - second in (0, 1), f"the disks stand at {first} and {second}"
    assert second >= safe, f"the newest restore point has {second}, but {safe} was safe"
    return second
