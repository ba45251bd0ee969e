"""A container that makes checkable writes, like ``counting_guest`` (``counting_container.c``).

Twice a second, its only program writes the next number into a ring on each volume, and calls fsync. After an
error, it writes no more. It reports to a file in its memory, which ``watch`` reads through /proc. So the
watcher needs no daemon of Kvorum, keeps no volume busy, and gets the last report before a power cut.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

from counting_guest import SLOTS, Report, Sighting

VOLUME_GIB = 1 / 64
_SLOT_BYTES = 4096
_REPORTS = 100
"""The program's descriptor of its reports."""


def write_template(path: Path) -> None:
    """Write a tar archive with the program /count. Its arguments are the volumes' folders."""
    symbols = (f"-DSLOTS={SLOTS}", f"-DSLOT_BYTES={_SLOT_BYTES}", f"-DREPORTS={_REPORTS}")
    with tempfile.TemporaryDirectory() as root:
        Path(root).chmod(0o755)
        for name in ("dev", "etc", "proc", "sys"):
            Path(root, name).mkdir()
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["gcc", "-static", "-s", *symbols, "-o", f"{root}/count", source], check=True)
        subprocess.run(["tar", "-cf", path, "-C", root, "."], check=True)


def read_ring(raw_image: Path) -> list[int]:
    """Returns the number in each slot of a volume."""
    data = subprocess.run(
        ["/sbin/debugfs", "-R", "cat ring", raw_image], capture_output=True, check=True
    ).stdout
    starts = (_SLOT_BYTES * slot for slot in range(SLOTS))
    return [int.from_bytes(data[start : start + 4], "little") for start in starts]


def damage_of(raw_image: Path) -> str:
    """Returns what e2fsck finds in a volume, or ""."""
    result = subprocess.run(["/sbin/e2fsck", "-fn", raw_image], capture_output=True, text=True, check=False)
    return result.stdout + result.stderr if result.returncode else ""


def mounted_on(root: Path) -> set[int]:
    """Returns the containers that have a volume mounted on the node with this root folder."""
    with contextlib.suppress(OSError):
        table = (root / "proc/1/mountinfo").read_text()
        return {*map(int, re.findall(r" /run/kvorum-volumes/(\d+)/", table))}
    return set()


def _open_reports(vmid: int, root: Path) -> tuple[Path, int]:
    group = root / f"sys/fs/cgroup/lxc.slice/pve-container-{vmid}.service/payload/ns"
    pid = (group / "cgroup.procs").read_text().partition("\n")[0]  # as the reader's namespace counts
    link = Path(f"/proc/{pid or 0}/fd/{_REPORTS}")
    return link, os.open(link, os.O_RDONLY)


async def watch(vmid: int, node: str, root: Path, interval_s: float, see: Callable[[Sighting], None]) -> None:
    """Call ``see`` for each report. Returns when the container has ended, or if the node doesn't run it."""
    try:
        link, descriptor = _open_reports(vmid, root)
    except OSError:
        return
    with os.fdopen(descriptor, "rb", buffering=0) as file:
        rest, runs = b"", True
        while runs:
            runs = os.access(link, os.F_OK)
            *lines, rest = (rest + file.read()).split(b"\n")
            for line in lines:
                at_ns, boot, flushed, damaged, errors, *found = map(int, line.split())
                report = Report(boot, tuple(found), flushed, damaged, errors)
                see(Sighting(vmid, node, boot, at_ns / 1e9, at_ns / 1e9, report))
            await asyncio.sleep(interval_s * runs)
