"""Provides file systems whose writes and flushes the kernel counts. Needs root."""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path


@contextlib.contextmanager
def counted_disk(folder: Path) -> Iterator[Path]:
    """Mount a new ext4 at ``folder``. Its loop device is in memory."""
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as image:
        image.truncate(1 << 40)
        # Otherwise the kernel would initialise the tables during the measurement.
        options = ("-E", "lazy_itable_init=0,lazy_journal_init=0", "-N", "500000", "-J", "size=128")
        subprocess.run(["mkfs.ext4", "-q", *options, image.name], check=True)
        subprocess.run(["mount", "-o", "loop", image.name, folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def settle(folder: Path) -> None:
    """Write out what a file system still has in its cache."""
    subprocess.run(["sync", "--file-system", folder], check=True)


def counts(folder: Path) -> Counter[str]:
    """Returns the bytes ``read`` and ``written``, and the ``flushes``, of a file system's device."""
    device = folder.stat().st_dev
    fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    return Counter(read=512 * int(fields[2]), written=512 * int(fields[6]), flushes=int(fields[15]))
