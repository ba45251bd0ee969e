"""Estimates the compressed size of disks from a few samples. Runs as a script, because a disk can hang.

    sampler.py SECONDS PATH...

It prints one line for each path that it has reached in time: the bytes, or nothing if it can't tell.
It reads files and devices as they are and parses no image, because a qcow2 file holds the guest's data as is.
"""

from __future__ import annotations

import errno
import os
import sys
import time

import zstandard

POSITIONS = 4096
"""How many positions of a file are checked for a hole."""
SAMPLES = 128
SAMPLE_BYTES = 64 << 10
_FEWEST = 32
"""With fewer positions outside of holes, chance would decide the result."""
_UNSEEN = 2
"""A disk counts as if so many more samples had data. A device shows its holes only as samples of zeroes."""
_GOLDEN = (5**0.5 - 1) / 2


def compressed_bytes(path: str) -> int | None:
    """Returns about how much of a file or device is left after zstd. Raises ``OSError``."""
    with open(path, "rb", buffering=0) as file:  # noqa: PTH123
        disk, size = file.fileno(), file.seek(0, os.SEEK_END)
        os.posix_fadvise(disk, 0, 0, os.POSIX_FADV_RANDOM)
        # Multiples of the golden ratio are spread evenly, but never in step with a pattern on the disk.
        positions = (int(index * _GOLDEN % 1 * size) & ~4095 for index in range(POSITIONS))
        allocated = [position for position in positions if not _is_hole(disk, position)]
        samples = [os.pread(disk, SAMPLE_BYTES, position) for position in allocated[:SAMPLES]]
    filled = [sample for sample in samples if sample.strip(b"\0")]
    if len(allocated) < _FEWEST or not filled:
        return None
    compressor = zstandard.ZstdCompressor(level=1)
    ratio = sum(len(compressor.compress(sample)) for sample in filled) / sum(map(len, filled))
    share = len(allocated) / POSITIONS * min(1, (len(filled) + _UNSEEN) / len(samples))
    return int(size * share * ratio)


def _is_hole(disk: int, position: int) -> bool:
    try:
        return os.lseek(disk, position, os.SEEK_DATA) != position
    except OSError as error:
        return error.errno == errno.ENXIO  # a device refuses the question


def main(seconds: str, *paths: str) -> None:
    """Print the estimates until the time is up."""
    deadline = time.monotonic() + float(seconds)
    for path in paths:
        if time.monotonic() > deadline:
            return
        try:
            size = compressed_bytes(path)
        except OSError:  # such as a container's folder, or a volume that is not active
            size = None
        sys.stdout.write(f"{size or ''}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
