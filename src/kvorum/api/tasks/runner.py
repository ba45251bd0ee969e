"""Runs long operations (tasks) in pvedaemon. Each task gets an id (UPID), a log file and a saved result."""

from __future__ import annotations

import asyncio
import logging
import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from kvorum.api.declaration import ROOT, Detached, Identity, Work
from kvorum.api.tasks.archive import Archive, ends_with_newline
from kvorum.api.tasks.follow import Follower
from kvorum.api.tasks.log_file import TaskLogFile
from kvorum.api.tasks.old_logs import OldLogs
from kvorum.api.tasks.process import start_ticks
from kvorum.api.tasks.record import OK, TaskRecord, first_line, newest_first
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.current_task import logging_to
from kvorum.core.error_codes import Cause, ErrorCode
from kvorum.core.errors import Conflict, DeadlineExceeded, Failure, KvorumError
from kvorum.core.ids import Upid
from kvorum.core.task_lines import Mark, result

log = logging.getLogger(__name__)

MAX_RUNNING = 200
"""The maximum number of running tasks. Further ones are refused."""
MAX_RUNNING_PER_USER = 100
"""The same for a user with all their tokens, except root. So one tenant can't lock the others out."""
STOP_TIMEOUT_S = 30.0
INTERRUPTED = "interrupted: pvedaemon restarted"
"""The status of a task that was running when its daemon ended."""
LOG_REMOVED = "this log no longer exists; a node removes its oldest logs when they take too much space"
RECENT = 25
"""The number of ended tasks that a node publishes in the cluster-wide task list."""


def _without_token(user: str) -> str:
    name, at, rest = user.rpartition("@")
    return name + at + rest.partition("!")[0]


@dataclass(slots=True)
class _Running:
    record: TaskRecord
    task: asyncio.Task[None]
    file: TaskLogFile
    on_read: Callable[[Identity], None] | None = None
    detached: Detached | None = None
    done: asyncio.Event = field(default_factory=asyncio.Event)
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    """An event that wakes the log's readers when the task writes a line, reports progress or ends.

    The event is never cleared. It is replaced by a new one instead.
    """
    stopped_by: str = ""

    def stop(self, initiator: str) -> None:
        """Cancel the task, but only once: a second cancellation would interrupt its clean-up."""
        if not self.stopped_by:
            self.stopped_by = initiator
            self.task.cancel()


class TaskRunner:
    """Starts, stops and records the tasks of this daemon.

    ``node`` is a function that returns the node's name, because the name can change. ``on_change`` is called
    whenever a task starts or ends. ``cluster_log(user, message, ok)`` writes an entry to the cluster log,
    where ``ok`` is false for a failure.
    """

    def __init__(
        self,
        node: Callable[[], str],
        archive: Archive,
        on_change: Callable[[], None],
        cluster_log: Callable[[str, str, bool], None],
    ) -> None:
        self._node = node
        self._archive = archive
        self._on_change = on_change
        self._cluster_log = cluster_log
        self._pid = os.getpid()
        self._ticks = start_ticks(self._pid) or 0
        self._count = 0
        self._running: dict[Upid, _Running] = {}
        self._recent: list[TaskRecord] = []
        self._unsaved: dict[Upid, tuple[str, ...]] = {}
        """The log lines that could not be written to disk, by UPID. Only recently ended tasks are kept."""
        self._marks: dict[Upid, Mapping[str, Mark]] = {}
        """The marks in the logs of running and recently ended tasks."""
        self._resumers: dict[str, Callable[[int], Work]] = {}
        self._left: list[tuple[TaskRecord, int]] = []
        """The detached tasks that no daemon follows at the moment, each with the length of its log."""
        self._last_disk_error = ""
        """The disk error that was reported last. It is kept to avoid reporting the same error again."""
        self.old_logs = OldLogs(archive.directory, lambda: {str(record.upid) for record in self.latest()})

    def add_resumer(self, type: str, resumer: Callable[[int], Work]) -> None:
        """Say how to continue a type of detached task. ``resumer`` gets the number of lines in its log."""
        self._resumers[type] = resumer

    def recover(self) -> None:
        """Load the most recent tasks from disk when the daemon starts.

        Tasks that were still running when the previous daemon exited are first recorded as ended, except
        those that ``resume`` continues.
        """
        with self._catch_disk_errors():
            self._archive.prepare()
        for record in self._archive.active():
            if self._archive.find(record.upid) is None:
                with self._catch_disk_errors():
                    if record.upid.type in self._resumers and not self._archive.status_from_log(record.upid):
                        self._left.append((record, len(self._archive.log_lines(record.upid) or ())))
                    else:
                        self._record_interrupted(record)
        with self._catch_disk_errors():
            self._write_active()
        for ended in self._archive.ended():
            self._recent.append(ended)
            if len(self._recent) >= RECENT:
                break

    def resume(self) -> None:
        """Continue the detached tasks that ``recover`` has found, under their old UPIDs."""
        while self._left:
            record, lines = self._left.pop()
            self._launch(record.upid, self._resumers[record.upid.type](lines))

    def start(self, work: Work, user: str) -> str:
        """Start ``work`` for ``user`` and return its UPID.

        Raises ``KvorumError`` if too many tasks are running.
        """
        if len(self._running) >= MAX_RUNNING:
            raise KvorumError(
                f"{MAX_RUNNING} tasks are already running on node '{self._node()}'; try again later"
            )
        owner = _without_token(user)
        own = sum(_without_token(upid.user) == owner for upid in self._running)
        if owner != ROOT and own >= MAX_RUNNING_PER_USER:
            raise KvorumError(
                f"'{owner}' already has {own} running tasks on node '{self._node()}'; try again later"
            )
        self._count = (self._count + 1) & 0xFFFF
        upid = Upid(
            node=self._node(),
            pid=self._pid,
            pstart=(self._ticks << 16) | self._count,
            starttime=int(time.time()),
            type=work.type,
            id=work.id,
            user=user,
        )
        self._launch(upid, work)
        self._cluster_log(user, f"starting task {upid}", True)
        return str(upid)

    def _launch(self, upid: Upid, work: Work) -> None:
        file = TaskLogFile(
            self._archive.log_file(upid),
            lambda f, text: self._progress(upid, f, text),
            lambda: self._wake_followers(upid),
            self._report_disk_error,
        )
        self._marks[upid] = file.marks
        task = asyncio.create_task(self._run(upid, work, file), name=str(upid))
        self._running[upid] = _Running(TaskRecord(upid), task, file, work.on_polled, work.detached)
        if work.detached is not None:
            work.detached.on_started(str(upid))
        task.add_done_callback(lambda _: self._end_unstarted(upid, work, file))
        with self._catch_disk_errors():
            self._write_active()
        self._on_change()

    async def wait(self, upid: str, timeout: float | None = None) -> TaskRecord:
        """Wait for the end of a task and return its record.

        Raises ``DeadlineExceeded`` after ``timeout`` seconds, but leaves the task running. Raises
        ``KvorumError`` if the task does not exist.
        """
        running = self._running.get(_parse(upid))
        if running is not None:
            try:
                async with asyncio.timeout(timeout):
                    await running.done.wait()
            except TimeoutError:
                raise DeadlineExceeded(f"task '{upid}' did not end within {timeout:g} s") from None
            return running.record
        return self.find(upid)

    def find(self, upid: str) -> TaskRecord:
        """Returns the record of a task on this node. Raises ``KvorumError`` if the task does not exist."""
        parsed = _parse(upid)
        running = self._running.get(parsed)
        if running is not None:
            return running.record
        for record in self._recent:
            if record.upid == parsed:
                return record
        record_on_disk = self._archive.find(parsed)
        if record_on_disk is not None:
            return record_on_disk
        if not self._archive.log_file(parsed).exists():
            raise KvorumError(f"no such task '{upid}' on node '{self._node()}': it does not exist")
        return TaskRecord(parsed).ended(parsed.starttime, "unknown")

    def notify_polled(self, upid: str, identity: Identity) -> None:
        """Tell a running task that the user ``identity`` has read the task's status or log.

        This calls the task's callback ``Work.on_polled``, if it has one.
        """
        running = self._running.get(_parse(upid))
        if running is not None and running.on_read is not None:
            running.on_read(identity)

    def follow(self, upid: str) -> Follower:
        """Returns a ``Follower`` for the task's log. Raises ``KvorumError`` if the task does not exist."""
        parsed = _parse(upid)
        self.find(upid)

        def state() -> tuple[TaskRecord, asyncio.Event | None]:
            running = self._running.get(parsed)
            return (running.record, running.changed) if running else (self.find(upid), None)

        return Follower(
            self._archive.log_file(parsed),
            state,
            lambda: self._lines_unsaved(parsed),
            self._marks.get(parsed, {}),
        )

    async def lines(self, upid: str) -> list[str]:
        """Returns all lines of a task's log, including those that could not be written to disk.

        Raises ``KvorumError`` if the task does not exist.
        """
        parsed = _parse(upid)
        self.find(upid)
        saved = await asyncio.to_thread(self._archive.log_lines, parsed)
        return [*(saved or ()), *self._lines_unsaved(parsed)]

    def line_causes(self, upid: Upid) -> Mapping[str, Cause]:
        """Maps the warnings in the log of a task that has just ended to their causes."""
        return next((record.line_causes for record in self._recent if record.upid == upid), {})

    async def stop(self, upid: str, user: str) -> None:
        """Cancel a task and wait until it has cleaned up. Does nothing if it has ended already.

        Raises ``DeadlineExceeded`` if the clean-up takes longer than ``STOP_TIMEOUT_S``.
        """
        running = self._running.get(_parse(upid))
        if running is None:
            self.find(upid)
            return
        if running.detached is not None:
            await running.detached.stop(user)
        else:
            running.stop(user)
        await self.wait(upid, STOP_TIMEOUT_S)

    async def shut_down(self, timeout: float = STOP_TIMEOUT_S) -> None:
        """Cancel all tasks, and wait at most ``timeout`` seconds for them to clean up and end.

        Detached tasks stay in the list of running tasks, for the next daemon.
        """
        tasks = [running.task for running in self._running.values() if not running.task.done()]
        for running in self._running.values():
            running.stop("the end of pvedaemon")
        if tasks:
            await asyncio.wait(tasks, timeout=timeout)
        for running in self._running.values():
            if not running.task.done():
                log.warning("task %s did not clean up within %g s", running.record.upid, timeout)

    def running(self) -> list[TaskRecord]:
        """Returns the running tasks, newest first."""
        return newest_first(running.record for running in self._running.values())

    def latest(self) -> list[TaskRecord]:
        """Returns the running and the recently ended tasks.

        This is the list that is published to all nodes.
        """
        return newest_first([*self.running(), *self._recent[:RECENT]])

    def ended(self) -> list[TaskRecord]:
        """Returns all ended tasks from the index files, newest first. This call blocks."""
        return newest_first(self._archive.ended())

    async def _run(self, upid: Upid, work: Work, file: TaskLogFile) -> None:
        failure, cause = None, None
        with file:
            try:
                with logging_to(file, str(upid)):
                    await work.run(file)
                status = f"WARNINGS: {file.warnings}" if file.warnings else OK
            except asyncio.CancelledError:
                if work.detached is not None:
                    return
                # Don't re-raise: the task ends anyway, and the code below must still record its end.
                status = self._cancel_status(upid)
            except KvorumError as error:
                status, failure, cause = str(error), error.failure, error.cause
                if "\n" in status:
                    file.line(status)
            except Exception as error:
                log.exception("task %s failed", upid)
                status, failure = describe_unexpected(error), Failure.NOT_HERE
            ended = self._running[upid].record.ended(int(time.time()), status)
            downtime_ms = file.downtime_ms if ended.succeeded else None
            record = replace(
                ended, failure=failure, cause=cause, downtime_ms=downtime_ms, line_causes=file.causes
            )
            last = f"TASK {record.status}" if record.succeeded else f"TASK ERROR: {record.status}"
            file.end(result(last, work.result) if record.succeeded and work.result else last)
        self._end(record)

    def _cancel_status(self, upid: Upid) -> str:
        running = self._running.get(upid)
        initiator = running.stopped_by if running else ""
        return f"interrupted: stopped by {initiator}" if initiator else "interrupted"

    def _end_unstarted(self, upid: Upid, work: Work, file: TaskLogFile) -> None:
        """Record the end of a task that was cancelled before it began to run.

        Does nothing for a task that did run, because ``_run`` has already recorded its end.
        """
        running = self._running.get(upid)
        if running is None or work.detached is not None:
            return
        record = running.record.ended(int(time.time()), self._cancel_status(upid))
        with file:
            file.end(f"TASK ERROR: {record.status}")
        self._end(record)
        if work.on_skipped is not None:
            work.on_skipped()

    def _end(self, record: TaskRecord) -> None:
        running = self._running.pop(record.upid)
        running.record = record
        self._recent.insert(0, record)
        for forgotten in self._recent[RECENT * 2 :]:
            self._marks.pop(forgotten.upid, None)
        del self._recent[RECENT * 2 :]
        if running.file.unsaved:
            self._unsaved[record.upid] = running.file.unsaved
        for old in self._unsaved.keys() - {recent.upid for recent in self._recent}:
            del self._unsaved[old]
        with self._catch_disk_errors():
            self._archive.append(record)
            self._write_active()
            self._last_disk_error = ""
        self.old_logs.count(running.file.size_bytes)
        running.done.set()
        running.changed.set()
        self._on_change()
        ok = record.succeeded
        self._cluster_log(record.upid.user, f"end task {record.upid} {record.status}", ok)

    def _record_interrupted(self, record: TaskRecord) -> None:
        """Record the end of a task that was still running when the previous daemon exited.

        The status comes from the last line of the task's log, or is ``INTERRUPTED`` if the log has no status.
        """
        logged_status = self._archive.status_from_log(record.upid)
        ended = record.ended(int(time.time()), logged_status or INTERRUPTED)
        if logged_status is None:
            ended = replace(ended, cause=ErrorCode.TASK_INTERRUPTED.cause())
            log_file = self._archive.log_file(record.upid)
            separator = "" if ends_with_newline(log_file) else "\n"
            with TaskLogFile(log_file, lambda *_: None) as file:
                file.end(f"{separator}TASK ERROR: {ended.status}")
        self._archive.append(ended)

    def _progress(self, upid: Upid, fraction: float, text: str) -> None:
        running = self._running.get(upid)
        if running is not None:
            running.record = replace(running.record, progress=fraction, activity=first_line(text))
            self._wake_followers(upid)

    def _wake_followers(self, upid: Upid) -> None:
        running = self._running.get(upid)
        if running is not None:
            running.changed.set()
            running.changed = asyncio.Event()

    def _lines_unsaved(self, upid: Upid) -> tuple[str, ...]:
        """Returns the lines that follow those in a task's log file."""
        if running := self._running.get(upid):
            return running.file.unsaved
        return self._unsaved.get(upid) or (
            () if os.path.lexists(self._archive.log_file(upid)) else (LOG_REMOVED,)
        )

    @contextmanager
    def _catch_disk_errors(self) -> Iterator[None]:
        """Catch and report an ``OSError`` from writing the task lists, so that tasks continue."""
        try:
            yield
        except OSError as error:
            self._report_disk_error(error)

    def _report_disk_error(self, error: OSError) -> None:
        """Report that logs can't be written, with advice for the administrator.

        If the same error occurs several times in a row, it is reported only once.
        """
        cause = os.strerror(error.errno or 0)
        if cause == self._last_disk_error:
            return
        self._last_disk_error = cause
        text = (
            f"Can't write task logs to {self._archive.directory} on node '{self._node()}': {cause}. "
            "Tasks continue and write to the journal of pvedaemon. Free some space there."
        )
        log.error("%s", text)
        self._cluster_log("root@pam", text, False)

    def _write_active(self) -> None:
        left = (record for record, _ in self._left)
        self._archive.write_active([*left, *(running.record for running in self._running.values())])


def _parse(upid: str) -> Upid:
    try:
        return Upid.parse(upid)
    except ValueError as error:
        raise Conflict(str(error)) from None
