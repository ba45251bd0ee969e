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
import signal
import subprocess
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path

import guests_world
import psutil
import pytest
from child_processes import children_with
from guests_world import World
from replication_world import KEYS, MIB, DirectPeers, Replication
from skips import require_qemu

from kvorum.core.errors import KvorumError, Unreachable
from kvorum.replication.transfer.target import Receiver

ROUNDS = int(os.environ.get("KVORUM_ROUNDS", "5"))
SEED = int(os.environ.get("KVORUM_SEED", "1"))
SLOTS, BLOCK = 16, 64 << 10
FILE_SYSTEM_BYTES = 160 * MIB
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
        monitor = self.replication.source.manager.require_running(100).monitor
        write = f"write -P {byte(number)} {number % SLOTS}M {BLOCK}"
        for command in (write, "flush"):
            line = {"command-line": f'qemu-io -d {key} "{command}"'}
            output = await monitor.execute("human-monitor-command", line)
            assert not output.strip(), f"the guest's write failed: {output}"


def byte(number: int) -> int:
    """Returns the byte that encodes a number on a disk."""
    return number % 250 + 2


def number_of(slots: list[int], limit: int) -> int:
    """Returns the last number that was written to a disk with this content."""
    for number in range(limit, -1, -1):
        expected = [1] * 4 + [0] * 12
        for written in range(max(1, number - SLOTS + 1), number + 1):
            expected[written % SLOTS] = byte(written)
        if expected == slots:
            return number
    raise AssertionError(f"the disk was never like this: {slots}")


class Faults:
    """The possible faults. Each has a method that injects it at once."""

    def __init__(self, replication: Replication, rng: random.Random) -> None:
        self.replication, self.rng = replication, rng
        assert isinstance(replication.peers, FaultyPeers)
        self.peers: FaultyPeers = replication.peers

    def kill(self, part: str, number: int = signal.SIGKILL) -> None:
        """Send the signal ``number`` to each child process whose command line contains ``part``."""
        for process in children_with(part):
            with contextlib.suppress(psutil.Error):
                process.send_signal(number)

    async def no_fault(self) -> None:
        """Nothing fails."""

    async def target_loses_power(self) -> None:
        """Kills the target's volume server and its daemon."""
        self.kill(f"{self.replication.world.root}/n2/run/replication/")
        node = self.replication.world.nodes["n2"]
        with contextlib.suppress(KvorumError):
            await self.replication.receiver.close()
        node.rebuild()
        self.replication.receiver = node.services.get(Receiver)
        self.replication.replicas = self.replication.receiver.replicas
        self.peers.receiver = self.replication.receiver

    async def target_hangs(self) -> None:
        """Pauses the target's volume server for a while, then resumes or kills it."""
        self.kill(f"{self.replication.world.root}/n2/run/replication/", signal.SIGSTOP)
        await asyncio.sleep(self.rng.random())
        self.kill(
            f"{self.replication.world.root}/n2/run/replication/",
            self.rng.choice((signal.SIGCONT, signal.SIGKILL)),
        )

    async def source_loses_power(self) -> None:
        """Kills the guest's QEMU and the connection to the target."""
        self.kill(f"{self.replication.world.root}/n1/run/replication/")
        guest = self.replication.source.manager.require_running(100)
        os.kill(guest.record.pid, signal.SIGKILL)
        async with asyncio.timeout(60):
            while self.replication.source.manager.running(100) is not None:
                await asyncio.sleep(0.02)

    async def connection_breaks(self) -> None:
        """The nodes can't reach each other."""
        self.peers.gone_at = self.rng.choice(("begin", "open", "complete"))
        self.kill(f"{self.replication.world.root}/n1/run/replication/")

    async def answer_gets_lost(self) -> None:
        """The target carries out a call, but the source gets no answer."""
        self.peers.lost_at = self.rng.choice(("begin", "open", "complete"))

    async def target_is_full(self) -> None:
        """Fills the file system. The guest's own disks are fully allocated, so only new data fails."""
        with (
            (self.replication.world.root / "local" / "ballast").open("wb") as file,
            contextlib.suppress(OSError),
        ):
            while True:
                file.write(bytes(MIB))
                file.flush()

    async def repair(self) -> None:
        """End all faults."""
        (self.replication.world.root / "local" / "ballast").unlink(missing_ok=True)
        self.peers.gone_at = self.peers.lost_at = ""
        if self.replication.source.manager.running(100) is None:
            await self.replication.source.manager.start(100)


@pytest.fixture
async def replication(tmp_path: Path) -> AsyncIterator[Replication]:
    require_qemu()
    disks = tmp_path / "local"
    disks.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", f"size={FILE_SYSTEM_BYTES}", "kvorum-test", str(disks)]
    if subprocess.run(mount, check=False, capture_output=True).returncode:
        pytest.skip("no file system can be mounted here")
    try:
        world = World(tmp_path, await guests_world.qemu_facts())
        await world.setup()
        replication = Replication(world)
        await replication.setup()
        replication.peers = replication.sender._peers = FaultyPeers(replication.receiver)
        yield replication
        await replication.close()
        await world.close()
    finally:
        subprocess.run(["umount", "-l", str(disks)], check=True)


@pytest.mark.timeout(60 + 30 * ROUNDS)
async def test_no_fault_breaks_a_restore_point(replication: Replication) -> None:
    writer = Writer(replication)
    await replication.source.manager.start(100)
    write_task = asyncio.create_task(writer.write_on())
    while writer.written < SLOTS:  # then the guest's disks need no more room
        await asyncio.sleep(0.01)
    safe = newest = 0
    for seed in range(SEED, SEED + ROUNDS):
        rng = random.Random(seed)
        faults = Faults(replication, rng)
        injectors: list[Callable[[], object]] = [
            faults.no_fault, faults.target_loses_power, faults.target_hangs, faults.source_loses_power,
            faults.connection_breaks, faults.answer_gets_lost, faults.target_is_full,
        ]  # fmt: skip
        fault = injectors[seed % len(injectors)]
        print(f"seed {seed}: {fault.__name__}")
        written_before = writer.written
        run = asyncio.create_task(replication.run())
        await asyncio.sleep(rng.random() * 0.6)
        await fault()  # type: ignore[misc]
        with contextlib.suppress(KvorumError):
            await run
            safe = written_before
        await faults.repair()
        assert not write_task.done(), write_task.exception()
        if replication.replicas.read("100-0") is not None and replication.replica().newest is not None:
            newest = check(replication, writer, safe)
        # The next run succeeds, and sends only what was written meanwhile.
        written_before = writer.written
        sent = await replication.run()
        max_blocks = min(SLOTS, writer.written + 1 - newest + 1) if newest else SLOTS + 4 * MIB // BLOCK
        assert sent.bytes <= len(KEYS) * max_blocks * BLOCK, f"seed {seed}: {sent.bytes} bytes were sent"
        safe = written_before
        newest = check(replication, writer, safe)
    write_task.cancel()
    await asyncio.gather(write_task, return_exceptions=True)
    await replication.source.manager.stop(100)
    await replication.take_over()
    await replication.world.nodes["n2"].manager.start(100)


def check(replication: Replication, writer: Writer, safe: int) -> int:
    """Check that the newest restore point is consistent across both disks.

    Both disks must have every number up to ``safe``. Returns the last number that both have.
    """
    first, second = (number_of(slots, writer.written + 1) for slots in replication.holds())
    assert first - second in (0, 1), f"the disks stand at {first} and {second}"
    assert second >= safe, f"the newest restore point has {second}, but {safe} was safe"
    return second
