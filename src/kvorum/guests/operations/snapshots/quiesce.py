"""Pauses a guest or freezes its file systems for a moment, while a snapshot or copy of its disks is taken.

Afterwards, the guest is resumed and its file systems are thawed, even if the operation has failed. If QEMU or
the guest agent does not answer, the daemon keeps trying to resume or thaw the guest for as long as QEMU runs.

``RunRecord.needs_resume`` and ``RunRecord.needs_thaw`` tell a restarted daemon what is left to do.
A migration passes both duties to the target node.

The two flags are independent. If a user pauses a frozen guest, the thaw waits until the guest runs again.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import clock
from kvorum.core.background import start_task
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import AgentAbsent, QmpError, QmpLost
from kvorum.core.reconciler import until
from kvorum.core.recovery import DaemonLog
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.snapshots import memory
from kvorum.guests.qemu.guest import RunningGuest

log = logging.getLogger(__name__)

FREEZE_DEADLINE_S = 60.0
TRIES = 3
RETRY_INTERVAL_S = 10.0
_retry_tasks: set[asyncio.Task[None]] = set()


class Quiesce:
    """An async context manager for pausing or freezing a guest. On exit, it resumes and thaws the guest."""

    def __init__(
        self, manager: GuestManager, guest: RunningGuest, task_log: TaskLog, *, may_freeze: bool = True
    ) -> None:
        self._may_freeze = may_freeze
        self._manager = manager
        self._guest = guest
        self._log = task_log
        self._will_resume = False
        self._frozen = False

    async def __aenter__(self) -> Quiesce:
        self._will_resume = await self._guest.refresh() == "running"
        if self._will_resume:
            _set_flags(self._manager, self._guest, needs_resume=True)
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.shield(self._resume_and_thaw())

    @property
    def was_running(self) -> bool:
        """Whether the guest was running when the ``with`` block began.

        If so, it is resumed when the block ends.
        """
        return self._will_resume

    async def freeze(self) -> None:
        """Have the guest agent freeze the file systems. A missing or failing agent is not an error."""
        if not (self._may_freeze and self._will_resume and self._guest.config.agent.freezes):
            return
        self._frozen = True
        was_frozen = self._guest.record.needs_thaw
        _set_flags(self._manager, self._guest, needs_thaw=True)
        try:
            agent = self._manager.agent(self._guest.vmid)
            await agent.execute("guest-fsfreeze-freeze", deadline_s=FREEZE_DEADLINE_S)
        except KvorumError as error:
            self._frozen = not isinstance(error, AgentAbsent)
            _set_flags(self._manager, self._guest, needs_thaw=self._frozen or was_frozen)
            self._log.line(f"the guest's file systems are not frozen: {error}")

    async def pause(self) -> None:
        """Pause the guest now."""
        if self._will_resume:
            await self._guest.pause()

    def leave_paused(self) -> None:
        """Leave the guest paused when the ``with`` block ends. The caller must then resume or stop it."""
        self._will_resume = False

    async def _resume_and_thaw(self) -> None:
        if self._will_resume:
            await resume_or_retry(self._manager, self._guest, self._log)
        if self._frozen and not self._guest.monitor.closed.is_set():
            await _thaw_or_retry(self._manager, self._guest, self._log)


async def resume_or_retry(manager: GuestManager, guest: RunningGuest, task_log: TaskLog) -> None:
    """Resume a paused guest.

    If the guest can't be resumed, logs a warning and retries in the background for as long as QEMU runs.
    """

    async def resume() -> None:
        if await guest.refresh() != "running":
            await guest.resume()

    try:
        with contextlib.suppress(QmpLost):  # QEMU has ended
            await retry_qmp(resume)
    except KvorumError as error:
        task_log.warn(
            f"VM {guest.vmid} could not be resumed: {error}; the node tries again, or run 'qm resume'"
        )
        _set_flags(manager, guest, needs_resume=True)
        start_task(_retry_resume(manager, guest), keep_in=_retry_tasks, name=f"resume {guest.vmid}")
    else:
        _set_flags(manager, guest, needs_resume=False)


async def resume_if_left_paused(manager: GuestManager, guest: RunningGuest) -> None:
    """Resume a guest that an interrupted operation has left paused, and thaw it if it was left frozen.

    Raises ``KvorumError`` if the guest can't be resumed. A failed thaw is retried in the background.
    """
    await _resume_if_needed(manager, guest)
    if guest.record.needs_thaw:
        await _thaw_or_retry(manager, guest, DaemonLog())


async def _resume_if_needed(manager: GuestManager, guest: RunningGuest) -> None:
    """Resume a guest if ``needs_resume`` is set in its ``RunRecord``. Raises ``KvorumError``.

    Leaves a migrating or migrated guest alone, because it may already run on the target.
    """
    if not guest.record.needs_resume or manager.registry.lock(guest.vmid) == "migrate":
        return
    if not manager.registry.exists(guest.vmid) and await guest.refresh() == "postmigrate":
        return
    await retry_qmp(lambda: memory.cancel_and_reset(guest.monitor))
    if await guest.refresh() != "running":
        await guest.resume()
    _set_flags(manager, guest, needs_resume=False)
    log.info("VM %d: resumed; an interrupted operation had paused it", guest.vmid)


async def _retry(
    manager: GuestManager, guest: RunningGuest, purpose: str, is_needed: Callable[[], bool],
    work: Callable[[], Awaitable[None]],
) -> None:  # fmt: skip
    """Try ``work`` every ``RETRY_INTERVAL_S`` seconds, while it is needed and QEMU runs.

    Each attempt takes the guest's mutex, so it can't undo what another operation has just paused or frozen.
    """

    def is_over() -> bool:
        return manager.running(guest.vmid) is not guest or not is_needed()

    async def attempt() -> bool:
        try:
            async with manager.gate.hold(Operation(Kind.UNFREEZE, guest.vmid, Origin.RECOVERY, purpose)):
                if not is_over():
                    await work()
        except KvorumError as error:
            log.info("can't %s VM %d yet: %s", purpose, guest.vmid, error)
        return is_over()

    if not is_over():
        await clock.sleep(RETRY_INTERVAL_S)
        await until(attempt, every_s=RETRY_INTERVAL_S)


async def _retry_resume(manager: GuestManager, guest: RunningGuest) -> None:
    work = partial(_resume_if_needed, manager, guest)
    await _retry(manager, guest, "resume", lambda: guest.record.needs_resume, work)


async def _thaw_or_retry(manager: GuestManager, guest: RunningGuest, task_log: TaskLog) -> None:
    """Thaw a guest's file systems. If the thaw fails or is cancelled, retries in the background."""
    try:
        await thaw(manager, guest, task_log)
    finally:
        thaw_later(manager, guest)


def thaw_later(manager: GuestManager, guest: RunningGuest) -> None:
    """Keep trying to thaw a guest in the background. Does nothing unless ``needs_thaw`` is set."""
    if guest.record.needs_thaw:
        start_task(_retry_thaw(manager, guest), keep_in=_retry_tasks, name=f"thaw {guest.vmid}")


async def _retry_thaw(manager: GuestManager, guest: RunningGuest) -> None:
    work = partial(thaw, manager, guest, DaemonLog())
    await _retry(manager, guest, "thaw", lambda: guest.record.needs_thaw, work)


async def thaw(manager: GuestManager, guest: RunningGuest, task_log: TaskLog) -> None:
    """Have the guest's agent thaw the file systems. Clears ``needs_thaw`` if the agent confirms the thaw.

    Skips a paused guest, whose agent can't answer.
    """
    if not guest.config.agent.freezes:  # the flag comes from an older record, see ``decode_record``
        _set_flags(manager, guest, needs_thaw=False)
        return
    if guest.status != "running":
        return
    # Try several times: a frozen guest's agent may react slowly, and refuses other commands until the thaw.
    for tries_left in reversed(range(TRIES)):
        try:
            await manager.agent(guest.vmid).execute("guest-fsfreeze-thaw", deadline_s=FREEZE_DEADLINE_S)
            _set_flags(manager, guest, needs_thaw=False)
            return
        except KvorumError as error:
            if not tries_left:
                task_log.warn(
                    f"VM {guest.vmid}: the guest agent did not confirm that the file systems are thawed: "
                    f"{error}"
                )


def _set_flags(manager: GuestManager, guest: RunningGuest, **flags: bool) -> None:
    """Store ``needs_resume`` or ``needs_thaw`` in the guest's ``RunRecord``, unless its QEMU has ended."""
    record = msgspec.structs.replace(guest.record, **flags)
    if record != guest.record and manager.running(guest.vmid) is guest:
        manager.starter.update_record(guest, record)


async def retry_qmp(work: Callable[[], Awaitable[None]]) -> None:
    """Call ``work``, and retry if QEMU refuses or times out. Raises the error of the third failed attempt."""
    for tries_left in reversed(range(TRIES)):
        try:
            await work()
            return
        except QmpLost:
            raise
        except QmpError:
            if not tries_left:
                raise
