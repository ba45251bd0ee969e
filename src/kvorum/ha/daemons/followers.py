"""Shows the jobs of this node's HA agent to the users who wait for them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field

from kvorum.api.declaration import TaskLog
from kvorum.core.current_task import report_downtime
from kvorum.core.reconciler import Signal
from kvorum.core.task_lines import detail
from kvorum.ha.agent import Job
from kvorum.ha.status.reports import FailedJob


@dataclass(slots=True, eq=False)
class Follower:
    """A user's task that waits for HA."""

    sid: str
    log: TaskLog
    ended: list[tuple[Job, FailedJob | None]] = field(default_factory=list)
    changed: Signal = field(default_factory=Signal)


class Followers:
    """Passes the log and the result of each job on to the tasks that follow the job's resource."""

    def __init__(self) -> None:
        self._followers: list[Follower] = []
        self._working: set[str] = set()

    @contextlib.contextmanager
    def follow(self, sid: str, log: TaskLog) -> Iterator[Follower]:
        """Copy the logs of a resource's jobs to ``log`` while the context is open."""
        follower = Follower(sid, log)
        self._followers.append(follower)
        try:
            yield follower
        finally:
            self._followers.remove(follower)

    def of(self, sid: str) -> list[Follower]:
        """Returns the followers of a resource."""
        return [follower for follower in self._followers if follower.sid == sid]

    def is_working(self, sid: str) -> bool:
        """Returns whether a job for the resource is running."""
        return sid in self._working

    def begin(self, job: Job, upid: str) -> None:
        """Announce that a job runs as the task ``upid``."""
        self._working.add(job.sid)
        for follower in self.of(job.sid):
            follower.log.line(detail(f"HA runs task {upid}"))

    def end(self, job: Job, failed: FailedJob | None) -> None:
        """Announce a job's result."""
        self._working.discard(job.sid)
        for follower in self.of(job.sid):
            if failed is not None:
                follower.log.line(detail(f"HA's task has failed: {failed.reason}"))
            follower.ended.append((job, failed))
            follower.changed.notify()


class SharedLog:
    """A job's task log, which also writes to the logs of the job's followers."""

    def __init__(self, log: TaskLog, followers: Followers, sid: str) -> None:
        self._log, self._followers, self._sid = log, followers, sid

    def line(self, text: str) -> None:
        """See ``TaskLog``."""
        for log in self._logs():
            log.line(text)

    def warn(self, text: str) -> None:
        """See ``TaskLog``."""
        for log in self._logs():
            log.warn(text)

    def progress(self, fraction: float, text: str = "") -> None:
        """See ``TaskLog``."""
        for log in self._logs():
            log.progress(fraction, text)

    def downtime(self, milliseconds: int) -> None:
        """See ``report_downtime``."""
        for log in self._logs():
            report_downtime(log, milliseconds)

    def _logs(self) -> list[TaskLog]:
        return [self._log, *(follower.log for follower in self._followers.of(self._sid))]
