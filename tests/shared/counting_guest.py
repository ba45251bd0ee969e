"""A guest that makes real, checkable writes without an operating system (``counting_guest.s``).

The guest is a boot sector. It boots in a fraction of a second, needs almost no processor time, and obeys the
power button. Four or five times a second, it writes the next number into a ring of slots on each disk. Its
disks have no write cache, so a completed write is flushed. Before the guest overwrites a slot, it checks the
slot's old number. After a boot, it continues from the numbers on its disks.

``watch`` reads the guest's report from its memory, through QEMU's second monitor. So it needs neither a
network nor a daemon of Kvorum.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import re
import subprocess
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

SLOTS = 128
SLOT_BYTES = 64 << 10
DISK_BYTES = 9 << 20
_MAGIC = 0x636F756E
_REPORT = 0x9000
_processes = itertools.count(1)


@dataclass(frozen=True, slots=True)
class Report:
    """What a guest says about itself."""

    boot: int
    """A random number that changes with each boot, but not with a migration."""
    found: tuple[int, ...]
    """The highest number on each disk at the boot."""
    flushed: int
    """The highest number that is on all disks."""
    damaged: int = 0
    """The last number whose slot had a wrong content, or 0."""
    errors: int = 0
    """How many reads and writes have failed."""


@dataclass(frozen=True, slots=True)
class Sighting:
    """A QEMU was executing a guest at some moment between two Unix times."""

    vmid: int
    node: str
    process: int
    """A number that identifies the QEMU."""
    asked: float
    answered: float
    report: Report | None
    """``None`` while the guest boots."""


def write_image(path: Path, disks: int) -> None:
    """Write the raw image of a guest that uses ``disks`` disks. The further disks must be empty."""
    symbols = (f"--defsym=DISKS={disks}", f"--defsym=MAGIC={_MAGIC}")
    subprocess.run(["as", "--32", *symbols, "-o", path, Path(__file__).with_suffix(".s")], check=True)
    subprocess.run(["objcopy", "--output-target=binary", "--only-section=.text", path], check=True)
    with path.open("r+b") as file:
        file.truncate(DISK_BYTES)


def read_ring(raw_image: Path) -> list[int]:
    """Returns the number in each slot of a disk."""
    data = raw_image.read_bytes()
    starts = (SLOT_BYTES * (slot + 1) for slot in range(SLOTS))
    return [int.from_bytes(data[start : start + 4], "little") for start in starts]


async def watch(
    vmid: int, disks: int, node: str, monitor: Path, interval_s: float, see: Callable[[Sighting], None]
) -> None:
    """Call ``see`` again and again while the guest runs. Returns when QEMU has ended, or if there is none."""
    process = next(_processes)
    with contextlib.suppress(OSError, EOFError):
        reader, writer = await asyncio.open_unix_connection(monitor)

        async def execute(command: str, arguments: Mapping[str, str] = {}) -> Any:
            writer.write(json.dumps({"execute": command, "arguments": dict(arguments)}).encode())
            while True:
                answer = json.loads(await reader.readuntil())
                if "return" in answer or "error" in answer:
                    return answer["return"]

        try:
            await reader.readuntil()
            await execute("qmp_capabilities")
            while True:
                asked = time.time()
                if (await execute("query-status"))["running"]:
                    answered, dump = time.time(), {"command-line": dump_command(disks)}
                    report = parse_dump(await execute("human-monitor-command", dump))
                    see(Sighting(vmid, node, process, asked, answered, report))
                await asyncio.sleep(interval_s)
        finally:
            writer.transport.abort()


def dump_command(disks: int) -> str:
    """Returns the monitor command that prints the report of a guest with ``disks`` disks."""
    return f"xp /{5 + disks}wx {_REPORT}"


def parse_dump(dump: str) -> Report | None:
    """Returns the report in the output of ``dump_command``, or ``None`` while the guest boots."""
    ready, boot, flushed, damaged, errors, *found = (int(word, 16) for word in re.findall(r" 0x(\w+)", dump))
    return Report(boot, tuple(found), flushed, damaged, errors) if ready == _MAGIC else None
