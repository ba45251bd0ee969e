"""Admits operations on guests, lets one at a time work on each guest, and tells whether a guest is busy."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, auto
from typing import TYPE_CHECKING

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Failure, KvorumError, NoQuorum
from kvorum.core.guest_errors import GuestError, GuestLocked
from kvorum.core.guest_types import GuestType
from kvorum.core.keep.permit import Permit
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.ranked import Ranked
from kvorum.core.reconciler import Signal
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.disk_ids import volumes_of
from kvorum.guests.model.gate.kinds import BESIDE, Disks, Kind, Operation, Origin
from kvorum.guests.model.registry import MOUNTED, SUSPENDED, Registry

if TYPE_CHECKING:
    from kvorum.api.declaration import TaskLog, Work

BUSY_WAIT_S = 10.0
"""How long an operation waits for the guest's mutex."""
READER_GRACE_S = 5.0
"""How long an operation that needs a guest's disks waits for a reader to finish."""
_COMMANDS_WITHOUT_QUORUM = {Kind.STOP: "stop", Kind.SHUTDOWN: "shutdown"}

GiveWay = Callable[[str], Awaitable[None]]
"""Ends a reader's job. The argument is the reason."""


class Participant:
    """A feature that has a say in the operations on guests. It overrides the methods that it needs."""

    def check(self, operation: Operation) -> None:
        """Raise ``KvorumError`` to refuse the operation. Changes nothing."""

    def check_arrival(self, vmid: int) -> None:
        """Raise ``KvorumError`` to refuse a running guest that migrates here. Its QEMU already waits."""

    def take_over(self, operation: Operation) -> Work | None:
        """Returns a task that replaces the operation, or ``None``. Changes nothing."""
        return None

    async def before_start(self, operation: Operation, log: TaskLog) -> None:
        """Run the operations that a start needs first. The start does not hold the mutex yet."""

    async def prepare(self, operation: Operation) -> None:
        """Get a guest ready for an operation that has passed all checks and holds the mutex."""

    async def before_boot(self, operation: Operation) -> None:
        """Get ready for the first write of a guest that starts. A VM that boots has its QEMU by now."""

    async def finish(self, operation: Operation) -> None:
        """Follow an operation that has ended or failed, and still holds the mutex."""

    async def commit_new_disks(
        self, operation: Operation, before: GuestConfig, after: GuestConfig, permit: Permit
    ) -> bool:
        """Write a configuration in which all disks are new, if that needs more. Returns whether it did."""
        return False

    async def starts_at_boot(self, vmids: Collection[int]) -> frozenset[int]:
        """Returns the guests among ``vmids`` that the participant starts itself when the host boots."""
        return frozenset()

    def describe(self, vmid: int) -> dict[str, object]:
        """Returns the participant's fields for a guest's status in the API."""
        return {}

    def other_copies(self, vmid: int) -> list[str]:
        """Returns clauses that tell how a guest could start without its local disks."""
        return []

    def pause_of(self, vmid: int) -> str:
        """Returns why the participant has frozen a guest, or "". The gate then admits only a stop."""
        return ""


class Turn(IntEnum):
    """When the gate asks a participant. The first refusal counts, and keeps the later ones from preparing."""

    NODE = auto()
    """Whether this node may touch the guest at all. Nobody should take over what the node refuses."""
    HA = auto()
    """HA decides where its guests run, and waits for a lease, before anything changes their copies."""
    JOBS = auto()
    """Work that follows operations or gives way to them, and the wait for the others' newer settings."""
    PRIMARY = auto()
    """Makes sure that this node has the guest's newest disks, and withdraws the marks of its replicas."""
    FAILED_DISKS = auto()
    """Forgets a disk's failure, which is only right once nobody objects to the disk's renewal."""
    REPLICAS = auto()
    """Checks the primary's disks and opens sessions, so it needs those disks here."""
    DISKS = auto()
    """Ends points in time and the tracking of changes. ``REPLICAS`` must have read that tracking before."""


class Participants(Ranked[Turn, Participant]):
    """The participants of a daemon: ``base.get(Participants).add(Turn.JOBS, participant)``."""


@dataclass(slots=True, eq=False)
class _Job:
    operation: Operation
    give_way: GiveWay | None
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    progress: float | None = None


class Gate:
    """The gate for the guests of this node. It has one mutex for each guest."""

    def __init__(self, registry: Registry, participants: Callable[[], Sequence[Participant]]) -> None:
        self._registry = registry
        self._participants = participants
        self._mutexes = KeyedLocks[int]()
        self._holders: dict[int, Operation] = {}
        self._jobs: dict[int, list[_Job]] = {}
        self._uses: Counter[int] = Counter()
        self._needed_snapshots: list[tuple[int, str]] = []
        self.changed = Signal()
        """Tells that an operation has released its guest."""

    # Questions

    def busy(self, vmid: int) -> Operation | None:
        """Returns the operation that is working on a guest, or ``None``.

        A lock without an operation does not count. Nor does a reader, because it gives way.
        """
        jobs = (job.operation for job in self._jobs.get(vmid, ()) if job.give_way is None)
        return self._holders.get(vmid) or next(jobs, None)

    def runs(self, vmid: int, kind: Kind) -> bool:
        """Returns whether a long job of this kind is running on a guest."""
        return any(job.operation.kind is kind for job in self._jobs.get(vmid, ()))

    def needs_snapshot(self, vmid: int, name: str) -> bool:
        """Returns whether a snapshot must stay, because its guest is going back to it."""
        return (vmid, name) in self._needed_snapshots

    def needs_disks(self, operation: Operation) -> bool:
        """Returns whether an operation uses its guest's disks. In doubt, it does."""
        vmid, is_change = operation.vmid, operation.kind is Kind.CONFIGURE
        with contextlib.suppress(KvorumError):
            return operation.needs_disks(self._registry.config(vmid).settings if is_change else {})
        return True

    def use_count(self, vmid: int) -> int:
        """Returns how many operations may have changed a guest's disks since the daemon started."""
        return self._uses[vmid]

    def describe(self, vmid: int) -> dict[str, object]:
        """Returns the participants' fields for a guest's status in the API, and its backup's progress."""
        fields = {key: value for one in self._participants() for key, value in one.describe(vmid).items()}
        for job in self._jobs.get(vmid, ()):
            if job.operation.kind is Kind.BACKUP and job.progress is not None:
                fields["kvorum-backup-progress"] = round(job.progress, 4)
        return fields

    def other_copies(self, vmid: int) -> list[str]:
        """Returns the participants' clauses that tell how a guest could start without its local disks."""
        return [clause for one in self._participants() for clause in one.other_copies(vmid)]

    def pause_of(self, vmid: int) -> str:
        """Returns why a participant has frozen a guest, or ""."""
        return next(filter(None, (one.pause_of(vmid) for one in self._participants())), "")

    def check_not_paused(self, vmid: int) -> None:
        """Raise ``GuestLocked`` if a participant has frozen a guest.

        A frozen guest would carry a command out after its thaw, long after the request has failed.
        """
        if pause := self.pause_of(vmid):
            raise GuestLocked(f"{self._registry.label(vmid)} is {pause}").meaning(Failure.TRY_AGAIN)

    async def started_by_others(self, vmids: Collection[int]) -> frozenset[int]:
        """Returns the guests among ``vmids`` that the host's boot must leave to a participant."""
        return frozenset[int]().union(*[await one.starts_at_boot(vmids) for one in self._participants()])

    # Before the task

    def submit(self, operation: Operation, work: Work, check: Callable[[], object] = lambda: None) -> Work:
        """Returns the task for an operation: ``work``, unless a participant takes the operation over.

        ``check`` makes the operation's own checks of the guest's state. Raises ``KvorumError`` if the
        operation can't run. Changes nothing.
        """
        self.ask_participants(operation)
        self._check_quorum_for(operation)
        taken_over = self.take_over(operation)
        if operation.kind.rules.queues and operation.vmid in self._holders:
            return taken_over or work  # the guest's state may still change
        # HA starts a locked guest after it has finished the operation that a lost node left.
        if taken_over is None or operation.kind is not Kind.START:
            self._check_free(operation)
        if taken_over is None:
            check()
        return taken_over or work

    def check(self, operation: Operation) -> None:
        """Raise ``KvorumError`` if the gate would refuse the operation now. Changes nothing."""
        self.ask_participants(operation)
        self._check_quorum_for(operation)
        if not (operation.kind.rules.queues and operation.vmid in self._holders):
            self._check_free(operation)

    def ask_participants(self, operation: Operation) -> None:
        """Raise ``KvorumError`` if the guest's type or a participant refuses the operation."""
        if operation.kind is not Kind.STOP:
            self.check_not_paused(operation.vmid)
        try:
            if (type := self._registry.type_of(operation.vmid)) not in operation.kind.rules.types:
                raise GuestError(
                    f"{type.label(operation.vmid)}: '{operation.kind.rules.purpose}' is not available for "
                    "this type of guest"
                )
            for participant in self._participants():
                participant.check(operation)
        except KvorumError as error:
            error.meaning(Failure.NEVER)
            raise

    def check_arrival(self, vmid: int) -> None:
        """Raise ``KvorumError`` if a participant refuses a running guest that migrates to this node."""
        for participant in self._participants():
            participant.check_arrival(vmid)

    def take_over(self, operation: Operation) -> Work | None:
        """Returns the task of the participant that takes the operation over, or ``None``."""
        return next(filter(None, (one.take_over(operation) for one in self._participants())), None)

    def check_quorum(self) -> None:
        """Raise ``NoQuorum`` if the cluster has no quorum."""
        membership = self._registry.store.membership
        if not membership.quorate:
            raise NoQuorum(f"cluster not ready - no quorum? {membership.reason}".strip())

    # In the task

    async def before_start(self, operation: Operation, log: TaskLog) -> None:
        """Let the participants run what a start needs first. Raises ``KvorumError``."""
        for participant in self._participants():
            await participant.before_start(operation, log)

    @contextlib.asynccontextmanager
    async def hold(self, operation: Operation) -> AsyncIterator[None]:
        """Hold the guest's mutex for an operation that passes all checks of the gate.

        Raises ``GuestLocked`` after waiting ``BUSY_WAIT_S``, and ``KvorumError`` if a check fails.
        """
        async with self._mutex(operation):
            self._check_all(operation)
            if operation.may_write:
                self._uses[operation.vmid] += 1
            if self.needs_disks(operation):
                await self._end_readers(operation)
            try:
                for participant in self._participants():
                    await participant.prepare(operation)
                yield
            finally:
                for participant in self._participants():
                    with contextlib.suppress(KvorumError):  # the operation's own result counts
                        await participant.finish(operation)

    async def before_boot(self, operation: Operation) -> None:
        """Tell the participants that a start is about to run its guest. Raises ``KvorumError``."""
        for participant in self._participants():
            await participant.before_boot(operation)

    @contextlib.asynccontextmanager
    async def hold_or_pass_reader(self, operation: Operation) -> AsyncIterator[None]:
        """Like ``hold``, but goes on without the mutex if a reader has kept it for ``BUSY_WAIT_S``.

        This is only for a stop, because every operation must expect that a guest ends by itself.
        """
        assert operation.kind is Kind.STOP
        async with contextlib.AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(self.hold(operation))
            except GuestLocked:
                holder = self._holders.get(operation.vmid)
                if holder is None or holder.kind is not Kind.READ_DISKS:
                    raise
                self._check_all(operation)
            yield

    async def commit_new_disks(
        self, operation: Operation, before: GuestConfig, after: GuestConfig, permit: Permit
    ) -> None:
        """Like ``Registry.replace``, for an operation within ``hold`` that has made all disks anew."""
        self._registry.check_containers_volumes(after, operation.who)  # a participant writes by itself
        for participant in self._participants():
            if await participant.commit_new_disks(operation, before, after, permit):
                return
        await self._registry.replace(
            before, after, who=operation.who, rewritten=volumes_of(after), is_restored=True, permit=permit
        )

    @contextlib.asynccontextmanager
    async def lead_up(self, operation: Operation) -> AsyncIterator[None]:
        """Run an operation's first phase as a long job, before ``hold``. Raises the same errors as ``hold``.

        This phase must not change the disks, because a reader goes on undisturbed.
        """
        with contextlib.ExitStack() as stack:
            async with self._mutex(operation):
                self._check_all(operation)
                stack.enter_context(self.job(operation))
            yield

    @contextlib.asynccontextmanager
    async def _mutex(self, operation: Operation) -> AsyncIterator[None]:
        vmid = operation.vmid
        mutex = self._mutexes[vmid]
        try:
            async with asyncio.timeout(BUSY_WAIT_S):
                await mutex.acquire()
        except TimeoutError:
            raise self._busy(vmid, self._holders.get(vmid)) from None
        self._holders[vmid] = operation
        try:
            yield
        finally:
            del self._holders[vmid]
            mutex.release()
            self.changed.notify()

    @contextlib.contextmanager
    def job(self, operation: Operation, give_way: GiveWay | None = None) -> Iterator[None]:
        """Let an operation go on as a long job. Enter this context inside ``hold``, and leave it later.

        Meanwhile, only the kinds in ``BESIDE`` pass the gate. A reader must pass ``give_way``.
        """
        assert self._holders.get(operation.vmid) is operation and operation.kind in BESIDE
        assert (give_way is not None) == (operation.kind.rules.disks is Disks.READ)
        job, jobs = _Job(operation, give_way), self._jobs.setdefault(operation.vmid, [])
        jobs.append(job)
        try:
            yield
        finally:
            jobs.remove(job)
            if not jobs:
                del self._jobs[operation.vmid]
            job.ended.set()
            self.changed.notify()

    @contextlib.contextmanager
    def going_back_to(self, vmid: int, name: str) -> Iterator[None]:
        """Keep a snapshot from expiring between the operations that lead up to a rollback."""
        self._needed_snapshots.append((vmid, name))
        try:
            yield
        finally:
            self._needed_snapshots.remove((vmid, name))

    def set_progress(self, vmid: int, kind: Kind, fraction: float) -> None:
        """Note how far a guest's long job of this kind has come, from 0 to 1."""
        for job in self._jobs.get(vmid, ()):
            if job.operation.kind is kind:
                job.progress = min(fraction, 1.0)

    def _check_all(self, operation: Operation) -> None:
        self.ask_participants(operation)
        self._check_quorum_for(operation)
        self._check_free(operation)
        if self.take_over(operation) is not None:
            label = self._registry.label(operation.vmid)
            raise GuestLocked(f"{label} has come under HA in the meantime; try again")

    def _check_quorum_for(self, operation: Operation) -> None:
        if not operation.kind.rules.needs_quorum or operation.without_quorum:
            return
        try:
            self.check_quorum()
        except NoQuorum as error:
            if (command := _COMMANDS_WITHOUT_QUORUM.get(operation.kind)) is None:
                raise
            vmid, type = operation.vmid, self._registry.type_of(operation.vmid)
            raise NoQuorum(
                f"{error}; root can stop {type.label(vmid)} on this node with "
                f"'{type.command} {command} {vmid} --without-quorum 1'"
            ) from None

    def _check_free(self, operation: Operation) -> None:
        """Raise ``GuestLocked`` if the configuration's lock or a long job keeps the operation out."""
        vmid, lock = operation.vmid, self._registry.lock(operation.vmid)
        skips_lock = operation.skiplock or operation.without_quorum
        if lock and not (skips_lock or operation.kind.rules.passes_lock(lock)):
            raise locked(vmid, lock, self._registry.type_of(vmid))
        for job in self._jobs.get(vmid, ()):
            if operation.may_run_beside(job.operation):
                continue
            if job.give_way is None:
                raise self._busy(vmid, job.operation)
            raise GuestLocked(
                f"{self._registry.label(vmid)}: another operation is already reading its disks "
                f"({job.operation.purpose})"
            ).because(ErrorCode.GUEST_BUSY, vmid=vmid)

    def _busy(self, vmid: int, other: Operation | None) -> GuestLocked:
        purpose = "another operation" if other is None else other.purpose
        return GuestLocked(
            f"{self._registry.label(vmid)} is busy ({purpose}); wait until this has ended, then try again"
        ).because(ErrorCode.GUEST_BUSY, vmid=vmid)

    async def _end_readers(self, operation: Operation) -> None:
        """End the jobs that read the guest's disks, except those that read them for another long job."""
        jobs = [job for job in self._jobs.get(operation.vmid, ()) if job.operation is not operation]
        kinds = {job.operation.kind for job in jobs}
        spared = {Origin.BACKUP} if Kind.BACKUP in kinds else set()
        spared |= {Origin.REPLICATION} if operation.kind is Kind.BACKUP else set()  # it only reads, too
        readers = [job for job in jobs if job.give_way is not None and job.operation.origin not in spared]
        if not readers or Kind.ROLLBACK_TO_POINT in kinds:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(READER_GRACE_S if operation.kind.rules.disks is Disks.USE else 0):
                for reader in readers:
                    await reader.ended.wait()
        reason = (
            f"reading its disks was cancelled, because another operation needs them ({operation.purpose})"
        )
        for reader in readers:
            if reader.give_way is not None and not reader.ended.is_set():
                await reader.give_way(reason)
        self._check_all(operation)  # time has passed


def locked(vmid: int, lock: str, type: GuestType = GuestType.VM) -> GuestLocked:
    """Returns the error for an operation that is refused because the guest's ``lock`` is set."""
    if lock == SUSPENDED:
        return GuestLocked(
            f"{type.noun} is locked ({lock}): its memory is saved on disk; run '{type.command} start {vmid}' "
            "to resume it"
        ).because(ErrorCode.GUEST_HIBERNATED, vmid=vmid)
    if lock == MOUNTED and type is GuestType.CONTAINER:
        return GuestLocked(
            f"CT is locked ({lock}): its volumes are mounted on the node; run 'pct unmount {vmid}'"
        ).because(ErrorCode.GUEST_LOCKED, vmid=vmid, lock=lock)
    return GuestLocked(
        f"{type.noun} is locked ({lock}): wait until that operation has ended; if no operation is running, "
        f"run '{type.command} unlock {vmid}' to remove the lock"
    ).because(ErrorCode.GUEST_LOCKED, vmid=vmid, lock=lock)
