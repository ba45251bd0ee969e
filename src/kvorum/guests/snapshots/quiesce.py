"""Pauses a guest or freezes its file systems for a moment, while a snapshot or copy of its disks is taken.

Afterwards, the guest is resumed and its file systems are thawed, even if the operation has failed. If QEMU or
the guest agent does not answer, the attempt is repeated for as long as QEMU runs. If the daemon dies
meanwhile, the next daemon sees the flag ``RunRecord.standing`` and resumes the guest.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.guests.errors import AgentAbsent, GuestError, QmpError, QmpLost
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.snapshots import memory
from kvorum.guests.volumes.unfinished import DaemonLog
from kvorum.interface import TaskLog

log = logging.getLogger(__name__)

FREEZE_DEADLINE_S = 60.0
TRIES = 3
RETRY_INTERVAL_S = 10.0
_retry_tasks: set[asyncio.Task[None]] = set()


class Quiesce:
    """An async context manager for pausing or freezing a guest. On exit, it resumes and thaws the guest."""

    def __init__(self, manager: GuestManager, guest: RunningGuest, task_log: TaskLog) -> None:
        self._manager = manager
        self._guest = guest
        self._log = task_log
        self._ran = False
        self._frozen = False

    async def __aenter__(self) -> Quiesce:
        self._ran = await self._guest.refresh() == "running"
        if self._ran:
            _set_needs_resume(self._manager, self._guest, True)
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.shield(self._resume_and_thaw())

    @property
    def runs(self) -> bool:
        """Whether the guest was running on entry, and will therefore be resumed on exit."""
        return self._ran

    async def freeze(self) -> None:
        """Have the guest agent freeze the file systems. A missing or failing agent is not an error."""
        if not (self._ran and self._guest.config.agent.freezes):
            return
        self._frozen = True
        try:
            agent = self._manager.agent(self._guest.vmid)
            await agent.ask("guest-fsfreeze-freeze", deadline_s=FREEZE_DEADLINE_S)
        except KvorumError as error:
            self._frozen = not isinstance(error, AgentAbsent)
            self._log.line(f"the guest's file systems are not frozen: {error}")

    async def pause(self) -> None:
        """Pause the guest now."""
        if self._ran:
            await self._guest.pause()

    def leave_paused(self) -> None:
        """Leave the guest paused when the ``with`` block ends. The caller must then resume or stop it."""
        self._ran = False

    async def _resume_and_thaw(self) -> None:
        manager, guest = self._manager, self._guest
        if self._ran:
            await resume_and_thaw(manager, guest, self._log, frozen=self._frozen)
        elif self._frozen:
            await _thaw(manager, guest.vmid, self._log)


async def resume_and_thaw(
    manager: GuestManager, guest: RunningGuest, said: TaskLog, *, frozen: bool = False
) -> None:
    """Resume a paused guest, and thaw its file systems if they are frozen.

    If QEMU or the guest agent fails, logs a warning and retries in the background for as long as QEMU runs.
    """

    async def resume() -> None:
        if await guest.refresh() != "running":
            await guest.resume()

    done = True
    try:
        await retry_qmp(resume)
    except QmpLost:
        frozen = False  # QEMU has ended
    except KvorumError as error:
        done = False
        said.warn(f"VM {guest.vmid} could not be resumed: {error}; the node tries again, or run 'qm resume'")
    resumed = done
    if frozen:
        done = await _thaw(manager, guest.vmid, said) and done
    _set_needs_resume(manager, guest, not done)
    if not done:
        task = asyncio.create_task(_retry_resume(manager, guest, resumed), name=f"resume {guest.vmid}")
        _retry_tasks.add(task)
        task.add_done_callback(_retry_tasks.discard)


async def _retry_resume(manager: GuestManager, guest: RunningGuest, resumed: bool) -> None:
    """Keep trying to resume and thaw a guest, until this succeeds or QEMU has ended.

    There is one attempt every ``RETRY_INTERVAL_S`` seconds. Each attempt takes the guest's mutex, so it can't
    disturb another operation.

    Set ``resumed`` if the guest has already been resumed and only needs to be thawed. The guest is then never
    resumed again: if somebody else pauses it, the thaw waits until the guest is running.
    """
    while manager.running(guest.vmid) is guest and guest.record.standing:
        await asyncio.sleep(RETRY_INTERVAL_S)
        try:
            async with manager.exclusive(guest.vmid, "resume"):
                if not resumed or await guest.refresh() == "running":
                    await resume_if_left_paused(manager, guest)
        except QmpLost:
            return
        except KvorumError as error:
            resumed = resumed or guest.status == "running"
            log.info("VM %d can't be resumed yet: %s", guest.vmid, error)


async def resume_if_left_paused(manager: GuestManager, guest: RunningGuest) -> None:
    """Resume a guest that an interrupted operation has left paused. Raises ``KvorumError``.

    Leaves a migrating or migrated guest alone, because it may already run on the target.
    """
    if not guest.record.standing or manager.registry.lock(guest.vmid) == "migrate":
        return
    if not manager.registry.exists(guest.vmid) and await guest.refresh() == "postmigrate":
        return
    await retry_qmp(lambda: memory.cancel_and_reset(guest.monitor))
    if await guest.refresh() != "running":
        await guest.resume()
    if guest.config.agent.freezes and not await _thaw(manager, guest.vmid, DaemonLog()):
        raise GuestError(f"VM {guest.vmid}: the guest agent did not confirm that the file systems are thawed")
    _set_needs_resume(manager, guest, False)
    log.info("VM %d: resumed; an interrupted operation had paused it", guest.vmid)


def _set_needs_resume(manager: GuestManager, guest: RunningGuest, standing: bool) -> None:
    """Set ``RunRecord.standing``, which tells a restarted daemon to resume the guest."""
    if guest.record.standing != standing and manager.running(guest.vmid) is guest:
        manager.starter.update_record(guest, msgspec.structs.replace(guest.record, standing=standing))


async def retry_qmp(work: Callable[[], Awaitable[None]]) -> None:
    """Call ``work``, and retry if QEMU refuses or times out. Raises the error of the third failed attempt."""
    for left in reversed(range(TRIES)):
        try:
            await work()
            return
        except QmpLost:
            raise
        except QmpError:
            if not left:
                raise


async def _thaw(manager: GuestManager, vmid: int, said: TaskLog) -> bool:
    """Have the guest's agent thaw the file systems. Returns whether the agent has confirmed the thaw.

    While the file systems are frozen, the agent accepts no other command, and may react slowly.
    """
    for left in reversed(range(TRIES)):
        try:
            await manager.agent(vmid).ask("guest-fsfreeze-thaw", deadline_s=FREEZE_DEADLINE_S)
            return True
        except KvorumError as error:
            if not left:
                said.warn(
                    f"VM {vmid}: the guest agent did not confirm that the file systems are thawed: {error}"
                )
    return False
