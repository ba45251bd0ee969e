"""Throttles a backup that slows down its guest's disk writes.

This module pauses the backup's worker process from time to time. It compares the guest's write rate during
the pauses with the rate between them. The more the backup slows the guest down, the longer the pauses get.

I/O priorities alone are not enough, for two reasons: the guest's own QEMU reads the disks for the backup, and
most I/O schedulers ignore priorities.

``Throttle`` calculates the pauses without doing any I/O, and ``regulate`` carries them out.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from typing import NamedTuple

from kvorum.core import clock
from kvorum.core.guest_errors import GuestError
from kvorum.core.reconciler import until
from kvorum.guests.operations.point_in_time import PointInTime
from kvorum.guests.qemu.qmp import Monitor

WORK_S = 0.2
"""The length of a work period, in seconds.

The backup runs for one work period. The throttle then decides whether to pause the backup.
"""
BUSY = 0.2
"""A guest counts as busy if it spends at least this fraction of the time on writes and flushes.

The backup pauses only for a busy guest. Other guests can catch up in their idle time.
"""
ALLOWED_LOSS = 0.05
"""The fraction of its write rate that a guest may lose to the backup."""
LONGEST_PAUSE_S = 14 * WORK_S
PROBE_EVERY = 25
"""The maximum number of work periods (``WORK_S``) for which the backup runs without a pause.

After that many periods, the throttle pauses the backup and measures how fast the undisturbed guest writes. A
period counts only if the guest is busy.
"""
MAX_PAUSED_S = 1800.0
MAX_SCRATCH_BYTES = 1 << 30
"""Once the scratch files reach this size, the backup runs without pauses.

The scratch files hold the old content of blocks that the guest has overwritten during the backup.
``MAX_PAUSED_S`` limits the total pause time in the same way. Beyond either limit, finishing the backup
matters more than the guest's speed.
"""
_DECAY_FACTOR = 0.8
"""The decay in the moving average of the guest's write rate.

Each time a new measurement is added, the older ones are multiplied by this factor.
"""


class Writes(NamedTuple):
    """A guest's writes in a period: the period's length, the bytes written, and the time spent writing."""

    seconds: float
    size: int
    busy_s: float


class Throttle:
    """Decides how long to pause the backup's worker.

    Call ``pause_s`` each time the worker has run for ``WORK_S`` seconds. Call ``record_pause`` after each
    pause.
    """

    def __init__(self) -> None:
        self.paused_s = 0.0
        self._rate_with_backup = self._rate_without_backup = 0.0
        self._periods_since_pause = PROBE_EVERY

    def pause_s(self, with_backup: Writes, scratch_bytes: int) -> float:
        """Returns how many seconds to pause the backup now, or 0 for no pause.

        Call this each time the backup has run for ``WORK_S`` seconds. ``with_backup`` describes the guest's
        writes during that time. ``scratch_bytes`` is the current size of the scratch files (see
        ``MAX_SCRATCH_BYTES``).
        """
        is_urgent = self.paused_s >= MAX_PAUSED_S or scratch_bytes >= MAX_SCRATCH_BYTES
        if is_urgent or with_backup.busy_s < BUSY * with_backup.seconds:
            return 0.0
        loss = 1 - self._rate_with_backup / self._rate_without_backup if self._rate_without_backup else 0.0
        if loss > ALLOWED_LOSS:
            return min(with_backup.seconds * max(loss / ALLOWED_LOSS - 1, 0.25), LONGEST_PAUSE_S)
        self._periods_since_pause += 1
        return WORK_S if self._periods_since_pause >= PROBE_EVERY else 0.0

    def record_pause(self, with_backup: Writes, without_backup: Writes) -> None:
        """Record the guest's writes just before a pause of the backup, and during that pause."""
        self.paused_s += without_backup.seconds
        self._rate_with_backup = (
            _DECAY_FACTOR * self._rate_with_backup + with_backup.size / with_backup.seconds
        )
        self._rate_without_backup = (
            _DECAY_FACTOR * self._rate_without_backup + without_backup.size / without_backup.seconds
        )
        self._periods_since_pause = 0


async def regulate(throttle: Throttle, monitor: Monitor, worker: int, point: PointInTime) -> None:
    """Pause and resume a backup's worker process as ``throttle`` decides.

    ``worker`` is the id of the worker's process group. The function runs until it is cancelled, or until QEMU
    or the worker has exited.
    """

    async def has_ended() -> bool:
        with contextlib.suppress(GuestError, ProcessLookupError):
            with_backup = await _measure_writes(monitor, WORK_S)
            if pause_s := throttle.pause_s(with_backup, point.scratch_bytes):
                os.killpg(worker, signal.SIGSTOP)
                try:
                    throttle.record_pause(with_backup, await _measure_writes(monitor, pause_s))
                finally:
                    os.killpg(worker, signal.SIGCONT)
            return False
        return True

    await until(has_ended, every_s=0.0)


async def _measure_writes(monitor: Monitor, seconds: float) -> Writes:
    first = await _counters(monitor)
    await clock.sleep(seconds)
    last = await _counters(monitor)
    return Writes(last.seconds - first.seconds, last.size - first.size, last.busy_s - first.busy_s)


async def _counters(monitor: Monitor) -> Writes:
    disks = [row["stats"] for row in await monitor.execute("query-blockstats") if row.get("qdev")]
    busy_ns = sum(disk["wr_total_time_ns"] + disk["flush_total_time_ns"] for disk in disks)
    return Writes(time.monotonic(), sum(disk["wr_bytes"] for disk in disks), busy_ns / 1e9)
