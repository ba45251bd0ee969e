"""A VM that uses its disk as real guests do, without an operating system (``typical_guest.c``).

    guest = TypicalGuest(three_nodes)
    await guest.create()
    await guest.start()
    await three_nodes.replicate(100, "n2")
    await guest.works()                      # it does not hang, and all its data is right
    await guest.assert_equal_replica()

The VM has an iothread, ``discard=on`` and a large sparse disk. It works in rounds. A round reads and checks
many places all over the disk at once, then overwrites or trims them at once, and flushes. At last it stores
the number of its last request. That number determines the whole disk, so the guest checks all places at its
boot, and ``Layout.check`` tells whether any copy shows one point in time.

The guest's agent freezes, thaws, trims the free space and shuts down. The guest also obeys the power button,
and releases unplugged devices. It uses only ``scsi0``. Building it needs gcc, so ``make test`` can't use it.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import re
import struct
import subprocess
import tempfile
from collections.abc import AsyncIterator, Callable
from dataclasses import asdict, astuple, dataclass, fields, replace
from pathlib import Path

import three_nodes
from three_nodes import ThreeNodes

from kvorum.core.guest_errors import AgentAbsent
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.records.config import jobs
from kvorum.replication.transfer.target import Receiver

SECTOR, BLOCK, GIB = 512, 4096, 1 << 30
FOR_EVER = 0xFFFFFFFF
MAX_DEPTH = 32
_REPORT, _MAGIC = 0x1000, 0x74797069
_COUNTER_SECTOR, _FIRST_SECTOR = 128, 2048
_PLACE_SECTORS = 128
"""A trim covers a cluster of qcow2. A write covers its first block."""
_SCATTER, _TRIM_EVERY = 40503, 7


@dataclass(frozen=True, slots=True)
class Load:
    """What the guest does. By default, it makes about 140 writes and trims a second."""

    depth: int = MAX_DEPTH
    """The requests in a round, which are in flight together."""
    pause_ticks: int = 4
    """The pause between two rounds. The timer ticks 18 times a second."""
    count: int = FOR_EVER
    """The guest rests after so many requests."""
    plain_sectors: int = 0
    """For benchmarks: the guest only makes writes of this size, up to 1 MiB, and flushes before a pause.

    Its data can't be checked afterwards.
    """


PACED, FLAT_OUT = Load(), Load(pause_ticks=0)


@dataclass(frozen=True, slots=True)
class Report:
    """What a guest says about itself. The counts of events begin at its boot."""

    boot: int
    """A random number that changes with each boot, but not with a migration."""
    found: int
    """The number of the last request that the disk had at the boot."""
    done: int
    """The number of the last flushed request."""
    left: int
    """What remains of ``Load.count``."""
    damaged: int
    """The last sector that had a wrong content, or 0."""
    errors: int
    freezes: int
    frozen: int
    fstrims: int


DUMP = f"xp /{1 + len(fields(Report))}wx {_REPORT}"
"""The monitor command that prints the report."""


def parse_dump(dump: str) -> Report | None:
    """Returns the report in the output of ``DUMP``, or ``None`` while the guest boots."""
    ready, *words = (int(word, 16) for word in re.findall(r" 0x(\w+)", dump))
    return Report(*words) if ready == _MAGIC else None


@functools.cache
def _program() -> bytes:
    constants = {
        "REPORT": _REPORT, "MAGIC": _MAGIC, "MAX_DEPTH": MAX_DEPTH, "COUNTER_SECTOR": _COUNTER_SECTOR,
        "FIRST_SECTOR": _FIRST_SECTOR, "PLACE_SECTORS": _PLACE_SECTORS, "SCATTER": _SCATTER,
        "TRIM_EVERY": _TRIM_EVERY,
    }  # fmt: skip
    options = [
        *("-m32", "-O1", "-ffreestanding", "-mgeneral-regs-only", "-fno-pie", "-fno-stack-protector"),
        *("-fno-toplevel-reorder", "-fno-asynchronous-unwind-tables", "-fcf-protection=none"),
        *(f"-D{name}={value}" for name, value in constants.items()),
    ]
    places = ("--omagic", "-Ttext=0x7c00", "-Tbss=0x200000", "--entry=run")
    with tempfile.TemporaryDirectory() as folder:
        for command in (
            ["gcc", *options, "-c", "-o", "guest.o", Path(__file__).with_suffix(".c")],
            ["ld", "-m", "elf_i386", *places, "--oformat=binary", "-o", "guest", "guest.o"],
        ):
            subprocess.run(command, check=True, cwd=folder)
        return Path(folder, "guest").read_bytes()


@dataclass(frozen=True, slots=True)
class Layout:
    """Where the guest writes. Each place takes 64 KiB in a qcow2 image."""

    size: int = 8 * GIB
    places: int = 256
    """A power of two, from 64 on."""
    span: int = 0
    """The places lie within so many bytes. The default is the whole disk."""

    @property
    def _stride(self) -> int:
        sectors = self.span // SECTOR or self.size // SECTOR - _FIRST_SECTOR
        return sectors // self.places // _PLACE_SECTORS * _PLACE_SECTORS

    @property
    def offsets(self) -> list[int]:
        """The first byte of each place."""
        return [(_FIRST_SECTOR + place * self._stride) * SECTOR for place in range(self.places)]

    def program(self, load: Load = PACED) -> bytes:
        """Returns the first bytes of the disk. Each boot begins with ``load``."""
        assert self._stride and self.places.bit_count() == 1 and self.places > MAX_DEPTH
        program = bytearray(_program())
        settings = (self.size // SECTOR, self.places, self._stride, *astuple(load))
        struct.pack_into(f"<{len(settings)}I", program, SECTOR, *settings)
        return bytes(program)

    def write_image(self, path: Path, load: Load = PACED) -> None:
        """Write the guest's disk as a sparse raw image."""
        path.write_bytes(self.program(load))
        os.truncate(path, self.size)

    def check(self, raw_image: Path) -> int:
        """Fail unless an image shows the disk at one point in time. Returns its last flushed request."""
        with raw_image.open("rb") as file:
            done = int.from_bytes(os.pread(file.fileno(), 4, _COUNTER_SECTOR * SECTOR), "little")
            for coming in range(done + 1, done + 1 + self.places):
                sector = _FIRST_SECTOR + coming * _SCATTER % self.places * self._stride
                block = os.pread(file.fileno(), BLOCK, sector * SECTOR)
                allowed = self._contents_after(max(0, coming - self.places))
                if coming <= done + MAX_DEPTH:
                    allowed |= self._contents_after(coming)
                found = set(memoryview(block).cast("I"))
                assert len(found) == 1 and found <= allowed, f"sector {sector} has {found}, not {allowed}"
        return done

    def _contents_after(self, request: int) -> set[int]:
        """A disk may ignore a trim."""
        return {request} if request % _TRIM_EVERY else {0, max(0, request - self.places)}


class TypicalGuest:
    """A typical guest on three nodes in one process. The methods follow it from node to node."""

    def __init__(
        self, cluster: ThreeNodes, vmid: int = 100, layout: Layout | None = None, load: Load = PACED
    ) -> None:
        self.cluster, self.vmid, self.layout, self.load = cluster, vmid, layout or Layout(), load

    @property
    def manager(self) -> GuestManager:
        return self.cluster[self.cluster.node_of(self.vmid)].service(GuestManager)

    @property
    def image(self) -> Path:
        """The file of the guest's disk."""
        volume = self.cluster.config(self.vmid).disks["scsi0"].volume
        assert volume is not None
        return self.cluster.image(self.cluster.node_of(self.vmid), volume)

    async def create(self, storage: str = "local", options: str = "format=qcow2", **settings: object) -> None:
        """Create the VM on n1. ``options`` are those of its disk."""
        image = self.cluster.root / f"typical-{self.vmid}.raw"
        self.layout.write_image(image, self.load)
        own = {"scsi0": f"{storage}:0,import-from={image},{options}", "boot": "order=scsi0", "agent": 1}
        await self.cluster.create(self.vmid, "n1", **own | settings)
        image.unlink()

    async def start(self) -> Report:
        """Start the VM, and wait until it has checked its disk."""
        await self.cluster.run("POST", f"{self.cluster.vm(self.vmid)}/status/start")
        return await self.report()

    async def report(self, condition: Callable[[Report], object] = bool) -> Report:
        """Wait for a report that meets a condition. Fails if the guest has seen an error or wrong data."""
        report = None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(three_nodes.DEADLINE_S):
                while True:
                    monitor = self.manager.require_qemu(self.vmid).monitor
                    dump = await monitor.execute("human-monitor-command", {"command-line": DUMP})
                    if report := parse_dump(dump):
                        assert not (report.damaged or report.errors), report
                        if condition(report):
                            return report
                    await asyncio.sleep(0.05)
        raise AssertionError(f"VM {self.vmid} hangs; its last report is {report}")

    async def works(self) -> Report:
        """Let the guest check all its data, and wait until it has written more."""
        await self.report()
        await self.ask("test-check")
        before = await self.report()
        return await self.report(lambda report: report.done > before.done)

    async def ask(self, command: str, **arguments: int) -> object:
        """Run a command of the agent, such as ``guest-fstrim``. The agent answers between two rounds."""
        async with asyncio.timeout(deadline_s := three_nodes.DEADLINE_S):
            while True:
                with contextlib.suppress(AgentAbsent):
                    agent = self.manager.agent(self.vmid)
                    return await agent.execute(command, arguments, deadline_s=deadline_s)
                await asyncio.sleep(0.05)

    async def work(self, load: Load) -> Report:
        """Change the load until the next boot. If the load has a count, wait for its end."""
        await self.ask("test-load", **asdict(load))
        return await self.report(lambda report: report.left in (0, FOR_EVER))

    @contextlib.asynccontextmanager
    async def resting(self) -> AsyncIterator[Report]:
        """The guest runs during the block, but leaves its disk alone."""
        yield await self.work(replace(self.load, count=0))
        await self.work(self.load)

    @contextlib.asynccontextmanager
    async def restore_point(self) -> AsyncIterator[Path]:
        """Yields a raw image of the newest restore point of the guest's first job."""
        job, raw = jobs(self.cluster.store)[f"{self.vmid}-0"], self.cluster.root / f"point-{self.vmid}.raw"
        receiver = self.cluster[job.target].service(Receiver)
        async with receiver.exclusive(job.id, while_served=True):
            point = receiver.replicas.read(job.id).newest
            image = self.cluster.image(job.target, VolumeId.parse(point.disks["scsi0"]))
            await qemu_img("convert", "-U", "-l", point.snapshot, "-O", "raw", image, raw)
        yield raw
        raw.unlink()

    async def assert_equal_replica(self) -> None:
        """Run the first job while the guest rests, and compare all bytes of the disk and the replica."""
        async with self.resting():
            await self.cluster.run_replication(self.vmid)
            async with self.restore_point() as point:
                await qemu_img("compare", "-U", self.image, point)


async def qemu_img(*arguments: str | Path) -> None:
    """Run qemu-img, which must succeed."""
    done = await asyncio.to_thread(subprocess.run, ["qemu-img", *arguments], capture_output=True, text=True)
    assert not done.returncode, done.stdout + done.stderr
