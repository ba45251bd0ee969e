"""Checks the numbers that the test guest has written to its disks. Does no I/O.

The guest counts upward and writes each number into the next sector of a ring buffer, called the ring. The
guest's HTTP server reports the latest number that was flushed to disk, in the field ``flushed``. After a
reboot, the guest continues from the highest number on its disks. The ring therefore reveals every lost or
misplaced write:

- If the latest flushed write is lost, the highest number in the ring is lower than ``flushed``.
- If an earlier write is lost, there is a gap in the numbers.
- If a write is misplaced, a number is in the wrong sector.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

SECTOR_BYTES = 512
RING_BYTES = 8 << 20
OWN_RING_OFFSET_BYTES = 33 << 20
"""Where the test guest's ring buffer starts on the first disk. The offset lies in the second partition."""
OTHER_RING_OFFSET_BYTES = 1 << 20
"""The start of the ring on the other disks."""

_RECORD = re.compile(rb"pulse (\d+) boot (\d+)\n\0")


@dataclass(frozen=True, slots=True)
class Sequence:
    """The numbers found in a ring."""

    first: int
    last: int
    boots: int
    """The guest's boot counter at its latest write to this ring."""
    missing: tuple[int, ...]
    """The missing numbers between the first and the last one. These writes are lost."""
    misplaced: tuple[int, ...]
    """The numbers in wrong sectors."""


def read_sequence(ring: bytes) -> Sequence | None:
    """Returns the numbers that the test guest has written to a ring buffer, or ``None`` if there are none.

    ``ring`` must contain the whole buffer.
    """
    sectors = len(ring) // SECTOR_BYTES
    numbers: set[int] = set()
    misplaced: list[int] = []
    boots = 0
    for index in range(sectors):
        match = _RECORD.match(ring, index * SECTOR_BYTES)
        if match is None:
            continue
        number = int(match[1])
        boots = max(boots, int(match[2]))
        if number % sectors == index:
            numbers.add(number)
        else:
            misplaced.append(number)
    if not numbers:
        return None
    first, last = min(numbers), max(numbers)
    first = max(first, last - sectors + 1)
    missing = tuple(n for n in range(first, last + 1) if n not in numbers)
    return Sequence(first, last, boots, missing, tuple(sorted(misplaced)))


def address_of(mac: str) -> str:
    """Returns the IP address that the test guest gives to a network card with this MAC address.

    The address is 198.19.A.B, where A and B are the last two bytes of the MAC. Raises ``ValueError`` if the
    result would be the network address or the broadcast address.
    """
    *_, high, low = (int(part, 16) for part in mac.split(":"))
    if (high, low) in ((0, 0), (255, 255)):
        raise ValueError(f"MAC {mac} would give the guest no usable address: choose other last bytes")
    return f"198.19.{high}.{low}"
