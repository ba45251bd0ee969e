"""Brings QEMU's mirror jobs in sync and ends them, so that their copies may be committed.

A job copies its disk once in the mode ``background``, which doesn't slow the guest. But in that mode a busy
guest can change data as fast as the job copies it, for ever. So the rest is copied in the mode
``write-blocking``, in which each write goes to both volumes, and the rest can only shrink.

A mirror job passes no flush to its copy, and the guest doesn't learn of a failed write to the copy. Only the
end of the job flushes the copy and reports the result. So a copy is complete only after ``flush``, and only
for as long as the guest stays paused. A disk move, a live restore, a clone and a migration rely on this.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.guests.qemu.qmp import Event, Monitor, Subscription

type State = Mapping[str, Any]
"""A job's entry in the answer to ``query-block-jobs``."""

EVENTS = ("BLOCK_JOB_READY", "BLOCK_JOB_COMPLETED", "BLOCK_JOB_CANCELLED")
"""Listen to these from before a job's start, because only they tell why it has failed."""
TICK_S = 1.0
POLL_S = 0.02
END_S = 60.0
BLOCKED_S = 30.0
"""A write-blocking job that hangs for so long fails, because the guest's writes hang with it."""
_IN_SYNC_BYTES = 1 << 20


async def first_mode(monitor: Monitor, *, is_seeded: bool) -> str:
    """Returns the ``copy-mode`` in which a job starts. For ``is_seeded``, see ``seeding``."""
    # A write-blocking job writes even while it is paused, and the seed could overwrite these writes.
    return "background" if is_seeded or await _can_change_mode(monitor) else "write-blocking"


async def until_in_sync(
    monitor: Monitor, events: Subscription, jobs: Mapping[str, str], report: Callable[[Sequence[State]], None]
) -> None:
    """Wait until the jobs have next to nothing left to copy. Raises ``GuestError`` if one of them fails.

    ``jobs`` maps the id of each job to its disk's key. ``report`` gets their states once a second.
    """
    watch = _Watch(monitor, events, jobs, report)
    first_pass_bytes: dict[str, int] = {}

    def has_copied_once(job: State) -> bool:
        if job["ready"] or not job["len"]:  # the length is 0 while the job looks for the disk's data
            return bool(job["ready"])
        return bool(job["offset"] >= first_pass_bytes.setdefault(job["device"], job["len"]))

    await watch.until_all(has_copied_once, TICK_S)
    if await _can_change_mode(monitor):
        for job in jobs:
            change = {"id": job, "type": "mirror", "copy-mode": "write-blocking"}
            with contextlib.suppress(QmpRefused):  # the job has just failed, and the next wait says why
                await monitor.execute("block-job-change", change)
    now = asyncio.get_running_loop().time
    last_progress: dict[str, tuple[int, float]] = {}

    def is_in_sync(job: State) -> bool:
        name = job["device"]
        offset, at = last_progress.get(name, (-1, 0.0))
        if job["offset"] != offset or not job["busy"]:  # a job that obeys its rate limit is not busy
            last_progress[name] = job["offset"], now()
        elif now() - at > BLOCKED_S:
            raise GuestError(f"{jobs[name]}: no data has reached the copy for {BLOCKED_S:g} s")
        return _has_caught_up(job)

    await watch.until_all(is_in_sync, POLL_S)  # QEMU sends no event for this


async def _can_change_mode(monitor: Monitor) -> bool:
    """Returns whether this is QEMU 8.2 or later."""
    return any(each["name"] == "block-job-change" for each in await monitor.execute("query-commands"))


def _has_caught_up(job: State) -> bool:
    # The length includes a write-blocking guest's writes in flight, which may never be few.
    is_close = job.get("actively-synced") or job["len"] - job["offset"] <= _IN_SYNC_BYTES
    return bool(job["status"] == "ready" and is_close)


class _Watch:
    """Follows running jobs, and reports their progress."""

    def __init__(
        self,
        monitor: Monitor,
        events: Subscription,
        jobs: Mapping[str, str],
        report: Callable[[Sequence[State]], None],
    ) -> None:
        self._monitor = monitor
        self._events = events
        self._jobs = jobs
        self._report = report
        self._now = asyncio.get_running_loop().time
        self._report_at = self._now() + TICK_S

    async def until_all(self, is_done: Callable[[State], bool], every_s: float) -> None:
        """Wait until ``is_done`` holds for all jobs at once."""
        while True:
            all_jobs = await self._monitor.execute("query-block-jobs")
            states = [job for job in all_jobs if job["device"] in self._jobs]
            if len(states) < len(self._jobs):
                raise self._failure(await self._events.until(self._is_end, END_S))
            if not [job for job in states if not is_done(job)]:
                return
            if self._now() >= self._report_at:
                self._report_at = self._now() + TICK_S
                self._report(states)
            with contextlib.suppress(TimeoutError):
                if self._is_end(event := await self._events.next(every_s)):
                    raise self._failure(event)

    def _is_end(self, event: Event) -> bool:
        return event.name != "BLOCK_JOB_READY" and event.data["device"] in self._jobs

    def _failure(self, end: Event) -> GuestError:
        key, reason = self._jobs[end.data["device"]], end.data.get("error", "I/O error")
        return GuestError(f"{key}: the copy was interrupted: {reason}")


async def flush(monitor: Monitor, jobs: Mapping[str, str]) -> None:
    """End a paused guest's mirror jobs once their copies are complete and flushed. The guest keeps its disks.

    ``jobs`` maps the id of each job, which must be ready, to its disk's key. Raises ``GuestError``.
    """
    if jobs and (await monitor.execute("query-status"))["running"]:
        raise GuestError(
            f"{', '.join(jobs.values())}: the VM was resumed before the copy was complete; try again"
        )
    await _end(monitor, jobs, "block-job-cancel")


async def switch(monitor: Monitor, jobs: Mapping[str, str]) -> None:
    """End mirror jobs, and switch the guest to their copies. ``jobs`` and errors are as in ``flush``."""
    await _end(monitor, jobs, "block-job-complete")


async def _end(monitor: Monitor, jobs: Mapping[str, str], command: str) -> None:
    waiting = set(jobs)
    async with monitor.listen("BLOCK_JOB_COMPLETED") as events:
        for job, key in jobs.items():
            try:
                await monitor.execute(command, {"device": job})
            except QmpRefused as error:
                raise GuestError(
                    f"{key}: the copy was interrupted; check that its storage works and has free space"
                ) from error
        while waiting:
            event = await events.until(lambda event: event.data["device"] in waiting, END_S)
            if "error" in event.data:
                raise GuestError(
                    f"{jobs[event.data['device']]}: the last writes did not reach the copy: "
                    f"{event.data['error']}"
                )
            waiting.remove(event.data["device"])
