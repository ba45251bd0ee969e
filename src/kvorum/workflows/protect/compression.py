"""Measures how well this node's disks compress, and remembers that, because a dialog asks often."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from kvorum.core import programs
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.storage import Storages
from kvorum.storage.roles.disks import GuestDisks

SAMPLING_S = 5.0
VALID_S = 600.0
FROM_BYTES = 8 << 20
"""Less data is not worth a process."""
_SAMPLER = Path(__file__).with_name("sampler.py")


class _Measured(NamedTuple):
    at_s: float
    data_bytes: int
    ratio: float


class Compression:
    """Estimates the size of disks in a backup."""

    def __init__(self, storages: Storages) -> None:
        self._storages = storages
        self._measured: dict[str, _Measured] = {}

    async def compressed_bytes(self, data_bytes: Mapping[str, int]) -> dict[str, int]:
        """Returns the compressed size of some volumes' data. What can't be measured in time counts in full.

        No estimate exceeds ``data_bytes``, which a storage such as ZFS has compressed already.
        """
        now_s = time.monotonic()
        self._measured = {name: each for name, each in self._measured.items() if now_s - each.at_s < VALID_S}
        largest_first = sorted(data_bytes, key=data_bytes.__getitem__, reverse=True)
        paths: dict[str, Path] = {}
        for name in (name for name in largest_first if self._is_due(name, data_bytes[name])):
            with contextlib.suppress(KvorumError):
                volume = VolumeId.parse(name)
                paths[name] = GuestDisks.of(self._storages.get(volume.storage)).path(volume)
        for name, line in zip(paths, await _sample(list(paths.values())), strict=False):
            ratio = min(1.0, int(line) / data_bytes[name]) if line else 1.0
            self._measured[name] = _Measured(now_s, data_bytes[name], ratio)
        ratios = {name: each.ratio for name, each in self._measured.items()}
        return {name: int(size * ratios.get(name, 1.0)) for name, size in data_bytes.items()}

    def _is_due(self, name: str, data_bytes: int) -> bool:
        if (last := self._measured.get(name)) is None:
            return data_bytes >= FROM_BYTES
        return data_bytes > 0 and abs(data_bytes - last.data_bytes) > last.data_bytes / 10


async def _sample(paths: list[Path]) -> list[str]:
    if not paths:
        return []
    command = programs.script(_SAMPLER, str(SAMPLING_S), *map(str, paths), has_packages=True)
    try:
        return (await programs.run(command, 2 * SAMPLING_S)).stdout.decode().splitlines()
    except OSError:  # also the deadline
        return []
