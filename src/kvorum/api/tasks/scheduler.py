"""Starts the jobs of jobs.cfg that are due.

The scheduler's ``JobStateStore`` decides where a job runs. With ``LocalJobStateStore``, every node runs the
job. For example, each node backs up its own guests:

    Scheduler(store, "vzdump", LocalJobStateStore(path), start)

With ``SharedJobStateStore``, only one node of the cluster runs the job:

    Scheduler(store, "realm-sync", SharedJobStateStore(store), start)
"""

from __future__ import annotations

import asyncio
import functools
import logging
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

import msgspec

from kvorum.api.tasks.schedule import JobState, due, next_run
from kvorum.core import durable
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.entry_checks import BOOLEAN, ENABLED, Guard, Guards
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.reconciler import Reconciler
from kvorum.core.sections import Section, SectionFile
from kvorum.store import Expect, File, Store, Write, edit_file

log = logging.getLogger(__name__)

FILE = "jobs.cfg"
GUARDS = Guards(
    {
        "vzdump": (ENABLED, Guard("remove", BOOLEAN), Guard("protected", BOOLEAN)),
        "snapshot": (ENABLED,),
        "realm-sync": (ENABLED, Guard("enable-new")),
    }
)
SHARED_FILE = "job-runs.json"
LONGEST_WAIT_S = 60.0
"""The longest sleep between two checks for due jobs, in seconds.

The scheduler wakes up this often because the system clock may be changed while it sleeps.
"""
ATTEMPTS = 5
Start = Callable[[Section], Awaitable[None]]


@functools.lru_cache(maxsize=1)
def _sections(text: str) -> tuple[Section, ...]:
    return GUARDS.parse(text).sections


def jobs_of_type(store: Store, type: str) -> dict[str, Section]:
    """Returns the jobs of one type by their ids."""
    file, jobs = store.read(FILE), dict[str, Section]()
    for section in _sections(file.text) if file is not None else ():
        if section.id and section.type == type:
            jobs.setdefault(section.id, section)
    return jobs


async def change_jobs(
    store: Store, edit: Callable[[SectionFile], SectionFile], *, who: str, digest: str | None = None
) -> None:
    """Change jobs.cfg with ``edit_file``. ``edit`` must look up its job anew each time it is called."""
    await edit_file(store, FILE, lambda text: edit(GUARDS.parse(text)).render(), who=who, digest=digest)


class JobStateStore(ABC):
    """Stores the ``JobState`` of each job for a scheduler."""

    @abstractmethod
    async def read(self) -> dict[str, JobState]:
        """Returns the stored state of each job, by job id."""

    @abstractmethod
    async def write(self, states: Mapping[str, JobState]) -> bool:
        """Store new job states.

        Returns ``False`` and stores nothing if another node has changed the states since the last ``read``.
        Raises ``KvorumError`` if the states can't be stored, for example without quorum. In both cases, the
        caller must not start any job.
        """


class LocalJobStateStore(JobStateStore):
    """Keeps one node's job states in a local file, or in memory while that file can't be written."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._unwritten: dict[str, JobState] | None = None

    async def read(self) -> dict[str, JobState]:
        if self._unwritten is not None:
            return dict(self._unwritten)
        return await asyncio.to_thread(self._read)

    async def write(self, states: Mapping[str, JobState]) -> bool:
        try:
            await durable.in_thread(durable.write, self._path, msgspec.json.encode(states))
            self._unwritten = None
        except OSError as error:
            self._unwritten = dict(states)
            log.error("jobs: can't write '%s': %s", self._path, error.strerror)
        return True

    def _read(self) -> dict[str, JobState]:
        try:
            return _decoded(self._path.read_bytes())
        except FileNotFoundError:
            return {}
        except (OSError, msgspec.MsgspecError) as error:
            log.error("jobs: can't read '%s', so it is created again: %s", self._path, error)
            return {}


class SharedJobStateStore(JobStateStore):
    """Keeps the job states in /etc/pve, where all nodes share them.

    When a job is due, every node tries to record the run. Only one node succeeds, and that node starts the
    job.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._file: File | None = None

    async def read(self) -> dict[str, JobState]:
        self._file = self._store.read(SHARED_FILE)
        return shared_runs(self._store)

    async def write(self, states: Mapping[str, JobState]) -> bool:
        data = msgspec.json.format(msgspec.json.encode(states), indent=1) + b"\n"
        try:
            expected = Expect.as_read(SHARED_FILE, self._file)
            await self._store.transact([Write(SHARED_FILE, data)], [expected], who="root@pam")
        except Conflict:
            return False
        return True


def upcoming_run(job: Section) -> float | None:
    """Returns when a job's schedule is due next, in Unix seconds, or ``None`` if it never is."""
    time.tzset()  # see ``Scheduler.start_due``
    try:
        return next_run(CalendarEvent.parse(job.options.get("schedule", "")), time.time())
    except ValueError:
        return None


def shared_runs(store: Store) -> dict[str, JobState]:
    """Returns the state of each cluster-wide job by its id. An invalid state file counts as empty."""
    file = store.read(SHARED_FILE)
    try:
        return _decoded(file.data) if file is not None else {}
    except msgspec.MsgspecError:
        return {}


def _decoded(data: bytes) -> dict[str, JobState]:
    return msgspec.json.decode(data, type=dict[str, JobState])


class Scheduler:
    """Runs the jobs of one type on schedule.

    The function ``start`` must start a job or raise ``KvorumError``.
    """

    def __init__(
        self,
        store: Store,
        type: str,
        state_store: JobStateStore,
        start: Start,
        *,
        repeat_missed: bool = False,
    ) -> None:
        self._store = store
        self._type = type
        self._state_store = state_store
        self._start = start
        self._repeat_missed = repeat_missed
        self.reconciler = Reconciler(
            f"{type} jobs", self._step, on=[store.on_files(FILE)],
            every_s=LONGEST_WAIT_S, while_=lambda: jobs_of_type(store, type),
        )  # fmt: skip

    async def _step(self) -> float | None:
        next_due = await self.start_due(time.time())
        return None if next_due is None else max(next_due - time.time(), 0.0) + 0.1

    async def start_due(self, now: float) -> float | None:
        """Start the jobs that are due.

        Returns the time at which the next job is due, or ``None`` if unknown.
        """
        time.tzset()  # without this, a process never notices 'timedatectl set-timezone'
        for _ in range(ATTEMPTS):
            jobs, states = jobs_of_type(self._store, self._type), await self._state_store.read()
            due_ids, new_states, next_due = due(
                jobs, states, self._store.node, now, repeat_missed=self._repeat_missed
            )
            try:
                # Record the runs first, so that neither a restarted daemon nor another node repeats them.
                if new_states != states and not await self._state_store.write(new_states):
                    continue
            except KvorumError as error:  # without quorum, the jobs wait
                log.debug("can't start jobs of type %s now: %s", self._type, error)
                return None
            await self._start_all([jobs[id] for id in due_ids])
            return next_due
        return None

    async def _start_all(self, jobs: list[Section]) -> None:
        for job in jobs:
            try:
                await self._start(job)
            except (KvorumError, ValueError) as error:
                log.error("job '%s' of type %s could not start: %s", job.id, self._type, error)
            except Exception:
                log.exception("job '%s' of type %s could not start", job.id, self._type)
