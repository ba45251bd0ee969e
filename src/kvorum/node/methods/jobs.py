"""The API method that lists the next run times of a schedule."""

from __future__ import annotations

import contextlib
import time

from pydantic import Field

from kvorum.api.declaration import Context, LoggedIn, Parameters, Schedule, method
from kvorum.api.tasks.schedule import next_run
from kvorum.core.calendar_event import CalendarEvent
from kvorum.node.methods.models import Row


class ScheduleQuery(Parameters):
    schedule: Schedule = Field(
        description=(
            "The schedule to evaluate, such as 'hourly' or '02:30'. Kvorum understands a subset of "
            "systemd's calendar events."
        )
    )
    starttime: int | None = Field(None, description="List the run times after this Unix time. Default: now.")
    iterations: int = Field(10, ge=1, le=100, description="The number of future run times to list.")


@method("GET", "/cluster/jobs/schedule-analyze", permission=LoggedIn())
async def schedule_analyze(ctx: Context, p: ScheduleQuery) -> list[Row]:
    """List the next times at which a job with a given schedule would run."""
    event = CalendarEvent.parse(p.schedule)
    moment: float | None = p.starttime if p.starttime is not None else time.time()
    rows: list[Row] = []
    with contextlib.suppress(ValueError, OverflowError, OSError):  # the start time is not a date
        while moment is not None and len(rows) < p.iterations:
            if (moment := next_run(event, moment)) is not None:
                rows.append({"timestamp": int(moment), "utc": time.asctime(time.gmtime(moment))})
    return rows
