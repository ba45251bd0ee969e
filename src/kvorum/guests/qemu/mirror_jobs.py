"""Ends QEMU's mirror jobs, so that their copies may be committed.

A mirror job passes no flush to its copy, and the guest doesn't learn of a failed write to the copy. Only the
end of the job flushes the copy and reports the result. So a copy is complete only after ``flush``, and only
for as long as the guest stays paused. A disk move, a live restore, a clone and a migration rely on this.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.guests.qemu.qmp import Monitor

END_S = 60.0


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
