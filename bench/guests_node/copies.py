"""Times a disk import and a full clone, alternating with ``qemu-img convert``. Runs inside a node.

    python3 copies.py VMID DATA_MIB ROUNDS FORMATS

VMID and VMID+1 must be free. FORMATS is ``qcow2,raw`` or one of the two.

Prints {OPERATION: {VARIANT: […]}} in seconds. The operation ``small`` imports only 1 MiB, so it shows the
fixed overhead. All pending writes are flushed before each measurement. The variants are:

- ``ours``: our command, which includes the fsync that a copy needs to survive a power cut;
- ``convert``: qemu-img alone;
- ``synced``: qemu-img followed by an fsync.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

FOLDER = Path("/var/lib/vz/bench")
STORE = Path("/var/lib/vz/images")
SPARE = 1.5
"""The disk's size as a multiple of its data."""


def run(*argv: str) -> float:
    """Runs a command that must succeed, and returns its duration in seconds."""
    os.sync()
    started = time.monotonic()
    result = subprocess.run(argv, capture_output=True, text=True)
    if result.returncode:
        sys.exit(f"{argv}: {result.stdout}{result.stderr}")
    return time.monotonic() - started


def convert(source: str, format: str, into: str) -> tuple[float, float]:
    """Returns qemu-img's duration in seconds, without and with an fsync of the copy."""
    target = FOLDER / "copy"
    took = run("qemu-img", "convert", "-f", format, "-O", into, source, str(target))
    started = time.monotonic()
    descriptor = os.open(target, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)
    synced = took + time.monotonic() - started
    target.unlink()
    return took, synced


def make(data_mib: int, formats: list[str]) -> None:
    """Creates the image as raw and, if requested, as qcow2: incompressible data followed by a hole."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    with (FOLDER / "disk.raw").open("wb") as file:
        for _ in range(data_mib):
            file.write(os.urandom(1 << 20))
        file.seek(510)
        file.write(b"\x55\xaa")
        file.truncate(int(data_mib * SPARE) << 20)
    with (FOLDER / "small.raw").open("wb") as file:
        file.truncate(1 << 20)
    if "qcow2" in formats:
        subprocess.run(
            ["qemu-img", "convert", "-f", "raw", "-O", "qcow2", FOLDER / "disk.raw", FOLDER / "disk.qcow2"],
            check=True,
        )


def main(first: str, data_mib: str, rounds: str, format_list: str) -> None:
    vmid, clone, formats = first, str(int(first) + 1), format_list.split(",")
    make(int(data_mib), formats)
    samples: dict[str, dict[str, list[float]]] = {}

    def record(row: str, ours: float, bare: tuple[float, float]) -> None:
        sides = samples.setdefault(row, {"ours": [], "convert": [], "synced": []})
        for side, value in zip(sides, (ours, *bare), strict=True):
            sides[side].append(value)

    try:
        for _ in range(int(rounds)):
            for format in formats:
                source = str(FOLDER / f"disk.{format}")
                bare = convert(source, format, "qcow2")
                run("qm", "create", vmid, "--memory", "16")
                into = ("--format", "qcow2", "--target-disk", "scsi0")
                ours = run("qm", "disk", "import", vmid, source, "local", *into)
                record(f"import {format} to qcow2", ours, bare)
                if format == "qcow2":
                    volume = next((STORE / vmid).glob("*.qcow2"))
                    bare = convert(str(volume), "qcow2", "qcow2")
                    record("full clone", run("qm", "clone", vmid, clone, "--full", "1"), bare)
                    run("qm", "destroy", clone)
                small = str(FOLDER / "small.raw")
                bare = convert(small, "raw", "qcow2")
                record("small", run("qm", "disk", "import", vmid, small, "local", "--format", "qcow2"), bare)
                run("qm", "destroy", vmid)
    finally:
        for name in ("disk.raw", "disk.qcow2", "small.raw", "copy"):
            (FOLDER / name).unlink(missing_ok=True)
        FOLDER.rmdir()
    print(json.dumps(samples))


main(*sys.argv[1:])
