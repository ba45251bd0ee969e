"""Measures a container's usage from the files of its cgroup (see the kernel's admin-guide/cgroup-v2)."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from kvorum.guests.model.status.statistics import Traffic, traffic

IDLE_SHARE = 0.01
IDLE_INTERVAL_S = 9.0
"""A container that uses less than ``IDLE_SHARE`` of a core has its other figures read only this often."""
_CACHE = re.compile(rb"^(?:in)?active_file (\d+)$", re.MULTILINE)
_DISK = re.compile(rb" rbytes=(\d+) wbytes=(\d+)")


class Figures(msgspec.Struct, frozen=True):
    """Sizes in bytes. ``memory`` is without the page cache. A figure that the kernel lacks is 0."""

    memory: int = 0
    swap: int = 0
    read: int = 0
    written: int = 0
    net: Traffic = Traffic()
    disk: tuple[int, int] | None = None
    """The used and the total size of the root volume."""


class Meter:
    """The usage of one container."""

    def __init__(
        self, cgroup: Path, ports: Callable[[], Sequence[str]], disk: Callable[[], tuple[int, int] | None]
    ) -> None:
        """``ports`` returns the names of the node's ends of the container's cards."""
        self._cgroup = f"{cgroup}/"
        self._ports = ports
        self._disk = disk
        self._used_s: float | None = None
        self.at = 0.0
        self._figures_due = 0.0
        self.cores = 0.0
        """How many cores the container has kept busy between the last two measurements."""
        self.figures = Figures()

    def measure(self) -> None:
        """Take a measurement. For an idle container, it reads only one small file."""
        words, now = self._read("cpu.stat").split(None, 2), time.monotonic()
        used_s = int(words[1]) / 1e6 if words else 0.0
        if self._used_s is not None and now > self.at:
            self.cores = max(0.0, used_s - self._used_s) / (now - self.at)
        self._used_s, self.at = used_s, now
        if self.cores >= IDLE_SHARE or now >= self._figures_due:
            self._figures_due = now + IDLE_INTERVAL_S
            self.figures = self._figures()

    def _figures(self) -> Figures:
        cache = sum(map(int, _CACHE.findall(self._read("memory.stat"))))
        # A stacked device, such as a logical volume, has a line for each layer.
        disks = [(int(read), int(written)) for read, written in _DISK.findall(self._read("io.stat"))]
        return Figures(
            memory=max(0, int(self._read("memory.current") or 0) - cache),
            swap=int(self._read("memory.swap.current") or 0),
            read=max((read for read, _ in disks), default=0),
            written=max((written for _, written in disks), default=0),
            net=traffic(self._ports()),
            disk=self._disk(),
        )

    def _read(self, name: str) -> bytes:
        try:
            descriptor = os.open(self._cgroup + name, os.O_RDONLY | os.O_CLOEXEC)
            try:
                return os.read(descriptor, 8192)
            finally:
                os.close(descriptor)
        except OSError:
            return b""
