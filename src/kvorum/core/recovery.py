"""Finishes operations that were interrupted by a failure, a crash or a power cut.

Each kind of operation has a ``Finisher``, and pvedaemon's one ``Recovery`` knows them all::

    recovery = Recovery(store, [snapshots.finisher, backups.finisher])
    async with recovery.running():                   # calls each finisher whenever it has work
        await recovery.catch_up(Urgency.BEFORE_GUESTS)
        for item in await recovery.pending():        # qm disk leftovers
            print(item.text)
        await recovery.finish_now(task_log)          # qm disk cleanup

If a finisher fails, it is called again every minute, after ``retry_now``, and whenever the cluster's
membership changes, for instance when quorum returns. A finisher never runs twice at once.

**How to add an operation that a crash can interrupt**

1. Record the operation before it changes anything. For a guest's volumes, use ``Unfinished.operation``
   (``guests/operations/volumes/unfinished.py``), and you are done. Otherwise use an ``IntentLog``
   (``core/intents.py``), or mark the guest's configuration (``MarkedGuests``).
2. Both give you a ``Finisher``. Pass it to ``base.recovery.add`` in your feature's ``set_up``, with a
   ``Stage`` if its order matters. The daemon then retries it, and ``qm disk leftovers`` and
   ``qm disk cleanup`` know the operation.
3. Add the record to ``tests/unit/server/test_interrupted_operations.py``, and the finisher to the order in
   ``tests/unit/server/test_features.py``.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Protocol

from kvorum.core import clock
from kvorum.core.background import cancelled_on_exit, start_task
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.errors import KvorumError
from kvorum.core.ranked import Ranked
from kvorum.core.reconciler import Reconciler, Signal, Source

log = logging.getLogger(__name__)

RETRY_S = 60.0
MIN_PAUSE_S = 1.0
"""The minimum pause between two attempts, in seconds.

The pause prevents a busy loop: an attempt may itself change the membership, which triggers the next attempt.
"""
CATCH_UP_S = 10.0
"""How long ``Recovery.catch_up`` waits for each finisher, in seconds."""


class Quorum(Protocol):
    """The part of the cluster's membership that recovery needs."""

    @property
    def quorate(self) -> bool:
        """Whether the node has quorum."""
        ...


class Memberships(Protocol):
    """The part of the store that recovery needs."""

    @property
    def membership(self) -> Quorum:
        """The current membership."""
        ...

    def watch_membership(self) -> AsyncIterator[Quorum]:
        """Yields the current membership, and then each new one."""
        ...


class Log(Protocol):
    """The log of the task that has asked for a clean-up."""

    def line(self, text: str) -> None: ...

    def warn(self, text: str) -> None: ...

    def progress(self, fraction: float, text: str = "") -> None: ...


class DaemonLog:
    """A task log that writes to the daemon's log, for operations that have no task.

    With ``quiet``, warnings are dropped. Set it for a retry, so that the same warnings aren't logged again.
    """

    def __init__(self, quiet: bool = False) -> None:
        self._quiet = quiet

    def line(self, text: str) -> None:
        log.info("%s", text)

    def warn(self, text: str) -> None:
        if not self._quiet:
            log.warning("%s", text)

    def progress(self, fraction: float, text: str = "") -> None:
        return


class Urgency(IntEnum):
    """What waits for a finisher. A more urgent finisher has a lower value."""

    BEFORE_REQUESTS = 1
    """A restarted pvedaemon waits, so that a user who repeats the operation does not meet its leftovers."""
    BEFORE_GUESTS = 2
    """The start of the guests at boot waits, because the operation may have left a guest locked."""
    BACKGROUND = 3


class Stage(IntEnum):
    """The order in which ``catch_up`` and ``finish_now`` call the finishers."""

    RELEASE = 1
    """QEMU and the mounts must let go of the volumes that the others remove."""
    RENAMES = 2
    """The others' records may have a volume's old name."""
    OPERATIONS = 3
    RESTARTS = 4
    """A guest can start only after the others have removed its lock."""


@dataclass(frozen=True, slots=True)
class Pending:
    """An interrupted operation that has not been finished or undone yet."""

    text: str
    """Says what was interrupted, as in "the backup of VM 100 was not completed"."""
    vmid: int = 0
    volume: str = ""
    """The id of a volume, or the path of a file, that the operation has left behind."""
    automatic: bool = True
    """Whether the finisher will clean up. If not, ``text`` also says what the administrator must do."""


@dataclass(frozen=True, slots=True)
class Finisher:
    """Completes or undoes the interrupted operations of one kind."""

    kind: str
    """The kind of operation, for the log."""
    finish: Callable[[Log | None], Awaitable[None]]
    """Does the work. Without a task's log, it should log a recurring problem only once."""
    pending: Callable[[], Awaitable[Sequence[Pending]]]
    """Returns the operations that ``finish`` has to deal with. Running operations are left out."""
    needs_recovery: asyncio.Event
    """An operation sets this event if it leaves work behind. ``finish`` sets it to request a retry."""
    urgency: Urgency = Urgency.BACKGROUND
    needs_quorum: bool = True
    retry_s: float | None = None
    """The longest pause before a retry, if it differs from ``RETRY_S``."""
    follows_membership: bool = False
    """Whether to call ``finish`` after each change of the membership, to take over a lost node's work."""


class Recovery:
    """Runs all finishers of a node."""

    def __init__(self, store: Memberships, finishers: Sequence[Finisher] = ()) -> None:
        self._store = store
        self._runners = Ranked[Stage, _Runner]()
        self._attempts: set[asyncio.Task[None]] = set()
        self._retries = Signal()
        self.add(*finishers)

    @property
    def finishers(self) -> tuple[Finisher, ...]:
        """The finishers, in the order in which they are called."""
        return tuple(runner.finisher for runner in self._runners)

    def add(self, *finishers: Finisher, stage: Stage = Stage.OPERATIONS) -> None:
        """Add finishers, before ``running`` begins."""
        self._runners.add(stage, *map(_Runner, finishers))

    def retry_now(self) -> None:
        """Call the finishers that wait for a retry, because their obstacle may have gone."""
        self._retries.notify()

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run the finishers while the context is open. Entering waits for the most urgent."""
        try:
            await self.catch_up(Urgency.BEFORE_REQUESTS, quorate=self._store.membership.quorate)
            async with cancelled_on_exit(asyncio.create_task(self.run(), name="recovery")):
                yield
        finally:
            async with cancelled_on_exit(*self._attempts):
                pass

    async def run(self) -> None:
        """Call each finisher now, and whenever it has work to do. Runs until cancelled."""
        async with asyncio.TaskGroup() as group:
            for runner in self._runners:
                reconciler = runner.reconciler(self._store, self._retries.watch)
                group.create_task(reconciler.run(), name=runner.finisher.kind)

    async def catch_up(self, urgency: Urgency, *, quorate: bool = True) -> None:
        """Call each finisher that is at least this urgent. Unless ``quorate``, skip those that need quorum.

        A finisher that takes longer than ``CATCH_UP_S`` goes on in the background.
        """
        for runner in self._runners:
            if runner.finisher.urgency <= urgency and (quorate or not runner.finisher.needs_quorum):
                attempt = start_task(runner.attempt(None), keep_in=self._attempts)
                await asyncio.wait([attempt], timeout=CATCH_UP_S)
                if not attempt.done():
                    log.error("%s: the clean-up takes longer than %g s", runner.finisher.kind, CATCH_UP_S)

    async def finish_now(self, task_log: Log) -> None:
        """Call each finisher that has work. A failure is only a warning. The node must have quorum."""
        for runner in self._runners:
            if await runner.pending():
                await runner.attempt(task_log)

    async def pending(self) -> list[Pending]:
        """Returns all interrupted operations that are still waiting for their clean-up."""
        return [item for runner in self._runners for item in await runner.pending()]


@dataclass(slots=True)
class _Runner:
    finisher: Finisher
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    last_error: str = ""
    """The last failure that was logged."""

    def reconciler(self, store: Memberships, retries: Source) -> Reconciler:
        """Returns the reconciler that makes an attempt now, and whenever the finisher has work."""
        finisher, has_work = self.finisher, self.finisher.needs_recovery

        async def memberships() -> AsyncIterator[None]:
            async for _ in store.watch_membership():
                if finisher.follows_membership:
                    has_work.set()
                yield

        async def step() -> float | None:
            await has_work.wait()
            if finisher.needs_quorum and not store.membership.quorate:
                return None
            await self.attempt(None)
            if not has_work.is_set():
                return 0.0
            await clock.sleep(MIN_PAUSE_S)
            return finisher.retry_s or RETRY_S

        has_work.set()
        return Reconciler(finisher.kind, step, on=[memberships, retries])

    async def attempt(self, task_log: Log | None) -> None:
        """Call ``finish`` once. If it fails (say, on a read-only disk), log the error and request a retry."""
        finisher = self.finisher
        async with self.lock:
            if task_log is None:  # a task can be stopped, and the request for a retry must survive that
                finisher.needs_recovery.clear()
            try:
                await finisher.finish(task_log)
            except Exception as error:
                reason = describe_unexpected(error)
                message = f"{finisher.kind}: {reason}; the node tries again later"
                if task_log is not None:
                    task_log.warn(message)
                if self.last_error != reason:
                    log.error("%s", message, exc_info=not isinstance(error, KvorumError | OSError))
                self.last_error = reason
                finisher.needs_recovery.set()

    async def pending(self) -> Sequence[Pending]:
        """Returns the finisher's pending operations. A record that can't be read counts as one."""
        try:
            return await self.finisher.pending()
        except (KvorumError, OSError) as error:
            return [Pending(f"{self.finisher.kind}: {error}", automatic=False)]
