"""Gives busy guests priority over the comparisons of whole disks, which follow a crash all at once.

I/O priorities can't do that: a guest's own QEMU reads its disks, and most I/O schedulers ignore them.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator

from kvorum.core import clock
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.status.statistics import read_records
from kvorum.replication.records.config import Job

BUSY_BYTES_S = 256 << 10
"""A guest that reads and writes more is busy. A hard disk has little time left if the requests are small."""
BUSY_S = 15.0
"""How long a guest counts as busy. Each node publishes the counters of its guests more often."""
SHARE = 1 / 3
"""The part of the time that all comparisons of a node together take beside a busy guest."""
LONGEST_REST_S = 30.0


class Priority:
    """Paces the comparisons of this node."""

    def __init__(self, manager: GuestManager) -> None:
        self._manager = manager
        self._compared: list[int] = []
        self._busy_until = float("-inf")

    @contextlib.contextmanager
    def comparing(self, job: Job) -> Iterator[Callable[[float], Awaitable[None]]]:
        """Yield the function that a comparison calls between its steps, with the duration of the last one."""
        seen: dict[tuple[int, str], tuple[float, int]] = {}

        async def rest(step_s: float) -> None:
            for name, (at, total) in (await self._counters(job)).items():
                before_at, before = seen.get(name, (at, total))
                if total - before > BUSY_BYTES_S * max(1.0, at - before_at):
                    self._busy_until = clock.now() + BUSY_S
                seen[name] = at, total
            if clock.now() < self._busy_until:
                await clock.sleep(min(LONGEST_REST_S, step_s * (len(self._compared) / SHARE - 1)))

        self._compared.append(job.vmid)
        try:
            yield rest
        finally:
            self._compared.remove(job.vmid)

    async def _counters(self, job: Job) -> dict[tuple[int, str], tuple[float, int]]:
        """Returns a time in seconds and the bytes up to then, for the guests of a job's two nodes."""
        store, counters = self._manager.store, dict[tuple[int, str], tuple[float, int]]()
        for node in (store.node, job.target):
            for each in read_records(store, node).get(node, ()):
                counters[each.vmid, "written"] = each.uptime, each.diskwrite
                if each.vmid not in self._compared:  # its process reads for the comparison too
                    counters[each.vmid, "read"] = each.uptime, each.diskread
        if (guest := self._manager.vm(job.vmid)) is not None:
            with contextlib.suppress(GuestError):  # the next step reports that
                disks = [row["stats"] for row in await guest.monitor.execute("query-blockstats")]
                total = sum(disk["rd_bytes"] + disk["wr_bytes"] for disk in disks)
                counters[job.vmid, "requested"] = time.monotonic(), total
        return counters
