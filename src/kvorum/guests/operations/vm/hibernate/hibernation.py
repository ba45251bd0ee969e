"""Hibernates and resumes guests, and cleans up after interrupted attempts.

Each of the two operations is committed by one write to the guest's configuration (see ``state``). Hibernating
adds a reference to the saved memory, and resuming removes that reference.

Saved memory is only valid as long as the guest's disks don't change. So the guest is paused before the
configuration is written, and stays paused until the result of that write is known. Otherwise a later start
could load saved memory that no longer matches the disks.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable

from kvorum.api.declaration import TaskLog, Work
from kvorum.core.errors import Failure, KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.recovery import DaemonLog, Urgency
from kvorum.core.task_lines import detail, result
from kvorum.guests.lifecycle import hooks
from kvorum.guests.lifecycle.hooks import Phase
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.model.running import LogLine
from kvorum.guests.model.snapshot_tree import awake
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.snapshots import memory
from kvorum.guests.operations.snapshots.memory_file import for_loading
from kvorum.guests.operations.snapshots.quiesce import Quiesce, resume_if_left_paused, thaw
from kvorum.guests.operations.snapshots.state_volume import (
    make_state,
    saving,
    start_incoming_qemu,
    state_settings,
)
from kvorum.guests.operations.vm.hibernate import state
from kvorum.guests.operations.vm.hibernate.state import CleanupAction
from kvorum.guests.operations.volumes.settling import MarkedGuests, alive, run_to_completion, warn_on_error
from kvorum.guests.operations.volumes.unfinished import Unfinished, VolumeOperation
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.devices import check_memory_can_be_saved
from kvorum.guests.vm.machine.starter import foreign_memory
from kvorum.storage import Storages


class Hibernator:
    """Hibernates this node's guests. The caller has checked the permissions."""

    def __init__(self, manager: GuestManager, storages: Storages, unfinished: Unfinished) -> None:
        self._manager = manager
        self._store = manager.store
        marked = MarkedGuests(
            manager, Kind.HIBERNATE, "a suspension", self._needs_recovery, self._finish_or_undo
        )
        self.finisher = marked.finisher(Urgency.BEFORE_REQUESTS)
        self._registry = manager.registry
        self._storages = storages
        self._unfinished = unfinished

    def check(self, vmid: int, storage: str, *, skiplock: bool = False) -> VmConfig:
        """Check that a guest can be hibernated, and return its configuration.

        Changes nothing. Raises ``KvorumError`` if the check fails.
        """
        self._manager.gate.check(Operation(Kind.HIBERNATE, vmid, Origin.USER, skiplock=skiplock))
        config = self._registry.vm_config(vmid)
        self._manager.require_qemu(vmid)
        check_memory_can_be_saved(config, "shut the VM down instead")
        if storage:
            self._storages.get(storage)
        return config

    def submit(self, operation: Operation, storage: str) -> Work:
        """Returns the task that hibernates a guest. Raises ``KvorumError`` if ``check`` fails."""
        vmid, origin, skiplock = operation.vmid, operation.origin, operation.skiplock
        is_skipped = origin is Origin.BULK and self._manager.qemu(vmid) is None

        async def run(log: TaskLog) -> None:
            if is_skipped:
                log.line(f"VM {vmid} is not running")
                return
            await self.suspend(
                vmid, origin=origin, storage=storage, skiplock=skiplock, who=operation.who, log=log
            )

        if not is_skipped:
            self.check(vmid, storage, skiplock=skiplock)
        return Work("qmsuspend", str(vmid), run)

    async def suspend(
        self,
        vmid: int,
        *,
        origin: Origin = Origin.USER,
        storage: str = "",
        skiplock: bool = False,
        who: str,
        log: TaskLog,
    ) -> None:
        """Save a guest's memory to a volume and end its QEMU. The guest resumes when it is next started.

        Raises ``KvorumError`` on failure. The guest then continues to run, and nothing is left behind.
        """
        async with (
            self._manager.gate.hold(Operation(Kind.HIBERNATE, vmid, origin, skiplock=skiplock)),
            self._unfinished.operation(vmid, "suspend to disk", log=log) as operation,
        ):
            config = self.check(vmid, storage, skiplock=skiplock)
            guest = self._manager.require_qemu(vmid)
            if guest.record.needs_thaw:  # this flag is lost when QEMU ends
                await thaw(self._manager, guest, log)
            locked = state.begun(config)
            try:
                await self._registry.replace(config, locked, who=who)
                async with Quiesce(self._manager, guest, log) as quiesce:
                    memory_settings = await self._save(guest, locked, storage, operation, log)
                    quiesce.leave_paused()
                    await self._registry.replace(locked, state.suspended(locked, memory_settings), who=who)
            except BaseException:
                await run_to_completion(self._finish_or_undo(vmid, log))
                raise
            await run_to_completion(self._finish_or_undo(vmid, log, committed=True))
            log.line(
                result(
                    f"VM {vmid} is suspended to disk: '{memory_settings['vmstate']}'; the next start "
                    "resumes it"
                )
            )
            if guest.record.needs_thaw:
                log.warn(
                    f"the file systems of VM {vmid} may still be frozen; after its next start, run "
                    f"'qm guest cmd {vmid} fsfreeze-thaw'"
                )

    async def _save(
        self, guest: RunningGuest, config: VmConfig, storage: str, operation: VolumeOperation, log: TaskLog
    ) -> dict[str, str]:
        """Save the guest's memory durably in a new volume, and leave the guest paused.

        Returns the settings that are needed to resume: ``vmstate``, ``runningmachine`` and ``runningcpu``.
        """
        name = time.strftime("suspend-%Y-%m-%d")
        async with make_state(
            self._manager, self._storages, config, name, operation.record_volume, log, storage
        ) as saved:
            started_at = time.monotonic()
            async with saved.given_to(guest) as path, saving(guest, log) as saver:
                await saver.save_until_paused(path)
                await saver.finish()
        log.line(detail(f"memory saved in {time.monotonic() - started_at:.1f} s"))
        return state_settings(saved.id, guest)

    async def wake(self, config: VmConfig, log_line: LogLine) -> None:
        """Start QEMU with the saved memory, resume the guest, and remove the volume that held the memory.

        The caller must hold ``GuestManager.exclusive`` for the guest. Raises ``KvorumError`` on failure. The
        guest then stays hibernated.
        """
        vmid = config.vmid
        if config.has_foreign_memory:
            raise GuestError(f"VM {vmid} can't be resumed: {foreign_memory(config)}").meaning(Failure.NEVER)
        volume = state.need_memory(config)
        kind = self._storages.of(volume)
        if not await kind.exists(volume):
            raise GuestError(
                f"VM {vmid} can't be resumed: its saved memory '{volume}' does not exist "
                f"('{kind.location(volume)}'); run 'qm unlock {vmid}' to discard the memory, then start the "
                "VM, which boots as after a power cut"
            )
        log_line(f"VM {vmid} resumes from '{volume}'")
        await hooks.run(self._storages, config, Phase.PRE_START, log_line)
        permit = rules.scratch([Thing.of_volume(volume)])
        async with (
            self._unfinished.operation(vmid, "resume from disk", volumes=[volume], permit=permit),
            for_loading(self._manager.starter, vmid, volume) as saved,
        ):
            guest = await start_incoming_qemu(
                self._manager, config, config.text("runningmachine"), config.text("runningcpu")
            )
            after = awake(config)
            try:
                async with saved.given_to(guest) as path:
                    await memory.load(guest.monitor, path, config.memory_mib, log_line)
                await self._registry.replace(config, after, who="root@pam")
            except BaseException:
                await run_to_completion(self._finish_or_undo(vmid, DaemonLog()))
                raise
            guest.config = after
            await run_to_completion(self._finish_or_undo(vmid, DaemonLog(), committed=True))
        if warning := self._manager.starter.emulation_warning(guest):
            log_line(warning)
        log_line(
            result(
                f"VM {vmid} started ({guest.record.machine}, {guest.record.accelerator}, "
                f"pid {guest.record.pid})",
                shown=f"VM {vmid} started",
            )
        )
        await hooks.run_or_warn(self._storages, after, Phase.POST_START, log_line)

    async def forget(self, vmid: int, who: str) -> None:
        """Discard a guest's saved memory, so that the guest boots at its next start.

        The caller must hold ``GuestManager.exclusive`` for the guest.
        """
        config = self._registry.vm_config(vmid)
        volume = state.memory(config)
        volumes = [] if volume is None else [volume]
        permit = rules.named(map(Thing.of_volume, volumes))
        async with self._unfinished.operation(vmid, "unlock", volumes=volumes, permit=permit):
            await self._registry.replace(config, awake(config), who=who)

    # Clean-up

    async def resume_left_paused(self, guests: Iterable[RunningGuest]) -> None:
        """Resume and thaw the guests that were left paused or frozen when the daemon restarted.

        Skips a guest if its configuration might already refer to memory that a hibernation has saved. If that
        guest ran again, its disks would no longer match the saved memory.
        """
        # Run concurrently, so that a slow guest agent does not delay the other guests.
        await asyncio.gather(
            *(
                warn_on_error(resume_if_left_paused(self._manager, guest), DaemonLog())
                for guest in guests
                if not state.may_be_committed(guest.config.lock, guest.status)
            )
        )

    def _needs_recovery(self, vmid: int) -> bool:
        guest = self._manager.qemu(vmid)
        lock = self._registry.vm_config(vmid).lock
        if lock == SUSPENDED:
            return guest is not None
        return lock == state.SUSPENDING or (guest is not None and guest.record.needs_resume)

    async def _finish_or_undo(self, vmid: int, log: TaskLog, *, committed: bool = False) -> None:
        """Complete or undo one guest's hibernation, as ``state.cleanup_action`` decides.

        The method first waits for pending writes to the guest's configuration. If the last write is known to
        have succeeded, pass ``committed=True`` to skip the wait. On failure, the method logs a warning and
        schedules a retry.
        """
        try:
            if not committed:
                # The store acknowledges this empty transaction after all earlier ones. So a write that is
                # still not visible afterwards has failed.
                await self._store.transact((), who="root@pam")
            config, guest = self._registry.vm_config(vmid), await alive(self._manager, vmid)
            status = None if guest is None else await guest.refresh()
            needs_resume = guest is not None and guest.record.needs_resume
            match state.cleanup_action(config.lock, status, needs_resume):
                case CleanupAction.END_QEMU:
                    await self._manager.end(vmid, "it is suspended to disk")
                case CleanupAction.DISCARD_MEMORY:
                    log.warn(
                        f"VM {vmid} runs although it was suspended to disk; the saved memory is discarded"
                    )
                    await self.forget(vmid, "root@pam")
                case CleanupAction.ABORT:
                    if guest is not None:
                        await resume_if_left_paused(self._manager, guest)
                    await self._registry.replace(config, state.unlocked(config), who="root@pam")
                    log.line(f"VM {vmid} was not suspended to disk; the incomplete files were removed")
                case CleanupAction.RESUME if guest is not None:
                    guest.config = config
                    await resume_if_left_paused(self._manager, guest)
        except (KvorumError, TimeoutError) as error:
            log.warn(
                f"VM {vmid}: can't clean up after the interrupted suspend: {error}; the node tries again "
                "every minute"
            )
            self.finisher.needs_recovery.set()
