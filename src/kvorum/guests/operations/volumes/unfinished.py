"""Cleans up after operations that create or remove guests' volumes, even if they were interrupted.

Before such an operation touches a volume, it lists the volume in a record on disk. The operation ends with
one write to the store, which is its commit. The clean-up then applies one rule to each recorded volume: keep
the volume if a guest's configuration or anything else claims it (``storage.claims``), and otherwise remove
it.

This rule covers every outcome. If the operation fails, is cancelled or is killed before its commit, the new
volumes are removed. If the operation has committed, the obsolete volumes are removed, such as those of a
destroyed guest. If the clean-up is impossible for now (no quorum, or a storage does not answer), the record
stays and the clean-up is retried.

A migration's old disks may be the guest's last copy. So after its commit, the clean-up first turns them into
the guest's replica if there is a job. It removes the rest only when the guest's node has confirmed its disks.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import re
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Protocol

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent, IntentLog, read_all
from kvorum.core.keep import rules
from kvorum.core.keep.permit import NOTHING, Permit, Thing
from kvorum.core.recovery import DaemonLog, Finisher, Pending, Urgency
from kvorum.core.task_lines import detail
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.claims import guests_naming
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.volumes.origins import earlier_volumes
from kvorum.storage import Storages, names
from kvorum.storage.claims import FOREIGN_SNAPSHOT, Claim, RecordClaimant, VolumeNeeded
from kvorum.storage.errors import NameInUse
from kvorum.storage.names import is_own
from kvorum.store import Revision

log = logging.getLogger(__name__)

FREE_DEADLINE_S = 30.0
CREATE_LOCK = "create"
RestoreCallback = Callable[[int, list[VolumeId]], Awaitable[None]]


class Departure(msgspec.Struct, frozen=True, kw_only=True):
    """Says how the disks that a migration leaves behind become a replica. It is stored in a ``Note``."""

    job: str
    """Is empty if the disks stay only for their ``earlier`` restore points."""
    config: str
    """The text of the configuration that the guest had here."""
    moved_text: str
    """The text of its configuration on the target."""
    point: str
    """The id of the restore point that has the disks as the guest left them."""
    at: float
    """When the guest left its disks, in Unix seconds. Until the commit, when the migration began."""
    ids: Mapping[str, str] = {}
    """The id of each replicated disk (``disk_ids``), by key."""
    earlier: tuple[str, ...] = ()
    """The guest's snapshots that become earlier restore points, the oldest first."""
    extra: bool = False
    """Whether the restore point lasts only until the next one."""
    identity: str = ""
    """The guest's identity (``storage.identities``). Another guest may have its id by the clean-up."""
    session: str = ""
    """The synchronous session that begins with the commit, if the migration keeps the guest in sync."""


class OldDisks(Protocol):
    """Looks after the disks that a migration leaves behind."""

    async def keep(self, vmid: int, target: str, left: Departure) -> str:
        """Make the disks the guest's replica. Returns why none is needed, or "". Raises ``KvorumError``."""

    async def doubt(self, vmid: int) -> str:
        """Returns why the disks may be the guest's last copy, or "" if its node confirms its own disks."""


class Note(msgspec.Struct, frozen=True, kw_only=True):
    """The on-disk record of an operation.

    Later versions of Kvorum must be able to read old records, so fields may be added but never changed.
    """

    vmid: int
    purpose: str
    volumes: tuple[str, ...] = ()
    """The ids of the volumes that the operation creates or removes. Some of them may not exist."""
    reassigned: tuple[tuple[str, str], ...] = msgspec.field(default=(), name="handed")
    """The volumes that are being reassigned to another guest, as pairs of old id and new id.

    A volume is renamed only after its new id appears in a configuration.
    """
    commit: tuple[str, str] = ("", "")
    """The path and the SHA-1 of the configuration that a migration writes on its target node.

    The migration was committed if the current or an earlier version of that file has this SHA-1. Only then
    does the clean-up remove the guest's volumes from this node. For other operations, both strings are empty.
    """
    creates_guest: bool = msgspec.field(default=False, name="created")
    """Whether the operation creates or clones a guest. The clean-up removes a half-created guest."""
    is_elsewhere: bool = False
    """Whether the guest was on another node when the operation began, as it is in a take-over."""
    since: int = 0
    """The store's version before a migration's commit, or 0 if the record lacks it."""
    departure: Departure | None = None
    """Set while a migration's old disks have yet to become a replica."""
    is_confirmed: bool = False
    """Whether a migration's target has confirmed that it has the complete disks."""
    is_container: bool = False
    runs_from_backup: bool = False
    """Whether a live restore has started the guest. The clean-up switches it off, and keeps it."""
    staying: tuple[str, ...] = ()
    """Those of a migration's ``volumes`` that have snapshots which no copy has."""

    @property
    def type(self) -> GuestType:
        """The guest's type. Its configuration may be gone."""
        return GuestType.CONTAINER if self.is_container else GuestType.VM

    @property
    def label(self) -> str:
        """The guest's name in messages."""
        return self.type.label(self.vmid)

    @property
    def target(self) -> str:
        """The target node of a migration."""
        return self.commit[0].split("/")[1]

    @property
    def may_have_left(self) -> bool:
        """Whether this is a migration that has come far enough to commit."""
        return bool(self.commit[1])


class DepartureClaims(RecordClaimant[Note]):
    """The claims of migrations on the disks that they leave behind."""

    label = "departure"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, Note)

    def claims_of(self, record: Note) -> Iterator[Claim]:
        for name in record.volumes if record.may_have_left else ():
            yield Claim(
                name=name, type=self.label, holder=_departure_holder(record),
                reason=f"it may be all that is left of {record.label}, until node '{record.target}' confirms "
                "that the migration is complete",
                remedy=f"run '{record.type.disk_command} cleanup' when the {record.type.noun}'s node is "
                "online",
            )  # fmt: skip


def _departure_holder(note: Note) -> str:
    return f"departure of {note.vmid}" if note.may_have_left else ""


class ReassignmentClaims(RecordClaimant[Note]):
    """The claims of reassigned disks that still have their old names.

    The configuration names such a disk by its new id, which the storage considers free.
    """

    label = "reassignment"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, Note)

    def claims_of(self, record: Note) -> Iterator[Claim]:
        for old, new in record.reassigned:
            yield Claim(
                name=old, type=self.label, holder=new,
                remedy=f"run '{record.type.disk_command} cleanup' to rename it",
                reason=f"it is being reassigned to {record.label} as '{new}'",
            )  # fmt: skip

    def reserved_names(self) -> Mapping[VolumeId, str]:
        return {
            VolumeId.parse(new): f"the name is reserved for '{old}', which was reassigned but has not been "
            f"renamed yet; run '{note.type.disk_command} cleanup', then try again"
            for _, note in read_all(self._folder, Note)
            if isinstance(note, Note)
            for old, new in note.reassigned
        }


class VolumeOperation:
    """An operation that is creating or removing a guest's volumes.

    The operation lists its volumes in a record on disk. A storage calls ``record_volume`` before it creates a
    volume.
    """

    def __init__(self, intent: Intent[Note], note: Note, check_name: Callable[[VolumeId], None]) -> None:
        self.intent = intent
        self.note = note
        self._check_name = check_name
        self._old_volumes = note.volumes
        self.holder = ""
        """The holder of the operation's claims on its volumes (see ``Volumes.remove``)."""
        self.is_finished = False

    @property
    def needs_cleanup(self) -> bool:
        """Whether the operation has recorded anything that may need cleaning up."""
        note = self.note
        return not self.is_finished and bool(
            note.volumes or note.reassigned or note.creates_guest or note.runs_from_backup
        )

    def avoid(self, volumes: Iterable[str]) -> None:
        """Give no new volume one of these names, which the configuration has for missing ones."""
        self._old_volumes = (*self._old_volumes, *volumes)

    def record_volume(self, volume: VolumeId | None) -> None:
        """Add a volume to the record before the volume is created. This call blocks.

        Raises ``StorageError`` if the volume's name is reserved (see ``Volumes.check_name``).

        ``None`` undoes the last addition. A storage passes ``None`` if somebody else took the name first.
        """
        if volume is not None:
            self._check_name(volume)
            # The configuration still names a lost disk, so a half-written namesake would outlast a failure.
            # A cloud-init drive has only one possible name, and holds no data of the guest.
            if str(volume) in self._old_volumes and not names.is_cloudinit_volume(volume):
                raise NameInUse(f"can't create '{volume}', because {self.note.label} still names it")
        recorded = self.note.volumes
        volumes = recorded[:-1] if volume is None else (*recorded, str(volume))
        self.write(msgspec.structs.replace(self.note, volumes=volumes))

    def keep(self, volumes: tuple[str, ...]) -> None:
        """Exempt some of a migration's old volumes from the clean-up. This call blocks."""
        self.write(msgspec.structs.replace(self.note, staying=volumes))

    def record_commit(self, data: bytes, since: int, departure: Departure | None) -> None:
        """Record the digest of ``data``, the configuration that a migration will write for its target node.

        If the migration is interrupted, the clean-up looks for this digest in the store, after the version
        ``since``. A match proves that the guest has left this node. This call blocks.
        """
        commit = self.note.commit[0], _digest(data)
        self.write(msgspec.structs.replace(self.note, commit=commit, since=since, departure=departure))

    def write(self, note: Note) -> None:
        """Replace the record durably.

        This call blocks. Raises ``GuestError`` if the record can't be written.
        """
        try:
            self.intent.write(note)
        except OSError as error:
            raise GuestError(
                f"{note.label}: {note.purpose}: can't write the record of this operation to "
                f"'{self.intent.path.parent}': {error.strerror}"
            ) from error
        self.note = note


class Unfinished:
    """Tracks this node's operations on guests' volumes, and cleans up after the interrupted ones."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        directory: Path,
        restore: RestoreCallback,
        old_disks: Callable[[], OldDisks],
    ) -> None:
        """``restore`` runs before the volumes of a failed operation are removed.

        It gets the guest's id and the operation's recorded volumes. It must make QEMU close each volume that
        will be removed. It raises ``KvorumError`` if the volumes can't be removed yet.
        """
        self._manager = manager
        self._store = manager.store
        self._storages = storages
        self._intents = IntentLog(directory, Note)
        self.finisher = Finisher(
            "interrupted operations on guests",
            self.recover_interrupted,
            lambda: self._intents.pending(_describe),
            self._intents.needs_recovery,
            Urgency.BEFORE_REQUESTS,
        )
        self._restore = restore
        self._old_disks = old_disks
        self._warned: set[Path] = set()
        """The paths of the records whose clean-up has failed. Their warnings are not logged again."""

    @contextlib.asynccontextmanager
    async def operation(
        self,
        vmid: int,
        purpose: str,
        *,
        volumes: Iterable[VolumeId] = (),
        permit: Permit = NOTHING,
        reassigned: Iterable[tuple[VolumeId, VolumeId]] = (),
        creates_guest: bool = False,
        commit: str = "",
        type: GuestType | None = None,
        log: TaskLog | None = None,
    ) -> AsyncIterator[VolumeOperation]:
        """Record an operation on a guest's volumes while the ``with`` block runs, and clean up afterwards.

        The clean-up removes each recorded volume that no guest's configuration refers to. ``log`` gets a line
        for each removed volume, and a warning for each one that can't be removed now.

        ``volumes`` are the volumes that the operation creates or removes. ``reassigned`` contains the old and
        new id of each volume that is reassigned to the guest. For a migration, ``commit`` is the path of the
        guest's configuration on the target; see ``VolumeOperation.record_commit``. ``type`` is that of a
        guest that has no configuration yet.

        ``permit`` must cover the ``volumes`` that the guest owns. After a crash, the record stands for it. A
        migration needs none, because the clean-up has its target confirm the copies first.

        The caller must hold the guest's mutex (``GuestManager.exclusive``). The block must end with the
        write to the store that commits the operation.

        Raises ``StorageError`` for a frozen volume, because the record could outlast the reason for that.
        """
        volumes, reassigned = tuple(volumes), tuple(reassigned)
        for volume in volumes:
            if is_own(vmid, volume):
                self._storages.volumes.check_unfrozen(volume, "removed")
                if not commit:
                    permit.check(Thing.of_volume(volume))
        for old, _ in reassigned:
            self._storages.volumes.check_unfrozen(old, "renamed")
        note = Note(
            vmid=vmid,
            purpose=purpose,
            volumes=tuple(map(str, volumes)),
            reassigned=tuple((str(old), str(new)) for old, new in reassigned),
            creates_guest=creates_guest,
            commit=(commit, ""),
            is_elsewhere=self._is_elsewhere(vmid),
            is_container=(type or self._manager.type_of(vmid)) is GuestType.CONTAINER,
        )
        task_log = log or DaemonLog()
        with (
            self._storages.volumes.changing(vmid),
            self._intents.operation(f"{vmid}-{secrets.token_hex(8)}") as intent,
        ):
            operation = VolumeOperation(intent, note, self._storages.volumes.check_name)
            if operation.needs_cleanup:
                await durable.in_thread(operation.write, note)
            try:
                with self._storages.volumes.claiming(
                    f"the operation '{purpose}' of {note.label}",
                    lambda: () if operation.note.may_have_left else operation.note.volumes,  # see the record
                ) as operation.holder:
                    yield operation
            except BaseException:
                if operation.needs_cleanup:
                    await self._clean_up(intent, operation.note, task_log, committed=False)
                raise
            if operation.needs_cleanup:
                await self._clean_up(intent, operation.note, task_log, committed=True)
        older = await earlier_volumes(self._storages, self._store, vmid, note.type) if creates_guest else []
        for warning in older:
            task_log.line(f"WARN: {warning}")  # clients take the status WARNINGS for a failed creation

    async def finish_migration(
        self, operation: VolumeOperation, task_log: TaskLog, *, confirmed: bool
    ) -> None:
        """Clean up after a committed migration. ``confirmed`` says that the target has the guest."""
        note = msgspec.structs.replace(operation.note, is_confirmed=confirmed)
        if operation.needs_cleanup:
            await self._clean_up(operation.intent, note, task_log, committed=True)
            operation.is_finished = True

    async def interrupted(self) -> list[tuple[Intent[Note], Note | str]]:
        """Returns the record of each interrupted operation, paired with the ``Intent`` that stores it.

        If a record can't be read, an error message takes its place in the pair.
        """
        return await asyncio.to_thread(self._intents.unfinished)

    async def spare_frozen(self) -> None:
        """Take the frozen volumes out of the interrupted operations, which began before they were frozen."""
        frozen = self._storages.volumes.frozen
        for intent, note in await self.interrupted():
            if isinstance(note, str):
                continue
            rest = tuple(name for name in note.volumes if not frozen(VolumeId.parse(name)))
            if rest != note.volumes:
                operation = VolumeOperation(intent, note, self._storages.volumes.check_name)
                await durable.in_thread(operation.write, msgspec.structs.replace(note, volumes=rest))

    async def recover_interrupted(self, task_log: TaskLog | None = None) -> None:
        """Clean up after the interrupted operations. This needs quorum."""
        for intent, note in await self.interrupted():
            record_log = task_log or DaemonLog(intent.path in self._warned)
            if isinstance(note, str):
                record_log.warn(note)
                self._warned.add(intent.path)
                continue
            try:
                clean_up = Operation(
                    Kind.CLEAN_UP,
                    note.vmid,
                    Origin.RECOVERY,
                    f"clean up after {note.purpose}",
                    stays_in_sync=bool(note.commit[0]),  # it changes only the disks of a guest that has left
                )
                async with self._manager.gate.hold(clean_up):
                    await self._clean_up(intent, note, record_log, committed=False)
            except KvorumError as error:
                (task_log.warn if task_log is not None else log.info)(str(error))
                self.finisher.needs_recovery.set()
            except (OSError, ValueError) as error:  # a read-only disk, or a damaged record
                record_log.warn(
                    f"'{intent.path}': can't clean up now: {error}; the node tries again every minute"
                )
                self._warned.add(intent.path)
                self.finisher.needs_recovery.set()

    async def _clean_up(
        self, intent: Intent[Note], note: Note, task_log: TaskLog, *, committed: bool
    ) -> None:
        """Clean up after one operation. Whatever can't be done now stays in the record for a retry.

        ``committed`` is true if the store has acknowledged the operation's final write. False means that the
        outcome is unknown: the write may still have taken effect.
        """
        remaining = await self._try_clean_up(note, task_log, committed)
        if remaining is None:
            await durable.in_thread(intent.remove)
            self._warned.discard(intent.path)
            return
        self._warned.add(intent.path)
        self.finisher.needs_recovery.set()
        if remaining != note:
            await durable.in_thread(
                VolumeOperation(intent, note, self._storages.volumes.check_name).write, remaining
            )

    async def _try_clean_up(self, note: Note, task_log: TaskLog, committed: bool) -> Note | None:
        """Clean up after one operation.

        Returns a record of the remaining work, or ``None`` if all is done.
        """
        prefix = f"{note.label}: {note.purpose}"
        things = [*map(Thing.of_volume, note.volumes)]
        permit = rules.recorded(things)
        try:
            if not committed:
                # The operation's final write may still be in flight. The store acknowledges this empty
                # transaction after all earlier ones, so if that write isn't visible then, it has failed.
                await self._store.transact((), who="root@pam")
            if note.commit[0]:
                if not await self._was_committed(note):
                    return None  # the guest has not left, so the volumes still belong to it
                note = await self._keep_old_disks(note, task_log)
                is_copied = await self._may_remove_old_disks(note, task_log)
                if not is_copied:
                    return None
                permit = rules.duplicate(things, is_elsewhere=is_copied)
            if not committed:
                if (note.creates_guest or note.runs_from_backup) and self._is_being_created(note.vmid):
                    await self._manager.end(note.vmid, "its creation was interrupted")
                await self._restore(note.vmid, [VolumeId.parse(name) for name in note.volumes])
            if note.creates_guest and await self._remove_configuration(note.vmid):
                task_log.line(f"{prefix} was not completed; the configuration was removed")
            kept = [] if committed else self._left_behind(note)
        except KvorumError as error:
            task_log.warn(f"{prefix}: can't clean up yet: {error}")
            return note
        if guest := self._manager.vm(note.vmid):
            await self._manager.starter.volumes.close_unused(guest)
        unrenamed = [
            pair for pair in note.reassigned if not await self._hand_over(prefix, note.vmid, *pair, task_log)
        ]
        for name in kept:
            task_log.line(
                f"{prefix}: keeping '{name}', because the {note.type.noun} was taken from this node meanwhile"
            )
        unremoved = [
            name
            for name in note.volumes
            if name not in (*kept, *note.staying)
            if is_own(note.vmid, VolumeId.parse(name))
            and not await self._remove(note, name, permit, task_log)
        ]
        if not (unremoved or unrenamed):
            return None
        return msgspec.structs.replace(
            note, volumes=tuple(unremoved), reassigned=tuple(unrenamed), creates_guest=False
        )

    async def _keep_old_disks(self, note: Note, task_log: TaskLog) -> Note:
        """Turn a committed migration's old disks into a replica. Returns the record of what is left to do.

        Raises ``KvorumError`` if the disks must stay for another try.
        """
        vmid, registry, left = note.vmid, self._manager.registry, note.departure
        if (guest := self._manager.vm(vmid)) is not None and not registry.exists(vmid):
            if guest.record.incoming or await guest.refresh() != "postmigrate":
                raise GuestError("a QEMU of the VM is still running on this node")
            await self._manager.end(vmid, f"migrated to '{note.target}'")
        if left is None or registry.exists(vmid):  # a guest that is back may be using its old disks again
            return msgspec.structs.replace(note, departure=None)
        if (commit := await self._arrival(note)) is not None and commit.node == self._store.node:
            left = msgspec.structs.replace(left, at=max(left.at, commit.time))
        try:
            unneeded = await self._old_disks().keep(vmid, note.target, left)
        except KvorumError as error:
            raise GuestError(
                f"the old disks are not the {note.type.noun}'s replica yet: {error}; they stay, and the node "
                f"tries again every minute (see '{note.type.disk_command} leftovers')"
            ) from error
        type = registry.type_of(vmid)
        if unneeded:
            task_log.line(f"{type.label(vmid)}: its old disks do not become its replica, because {unneeded}")
        elif left.job:
            task_log.line(
                detail(f"{type.label(vmid)}: the disks on this node are now the {type.noun}'s replica")
            )
        for name in left.earlier:
            if unneeded:
                task_log.warn(f"the earlier replica '{name}' is not kept, because {unneeded}")
            else:
                task_log.line(f"the earlier replica '{name}' stays on this node until it expires")
        return msgspec.structs.replace(note, departure=None)

    async def _may_remove_old_disks(self, note: Note, task_log: TaskLog) -> bool:
        """Returns whether a committed migration has left volumes that may be removed now.

        Raises ``KvorumError`` if they must wait, because they may be the guest's last copy.
        """
        vmid, membership = note.vmid, self._store.membership
        volumes = map(VolumeId.parse, note.volumes)
        if not (present := [str(each) for each in volumes if await self._storages.of(each).exists(each)]):
            return False
        node = self._manager.registry.owner(vmid) or note.target
        if node not in membership.nodes:
            task_log.warn(
                f"{note.label}: keeping {', '.join(present)}, because node '{node}' has left the cluster"
            )
            return False
        if not membership.is_online(node):
            doubt = f"node '{node}' is offline"
        else:
            doubt = "" if note.is_confirmed and node == note.target else await self._old_disks().doubt(vmid)
        if doubt:
            raise GuestError(
                f"{', '.join(present)} may be all that is left of the {note.type.noun}, because {doubt}"
            )
        return True

    def _is_elsewhere(self, vmid: int) -> bool:
        return self._manager.registry.owner(vmid) not in (None, self._store.node)

    def _left_behind(self, note: Note) -> list[str]:
        """Returns the operation's local volumes if a failover or an administrator has moved its guest away.

        No configuration on this node then tells which of them has the guest's data.
        """
        if note.commit[0] or note.creates_guest or note.is_elsewhere or not self._is_elsewhere(note.vmid):
            return []
        shared = {entry.id for entry in self._storages.config().entries if entry.shared}
        return [name for name in note.volumes if VolumeId.parse(name).storage not in shared]

    async def _remove(self, note: Note, name: str, permit: Permit, task_log: TaskLog) -> bool:
        """Remove a volume unless somebody keeps it. Returns ``False`` if the removal must be retried."""
        prefix = f"{note.label}: {note.purpose}"
        try:
            async with asyncio.timeout(FREE_DEADLINE_S):
                if await self._storages.volumes.remove(
                    VolumeId.parse(name), permit, releasing=_departure_holder(note)
                ):
                    task_log.line(detail(f"{prefix}: removed '{name}'"))
        except (KvorumError, TimeoutError) as error:
            if isinstance(error, VolumeNeeded) and error.is_kept:
                if error.claims[0].type == FOREIGN_SNAPSHOT:  # nobody else will remove it
                    task_log.warn(f"{prefix}: {error}, and then the disk with 'pvesm free {name}'")
                elif not any(claim.is_configuration_of(note.vmid) for claim in error.claims):
                    task_log.line(f"{prefix}: keeping '{name}', because {error.reasons}")
                return True
            reason = error.reasons if isinstance(error, VolumeNeeded) else str(error)
            reason = reason or f"its storage did not answer within {FREE_DEADLINE_S:g} s"
            task_log.warn(f"{prefix}: could not remove '{name}': {reason}; the node tries again every minute")
            return False
        return True

    async def _hand_over(self, prefix: str, vmid: int, old: str, new: str, task_log: TaskLog) -> bool:
        """Rename a reassigned volume from ``old`` to ``new``, but only if a configuration refers to ``new``.

        Returns ``False`` if the rename has failed and must be retried.
        """
        if not await guests_naming(self._storages, VolumeId.parse(new)):
            return True
        try:
            volume = VolumeId.parse(old)
            async with asyncio.timeout(FREE_DEADLINE_S):
                await self._storages.volumes.rename(
                    volume, vmid, names.suffix(VolumeId.parse(new), vmid), is_committed=True
                )
        except (KvorumError, TimeoutError) as error:
            reason = str(error) or f"its storage did not answer within {FREE_DEADLINE_S:g} s"
            task_log.warn(
                f"{prefix}: '{old}' could not be renamed to '{new}': {reason}; "
                "the node tries again every minute"
            )
            return False
        task_log.line(detail(f"{prefix}: '{old}' is now '{new}'"))
        return True

    async def _remove_configuration(self, vmid: int) -> bool:
        """Remove a guest's configuration if the guest's creation was interrupted. Returns whether it did."""
        if not self._is_being_created(vmid):
            return False
        await self._manager.registry.remove(vmid, "root@pam")
        return True

    def _is_being_created(self, vmid: int) -> bool:
        """Returns whether a guest's configuration has the lock ``create`` or ``clone``."""
        file = self._store.read(self._manager.registry.path(vmid))
        return file is not None and bool(re.search(r"^lock:\s*(create|clone)\s*$", file.text, re.MULTILINE))

    async def _arrival(self, note: Note) -> Revision | None:
        """Returns the change that brought a migrating guest to its target, if the store's history has it."""
        changes = await self._store.history(note.commit[0]) if note.since else ()
        return next(
            (each for each in reversed(changes) if each.version > note.since and each.size is None), None
        )

    async def _was_committed(self, note: Note) -> bool:
        """Returns whether a migration has written its configuration for the target.

        An earlier migration may have written the same text, and so may a failover on another node.
        """
        path, digest = note.commit
        if not digest or ((first := await self._arrival(note)) and first.node not in ("", self._store.node)):
            return False
        file = self._store.read(path)
        if file is not None and file.digest == digest:
            return True
        for change in (each for each in await self._store.history(path) if each.version > note.since):
            before = (await self._store.revision(path, change.number)).before
            if before is not None and _digest(before) == digest:
                return True
        return False


def _digest(data: bytes) -> str:
    """Returns the SHA-1 of the data in hex, like ``File.digest``."""
    return hashlib.sha1(data, usedforsecurity=False).hexdigest()


def _describe(note: Note) -> list[Pending]:
    volumes = [*note.volumes, *(old for old, _ in note.reassigned)] or [""]
    return [Pending(f"{note.purpose} of {note.label} was not completed", note.vmid, name) for name in volumes]
