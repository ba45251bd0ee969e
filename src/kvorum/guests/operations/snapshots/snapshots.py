"""Takes snapshots of guests, rolls back to them and deletes them, and completes interrupted operations.

Each operation writes the guest's configuration twice. The first write records that the operation has begun
(see ``tree``), and the second write commits the operation. An interruption between the two writes is handled
as follows:

- If a snapshot was being taken, the partial snapshot is removed.
- A rollback or a deletion is completed, because it can't be undone.

If possible, an interruption is handled at once. Otherwise, it is handled when pvedaemon restarts or when the
storage is available again.
"""

from __future__ import annotations

import contextlib
import time
import uuid
from collections.abc import Collection, Mapping

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError, GuestLocked
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.recovery import Urgency
from kvorum.core.task_lines import result
from kvorum.guests.container.volumes import freezing
from kvorum.guests.lifecycle import hooks
from kvorum.guests.lifecycle.container_runner import attachment_of, volumes_of
from kvorum.guests.lifecycle.hooks import Phase
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import replaced_disks
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.references import own_volumes, volume_references
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.snapshot_tree import Snapshot, Step
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.snapshots import memory
from kvorum.guests.operations.snapshots.disks import Disks, contents_of, present_disks, snapshots_of
from kvorum.guests.operations.snapshots.memory_file import for_loading
from kvorum.guests.operations.snapshots.quiesce import Quiesce
from kvorum.guests.operations.snapshots.state_volume import (
    make_state,
    saving,
    start_incoming_qemu,
    state_settings,
)
from kvorum.guests.operations.volumes.settling import MarkedGuests, alive, run_to_completion, warn_on_error
from kvorum.guests.operations.volumes.unfinished import Unfinished, VolumeOperation
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.tracking.record import SNAPSHOT
from kvorum.guests.vm.machine.devices import check_memory_can_be_saved
from kvorum.storage import Storages


def _covered(config: GuestConfig, name: str, extra: Mapping[str, str] | None) -> dict[str, Disk]:
    """Returns the disks whose storages take a new snapshot."""
    return tree.Snapshot(config.vmid, name, {**config.settings, **(extra or {})}, "").disks


class Snapshots:
    """The snapshots of this node's guests. Callers must check the user's permissions."""

    def __init__(self, manager: GuestManager, storages: Storages, unfinished: Unfinished) -> None:
        self._manager = manager
        self._store = manager.store
        marked = MarkedGuests(
            manager, Kind.SNAPSHOT, "a snapshot", self._needs_recovery, self._finish_or_undo
        )
        self.finisher = marked.finisher(Urgency.BEFORE_REQUESTS)
        self._registry = manager.registry
        self._storages = storages
        self._unfinished = unfinished
        self._deleted_at: dict[tuple[int, str], int] = {}
        """The times of the snapshots that were deleted in the second of their creation, by guest and name."""

    # Taking

    def check_taking(self, vmid: int, name: str, extra: Mapping[str, str] | None = None) -> GuestConfig:
        """Check that a snapshot with this name can be taken, and return the guest's configuration.

        Changes nothing. Raises ``KvorumError`` if the check fails.
        """
        self._manager.gate.check(Operation(Kind.SNAPSHOT, vmid, Origin.USER))
        config = self._registry.config(vmid)
        if config.template:
            raise GuestError(f"{config.label} is a template; templates have no snapshots")
        tree.check_name(config, name)
        if tree.EXPIRY not in (extra or {}):  # the snapshot for an undo keeps what it can
            tree.check_reach(config)
        self._closed(vmid).check(_covered(config, name, extra))
        return config

    async def take(
        self,
        vmid: int,
        name: str,
        *,
        description: str = "",
        with_memory: bool = False,
        extra: Mapping[str, str] | None = None,
        who: str,
        log: TaskLog,
    ) -> None:
        """Take a snapshot of all disks at one instant. ``with_memory`` adds a running guest's memory.

        ``extra`` adds settings to the snapshot's section, such as ``snapshot_tree.expiry(...)``.

        A running guest continues to run. If taking the snapshot fails, removes the partial snapshot and
        raises ``KvorumError``.
        """
        async with (
            self._manager.gate.hold(Operation(Kind.SNAPSHOT, vmid, Origin.USER, f"snapshot '{name}'")),
            self._unfinished.operation(vmid, f"snapshot '{name}'", log=log) as operation,
        ):
            config = self.check_taking(vmid, name, extra)
            wanted = _covered(config, name, extra)
            await self._closed(vmid).check_name(wanted, name)
            # Replicas tell a snapshot from an earlier one of the same name by its time.
            taken_at = max(int(time.time()), self._deleted_at.pop((vmid, name), 0) + 1)
            locked = tree.begun(config, name, taken_at, description, extra)
            guest = self._manager.vm(vmid)
            for key, disk in tree.bind_mounts(config).items():
                log.line(f"{key} is not part of the snapshot: '{disk.file}' is a bind mount")
            for key, disk in tree.left_out(config).items():
                log.line(
                    f"{key} is not part of the snapshot: '{disk.file}' does not belong to {config.label}"
                )
            for key, disk in config.disks.items():
                if tree.is_never_written(key, disk) and not (disk.is_cdrom or key in wanted):
                    log.line(f"{key} is not part of the snapshot: '{disk.file}' is read-only")
            if with_memory and guest is not None:
                self.check_memory(self._registry.vm_config(vmid))
            if with_memory and guest is None:
                log.line(f"{config.label} is not running, so the snapshot has no memory")
            await self._manager.starter.tracker.before_snapshot(vmid, name)
            try:
                await self._registry.replace(config, locked, who=who)
                if guest is None:
                    await self._take_without_machine(vmid, wanted, name, log)
                    memory_settings: dict[str, str] = {}
                elif with_memory:
                    assert isinstance(config, VmConfig)
                    memory_settings = await self._take_with_memory(
                        guest, config, wanted, name, operation, log
                    )
                else:
                    memory_settings = {}
                    await self._take_running(guest, wanted, name, log)
                await self._registry.replace(locked, tree.taken(locked, name, memory_settings), who=who)
            except BaseException:
                await run_to_completion(self._finish_or_undo(vmid, log))
                raise
            log.line(result(f"snapshot '{name}' of {config.label} is taken"))

    def check_memory(self, config: VmConfig) -> None:
        """Raise ``GuestError`` if a snapshot with memory would have to leave out a device or a disk.

        A rollback would not reset that disk, so its content would no longer match the saved memory.
        """
        check_memory_can_be_saved(config, "take the snapshot without memory")
        for key, disk in tree.left_out(config).items():
            raise GuestError(
                f"VM {config.vmid}: can't create a snapshot with memory: {key} is '{disk.file}', which "
                "does not belong to the VM and would not be rolled back; detach it first, or leave the "
                "memory out"
            )

    async def _take_without_machine(
        self, vmid: int, wanted: Mapping[str, Disk], name: str, log: TaskLog
    ) -> None:
        """Take a snapshot of a stopped guest's disks, or of a running container's frozen volumes."""
        disks, attachment = await self._disks(vmid), attachment_of(self._manager, vmid)
        async with freezing.frozen(attachment, log, wanted) if attachment else contextlib.nullcontext():
            await disks.take(wanted, name)

    async def _take_running(
        self, guest: RunningGuest, wanted: Mapping[str, Disk], name: str, log: TaskLog
    ) -> None:
        """Take a snapshot of a running guest's disks, but not of its memory.

        The guest agent freezes the file systems if it can.
        """
        disks = Disks(self._storages, guest.vmid, guest)
        async with Quiesce(self._manager, guest, log) as quiesce:
            await quiesce.freeze()
            if disks.needs_quiesce(wanted):
                await quiesce.pause()
            await disks.take(wanted, name)

    async def _take_with_memory(
        self,
        guest: RunningGuest,
        config: VmConfig,
        wanted: Mapping[str, Disk],
        name: str,
        operation: VolumeOperation,
        log: TaskLog,
    ) -> dict[str, str]:
        """Take a snapshot of a running guest's disks and memory. Returns the settings for the saved memory.

        Most of the memory is saved while the guest runs. Then the guest is paused, the disks are snapshotted,
        and the remaining memory is saved.
        """
        disks = Disks(self._storages, guest.vmid, guest)
        async with make_state(
            self._manager, self._storages, config, name, operation.record_volume, log
        ) as saved:
            started_at = time.monotonic()
            async with (
                saved.given_to(guest) as path,
                Quiesce(self._manager, guest, log),
                saving(guest, log) as saver,
            ):
                await saver.save_until_paused(path)
                paused_at = time.monotonic()
                await disks.take(wanted, name)
                await saver.finish()
            log.line(
                f"memory saved in {time.monotonic() - started_at:.1f} s; the VM was paused for "
                f"{(time.monotonic() - paused_at) * 1000:.0f} ms of it"
            )
        return state_settings(saved.id, guest)

    # Rolling back

    async def in_the_way(self, vmid: int, name: str) -> list[str]:
        """Returns the newer snapshots that must go before a rollback, as on ZFS. All would expire anyway.

        Raises ``KvorumError`` if the disks can't be rolled back even then.
        """
        config = self._registry.config(vmid)
        expiring = [s.name for s in tree.snapshots(config).values() if s.job or s.until or s.point]
        disks = tree.snapshot(config, name).disks
        return sorted(await self._closed(vmid).check_rollback(disks, name, expiring))

    async def check_rollback(
        self, vmid: int, name: str, deleting: Collection[str] = ()
    ) -> tuple[GuestConfig, Snapshot]:
        """Check that a guest can be rolled back to the snapshot ``name``. Changes nothing.

        ``deleting`` are the snapshots that the caller will delete first.
        Returns the guest's configuration and the snapshot. Raises ``KvorumError`` if the check fails.
        """
        self._manager.gate.check(Operation(Kind.ROLLBACK, vmid, Origin.USER))
        config = self._registry.config(vmid)
        if config.template:
            raise GuestError(f"{config.label} is a template; templates can't be rolled back")
        snapshot = tree.snapshot(config, name)
        if snapshot.step is not None:
            raise GuestError(
                f"snapshot '{name}' of {config.label} is incomplete (snapstate: {snapshot.step.state}); "
                "choose "
                "another one"
            )
        tree.rolled_back(config, name, str(uuid.uuid4()))
        await self._closed(vmid).check_rollback(snapshot.disks, name, deleting)
        for volume in filter(None, (disk.volume for disk in snapshot.whole_disks.values())):
            await self._storages.of(volume).size(volume)
        if snapshot.memory is not None and not snapshot.has_foreign_memory:
            await self._storages.of(snapshot.memory).size(snapshot.memory)
        return config, snapshot

    def spared(self, config: GuestConfig, name: str, *, disks_only: bool) -> set[str]:
        """Returns the snapshot's keys that a rollback leaves out, because their volumes hold other disks.

        Raises ``GuestError`` if the rollback can't do without them.
        """
        keys = replaced_disks.in_snapshot(self._store, config, name)
        if keys and not (disks_only and tree.overwritten(config, name, disks_only=True, spared=keys)):
            timeline = config.type.timeline(config.vmid)
            other = "" if disks_only else f"go back in '{timeline}', or "
            raise GuestError(
                f"a rollback to '{name}' would overwrite the disk that {config.label} has got as {min(keys)} "
                f"since; {other}clone the replica: {timeline} --clone {name.removeprefix(tree.POINT_PREFIX)}"
            )
        return keys

    async def roll_back(
        self,
        vmid: int,
        name: str,
        permit: Permit,
        *,
        who: str,
        log: TaskLog,
        cards: Mapping[str, str] | None = None,
        disks_only: bool = False,
        dropping: Collection[str] = (),
    ) -> None:
        """Roll a guest back to the snapshot ``name``. A running guest is stopped first.

        The guest resumes only if the snapshot has saved memory and includes all of the guest's disks.
        ``cards`` replace those in the snapshot itself, so that they also count after a crash. With
        ``disks_only``, the guest keeps its settings. ``permit`` must cover the content of each changed disk.
        The volumes ``dropping`` don't become unused disks if another snapshot has them.

        Takes the guest's mutex itself. Raises ``KvorumError`` on failure. A rollback is never undone once the
        configuration records it. If a step fails, the node retries until the rollback is complete.
        """
        async with self._manager.gate.hold(
            Operation(Kind.ROLLBACK, vmid, Origin.USER, f"rollback to '{name}'")
        ):
            # 1. Check again under the mutex. This is the last moment at which a refusal changes nothing.
            config, snapshot = await self.check_rollback(vmid, name)

            # 2. Describe the whole rollback in the configuration, because a node that finishes it after a
            # crash has nothing else. It spares the volumes that hold other disks by now.
            target = config.with_document(config.document.with_values({name: cards or {}}))
            spared = self.spared(config, name, disks_only=disks_only)
            marked = tree.marked(target, name, Step.ROLL_BACK, disks_only=disks_only, spared=spared)
            # Once it is written, that record stands for the permit. So the permit is checked before.
            permit.check(*contents_of(tree.disks_to_roll_back(marked, tree.snapshot(marked, name))))

            # 3. Record the rollback, which locks the guest, and carry it out as a recovery would.
            try:
                await self._registry.replace(config, marked, who=who)
            finally:
                # A write that raised an error may still have recorded the rollback, which must then finish.
                # A cancellation waits too, because it would leave only some of the disks rolled back.
                await run_to_completion(self._finish_or_undo(vmid, log, who))

            # 4. Step 3 only warns if it fails, so the lock tells whether the rollback is complete.
            after = self._registry.config(vmid)
            if after.lock == Step.ROLL_BACK.lock:
                raise GuestError(
                    f"{config.label} is only partly rolled back to '{name}' and stays locked ({after.lock}); "
                    "the node tries again every minute"
                )
            log.line(result(f"{config.label} is rolled back to '{name}'"))
            await self._drop_unused(after, dropping, who)

            # 5. Load the memory last, because it fits only the disks as they were in the snapshot.
            if snapshot.memory is not None and snapshot.resumes_guest:
                await self._resume_from_memory(self._registry.vm_config(vmid), snapshot, snapshot.memory, log)
            _warn_of_unloaded_memory(config, snapshot, log)

    async def _drop_unused(self, config: GuestConfig, dropping: Collection[str], who: str) -> None:
        """Take the volumes ``dropping`` out of a guest's unused disks, if one of its snapshots names them.

        Any other volume stays listed, because nothing else would keep its data.
        """
        kept = {ref.disk.file for ref in volume_references(config) if ref.snapshot}.intersection(dropping)
        if stray := frozenset(key for key, disk in config.unused.items() if disk.file in kept):
            await self._registry.replace(config, config.edit({}, stray), who=who)

    async def _apply_rollback(self, config: GuestConfig, snapshot: Snapshot, log: TaskLog, who: str) -> None:
        """Carry out a recorded rollback: stop the guest, roll back its disks, and write the configuration."""
        vmid = config.vmid
        if self._manager.running(vmid) is not None:
            log.line(f"stopping {config.label}")
            await self._manager.end(vmid, f"going back to snapshot '{snapshot.name}'")
        if (
            self._registry.type_of(vmid) is GuestType.CONTAINER
            and vmid in volumes_of(self._manager).attachments()
        ):
            raise GuestError(f"the volumes of {config.label} are still mounted")
        disks = tree.disks_to_roll_back(config, snapshot)
        volumes = {key: disk.file for key, disk in disks.items()}
        async with self._manager.starter.tracker.rolling_back(vmid, f"{SNAPSHOT}.{snapshot.name}", volumes):
            await self._closed(vmid).roll_back(disks, snapshot.name, rules.recorded(contents_of(disks)), log)
        after = tree.rolled_back(config, snapshot.name, str(uuid.uuid4()))
        if snapshot.whole_disks:  # the guest is about to change these, so the snapshot is no more
            after = tree.unlocked(tree.marked(after, snapshot.name, Step.DELETE))
        await self._registry.replace(config, after, who=who, rewritten=volumes.values())
        if snapshot.whole_disks:
            await self._delete(after, tree.snapshot(after, snapshot.name), log, who)

    async def _resume_from_memory(
        self, config: VmConfig, snapshot: Snapshot, volume: VolumeId, log: TaskLog
    ) -> None:
        """Start QEMU with the saved machine type and CPU, and resume the guest with the saved memory."""
        starter = self._manager.starter
        await hooks.run(self._storages, config, Phase.PRE_START, log.line)
        async with for_loading(starter, config.vmid, volume) as saved:
            guest = await start_incoming_qemu(
                self._manager,
                config,
                snapshot.settings.get("runningmachine", ""),
                snapshot.settings.get("runningcpu", ""),
            )
            try:
                async with saved.given_to(guest) as path:
                    await memory.load(guest.monitor, path, config.memory_mib, log.line)
                await guest.resume()
            except BaseException:
                await run_to_completion(guest.stop("its memory could not be loaded"))
                log.warn(
                    f"VM {config.vmid} is rolled back to '{snapshot.name}' and stopped: its "
                    "memory could not be loaded"
                )
                raise
        starter.update_record(guest, msgspec.structs.replace(guest.record, needs_resume=False))
        if warning := starter.emulation_warning(guest):
            log.line(warning)
        log.line(
            result(
                f"VM {config.vmid} is running again ({guest.record.machine}, pid {guest.record.pid})",
                shown=f"VM {config.vmid} is running again",
            )
        )
        await hooks.run_or_warn(self._storages, config, Phase.POST_START, log.line)

    # Deleting

    def check_deleting(self, vmid: int, name: str) -> GuestConfig:
        """Check that a snapshot can be deleted, and return the guest's configuration.

        Changes nothing. Raises ``KvorumError`` if the check fails.
        """
        self._manager.gate.check(Operation(Kind.DELETE_SNAPSHOT, vmid, Origin.USER))
        config = self._registry.config(vmid)
        tree.snapshot(config, name)
        if self._manager.gate.needs_snapshot(vmid, name):
            raise GuestLocked(f"{config.label} is going back to snapshot '{name}'; wait until that has ended")
        return config

    async def delete(
        self, vmid: int, name: str, permit: Permit, *, force: bool = False, who: str, log: TaskLog
    ) -> None:
        """Delete a snapshot and its saved memory. The snapshot's parent adopts any child snapshots.

        Raises ``KvorumError`` if the snapshot can't be deleted from one of the disks. The deletion is then
        retried every minute. With ``force``, the snapshot is removed from the configuration despite such
        errors.
        """
        async with self._manager.gate.hold(
            Operation(Kind.DELETE_SNAPSHOT, vmid, Origin.USER, f"deletion of snapshot '{name}'")
        ):
            config = self.check_deleting(vmid, name)
            permit.check(Thing.of_state(vmid, name))
            marked = tree.marked(config, name, Step.DELETE)
            try:
                await self._registry.replace(config, marked, who=who)
                await self._delete(marked, tree.snapshot(marked, name), log, who, force=force)
            except BaseException:
                self.finisher.needs_recovery.set()
                await run_to_completion(warn_on_error(self._unlock(vmid), log))
                raise
            log.line(result(f"snapshot '{name}' of {config.label} is deleted"))

    async def _delete(
        self, config: GuestConfig, snapshot: Snapshot, log: TaskLog, who: str, *, force: bool = False
    ) -> None:
        after = tree.deleted(config, snapshot.name)
        volumes = [snapshot.memory] if snapshot.memory is not None else []
        if snapshot.until:  # it may be all that keeps the disks from before a restore
            volumes = sorted({*own_volumes(config)} - {*own_volumes(after)}, key=str)
        deleted_at = {**self._deleted_at, (config.vmid, snapshot.name): snapshot.taken_at}
        self._deleted_at = {key: at for key, at in deleted_at.items() if at >= int(time.time())}
        permit = rules.recorded([*_with_parts(config, snapshot), *map(Thing.of_volume, volumes)])
        async with self._unfinished.operation(
            config.vmid, f"deletion of snapshot '{snapshot.name}'", volumes=volumes, permit=permit, log=log
        ):
            await (await self._disks(config.vmid)).delete(
                snapshot.disks, snapshot.name, permit, log, force=force
            )
            await self._registry.replace(config, after, who=who, permit=permit)

    async def _unlock(self, vmid: int) -> None:
        """Unlock the guest after a snapshot's deletion has failed, so that it is usable until the retry."""
        config = self._registry.config(vmid)
        if config.lock == Step.DELETE.lock:
            await self._registry.replace(config, tree.unlocked(config), who="root@pam")

    async def describe(self, vmid: int, name: str, description: str, *, who: str) -> None:
        """Replace the notes of a snapshot."""
        async with self._manager.gate.hold(Operation(Kind.DESCRIBE_SNAPSHOT, vmid, Origin.USER)):
            config = self._registry.config(vmid)
            await self._registry.replace(config, tree.described(config, name, description), who=who)

    # Clean-up

    def _needs_recovery(self, vmid: int) -> bool:
        return tree.unsettled(self._registry.config(vmid))

    async def _finish_or_undo(self, vmid: int, log: TaskLog, who: str = "root@pam") -> None:
        """Complete or undo the snapshot operations that are marked as unfinished in a guest's configuration.

        If this fails, logs a warning and retries later.
        """
        await alive(self._manager, vmid)  # wait for a dying QEMU, so the storage can take over its disks
        try:
            # The operation's last write may still be in flight. The store acknowledges this empty transaction
            # after all earlier ones, so if that write isn't visible then, it has failed.
            await self._store.transact((), who="root@pam")
            for snapshot in tree.snapshots(self._registry.config(vmid)).values():
                config = self._registry.config(vmid)
                match snapshot.step:
                    case Step.TAKE:
                        permit = rules.scratch(_with_parts(config, snapshot))
                        await (await self._disks(vmid)).delete(snapshot.disks, snapshot.name, permit, log)
                        after = tree.without_incomplete(config, snapshot.name)
                        await self._registry.replace(config, after, who="root@pam", permit=permit)
                        log.line(
                            f"snapshot '{snapshot.name}' of {config.label} was not completed, so it was "
                            "removed"
                        )
                    case Step.ROLL_BACK:
                        await self._apply_rollback(config, snapshot, log, who)
                    case Step.DELETE:
                        await self._delete(config, snapshot, log, "root@pam")
        except (KvorumError, TimeoutError) as error:
            log.warn(
                f"{self._registry.label(vmid)}: can't finish or undo an operation on its snapshots: {error}; "
                "the node tries "
                "again every minute"
            )
            self.finisher.needs_recovery.set()

    async def _disks(self, vmid: int) -> Disks:
        return await present_disks(self._manager, self._storages, vmid)

    def _closed(self, vmid: int) -> Disks:
        """Returns the disks for checks, and for work on a stopped guest."""
        return Disks(self._storages, vmid, None, self._registry.type_of(vmid))


def _warn_of_unloaded_memory(config: GuestConfig, snapshot: Snapshot, log: TaskLog) -> None:
    """Say why a VM stays off after a rollback, although its snapshot has saved memory."""
    vmid = config.vmid
    if snapshot.has_foreign_memory:
        log.warn(
            f"the disks of {config.label} are rolled back, but the snapshot's memory comes from Proxmox "
            f"VE and can't be used here; 'qm start {vmid}' boots the VM as after a power cut"
        )
    for key in snapshot.excluded_disks if snapshot.memory is not None else ():
        log.warn(
            f"{config.label} stays off, and its saved memory is not loaded, because {key} does not belong "
            f"to the VM and was not rolled back; boot the VM with 'qm start {vmid}'"
        )


def _with_parts(config: GuestConfig, snapshot: Snapshot) -> list[Thing]:
    return [Thing.of_state(config.vmid, snapshot.name), *snapshots_of(snapshot.disks, snapshot.name)]
