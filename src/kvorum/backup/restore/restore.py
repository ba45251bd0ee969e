"""Restores a guest: fills new volumes from the archive, then writes the configuration in one step.

Until that last step, a guest that is being overwritten stays unchanged, and a new guest has only an empty,
locked configuration. If the restore is interrupted, the class ``Unfinished`` removes the new volumes.

A live restore uses the opposite order: it writes the configuration first, and fills the volumes while the
guest runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
import time
from collections.abc import AsyncIterator, Collection, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from msgspec import structs

from kvorum.api.access import put_in_pool, read_users
from kvorum.api.declaration import TaskLog
from kvorum.backup.archive.windows import NO_RANDOM_ACCESS
from kvorum.backup.damage import note_damage
from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.pieces import PIECE_BYTES
from kvorum.backup.restore.plan import CONFIG, ArchiveDisk, NodeResources, Plan, plan_of
from kvorum.backup.restore.remote import RemoteArchive
from kvorum.backup.restore.resuming import LiveRestores
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Archive, Content, Extract, Extracted, Notice, Progress, RawDisk
from kvorum.backup.worker.jobs import Disk as ArchivedDisk
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import detail, step
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import firewall, replaced_disks, windows_passwords
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import free_key
from kvorum.guests.model.config.references import own_volumes, volume_references
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations import beside
from kvorum.guests.operations.destroy import Removal
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.guests.operations.snapshots import undo
from kvorum.guests.operations.volumes.creation import MAC_PREFIX
from kvorum.guests.operations.volumes.unfinished import CREATE_LOCK, Unfinished, VolumeOperation
from kvorum.guests.vm.cloudinit.drive import allocate_drive
from kvorum.storage import Source, StorageError, StorageKind, Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.images.protocol import has_file
from kvorum.storage.kinds.restic.repository import Snapshot
from kvorum.storage.opened import OpenVolume
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.space import Need, Room


@dataclass(frozen=True, slots=True)
class Prepared:
    """A restore that passed all checks."""

    options: RestoreOptions
    archive: Archive | RemoteArchive
    plan: Plan
    targets: Mapping[str, tuple[StorageKind, str]]
    """Maps each drive's key to the storage and the image format of its new volume."""
    content: Content
    identity: str = ""
    """The identity of the backup's guest, if that guest gets its id back; otherwise empty."""

    @property
    def storages(self) -> frozenset[str]:
        """The storages on which the restore allocates volumes."""
        drives = {key: _cloudinit_storage(self.options, disk) for key, disk in self.plan.cloudinit.items()}
        return frozenset({kind.id for kind, _ in self.targets.values()} | {*drives.values()})

    def needs(self, replaced: Collection[VolumeId]) -> list[Need]:
        """Returns the space for the new disks. ``replaced`` are the volumes of the overwritten guest."""
        needs, content = [], self.content
        replaced = replaced if self.options.frees_disks else ()
        for archived in self.plan.disks:
            kind, _ = self.targets[archived.key]
            data = content.data_bytes.get(archived.device, 0)
            replaces = any(volume.storage == kind.id for volume in replaced)
            needs.append(kind.need(archived.size_bytes, data, replaces=replaces))
        # An archive does not tell which disk has how much of its data.
        is_together = len(needs) == len(content.devices) and len({need.storage for need in needs}) == 1
        if is_together and needs[0].grows:
            needs.append(Need(needs[0].storage, min(content.file_bytes, sum(content.devices.values()))))
        return needs


class Restores:
    """Restores guests on this node. The caller has checked the permissions."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        unfinished: Unfinished,
        live: LiveRestores,
    ) -> None:
        self._manager = manager
        self.live = live
        self._registry = manager.registry
        self._storages = storages
        self._unfinished = unfinished

    async def prepare(
        self, options: RestoreOptions, archive: Archive | RemoteArchive, mac_prefix: str = MAC_PREFIX
    ) -> Prepared:
        """Read the archive, and choose storages for its disks. Raises ``KvorumError``. Changes nothing."""
        await self._check_target_vmid(options, may_run=options.shutdown)
        if isinstance(archive, RemoteArchive):
            content = archive.examined.content
        else:
            content = await client.inspect_backup(archive, measures=True)
        if options.live and not content.random_access:
            raise BackupError(f"'{archive}' {NO_RANDOM_ACCESS}")
        here = NodeResources(self._has_storage, self._manager.starter.resources.bridge_exists)
        options = await beside.decided(self._registry.store, options, content.configs.get(CONFIG, ""))
        plan = await asyncio.to_thread(
            plan_of, options.vmid, content.configs, content.devices, here,
            unique=bool(options.unique), is_beside=options.is_beside, mac_prefix=mac_prefix,
            changes=options.changes,
        )  # fmt: skip
        targets = self._targets(options, plan)
        return Prepared(options, archive, self._with_password(options, plan), targets, content)

    def _with_password(self, options: RestoreOptions, plan: Plan) -> Plan:
        """Returns the plan with a Windows guest's password. Kvorum's own backups hold only its hash."""
        config = VmConfig.parse(options.vmid, "").edit(plan.settings)
        if not (config.windows and (password_hash := config.text("cipassword"))):
            return plan
        passwords = {**plan.passwords, **options.passwords}
        if password_hash not in passwords and "cipassword" not in (options.changes or {}):
            passwords |= windows_passwords.find(self._registry.store, password_hash)
        if password_hash in passwords or not plan.cloudinit:
            return replace(plan, passwords=passwords)
        warning = (
            "cipassword: a backup holds only the password's hash, which Windows can't use. The guest keeps "
            "its present password, but a clone would get none; run 'qm set "
            f"{options.vmid} --cipassword PASSWORD'"
        )
        return replace(plan, warnings=(*plan.warnings, warning))

    async def restore(
        self,
        prepared: Prepared,
        *,
        origin: Origin = Origin.USER,
        rate_kib_s: int = 0,
        keeping: contextlib.AbstractAsyncContextManager[None] | None = None,
        who: str,
        log: TaskLog,
    ) -> None:
        """Restore the guest, and start it if requested. A guest under HA is started by a request to HA.

        ``keeping`` takes the snapshot for ``RestoreOptions.keeps_present``, once the guest is off.

        Raises ``KvorumError``. If the error occurs before the new configuration is written, everything stays
        as it was. An error in the final steps (firewall rules, pool, start) does not undo the restore.
        """
        options, vmid = prepared.options, prepared.options.vmid
        for warning in prepared.plan.warnings:
            log.warn(warning)
        if options.is_beside:
            log.line(beside.NOTE)
        restoring = Operation(Kind.RESTORE, vmid, origin, who=who)
        if options.shutdown and (existing := await self._check_target_vmid(options, may_run=True)):
            await self._storages.space.check(prepared.needs(own_volumes(existing)))
        off = power.switched_off(self._manager, vmid, who, log, wanted=options.shutdown and options.force)
        async with off, keeping or contextlib.nullcontext(), self._manager.gate.hold(restoring):
            existing = await self._check_target_vmid(options)
            old_volumes = own_volumes(existing) if existing is not None else []
            lost = await undo.lost_volumes(self._manager, existing, keeps_snapshots=options.keeps_snapshots)
            going, permit = undo.given_up(existing, lost, keeps_snapshots=options.keeps_snapshots)
            async with (
                self._storages.space.reserve(prepared.needs(old_volumes)) as room,
                self._unfinished.operation(
                    vmid,
                    "restore",
                    volumes=going,
                    permit=permit,
                    creates_guest=existing is None,
                    log=log,
                ) as operation,
            ):
                operation.avoid(lost)
                before = existing
                if before is None:
                    empty = VmConfig.parse(vmid, "", self._registry.path(vmid))
                    before = empty.edit({"lock": CREATE_LOCK})
                    await self._registry.create(
                        before, who, prepared.identity, rules=prepared.plan.firewall or ""
                    )
                new_disks = await self._allocate(prepared, operation, log)
                after = self._restored_config(prepared, new_disks, before, lost)
                if options.live:
                    await self._restore_live(prepared, before, after, room, operation, rate_kib_s, who, log)
                else:
                    await room.guard(self._extract(prepared, new_disks, rate_kib_s, log))
                    await self._manager.gate.commit_new_disks(restoring, before, after, permit)
            for key, disk in after.unused.items():
                log.line(f"the VM keeps '{disk.file}' as {key}, because the backup lacks its present data")
            store = self._registry.store
            if secrets := windows_passwords.following(store, after, prepared.plan.passwords):
                await store.transact(secrets, who=who)
            if existing is not None:
                await firewall.overwrite(store, vmid, prepared.plan.firewall, who, log.line)
        if options.pool:
            await put_in_pool(self._registry.store, options.pool, vmid, who=who)
        if options.start and not options.live:
            await power.start(self._manager, vmid, who, log, origin)

    def _restored_config(
        self, prepared: Prepared, new_disks: Mapping[str, Disk], before: VmConfig, lost: Collection[str]
    ) -> VmConfig:
        """Returns the restored guest's configuration.

        A guest that is overwritten loses only the disks that its backups cover and that this backup replaces.
        Its other disks stay as unused ones.
        """
        options, plan = prepared.options, prepared.plan
        settings = {**plan.settings, **{key: str(disk) for key, disk in new_disks.items()}}
        volumes = {each.key: each.disk.file for each in plan.disks}
        newer = replaced_disks.since_backup(self._registry.store, before, prepared.content.created, volumes)
        covered = () if options.keeps_disks else new_disks.keys() - before.left_out_of_backups - newer
        replaced = {disk.volume for key, disk in before.disks.items() if key in covered}
        for ref in volume_references(before, snapshots=False):
            is_disk = ref.is_owned and not ref.disk.is_cdrom and ref.key != "vmstate"
            if is_disk and ref.volume not in replaced and ref.disk.file not in (*settings.values(), *lost):
                settings[free_key("unused", settings)] = ref.disk.file
        after = VmConfig.parse(before.vmid, "", before.document.file).edit(settings)
        if not options.keeps_snapshots:
            return after
        keeps_notes = "description" not in (options.changes or {})
        return tree.with_snapshots_of(before, after, keeps_notes=keeps_notes, missing=lost)

    async def _check_target_vmid(self, options: RestoreOptions, *, may_run: bool = False) -> VmConfig | None:
        """Check that the restore may use the VM id. Raises ``KvorumError``.

        Returns the configuration of the guest that will be overwritten, or ``None`` if the id is free.
        """
        vmid = options.vmid
        self._manager.gate.check_quorum()
        for name, pool in read_users(self._registry.store).pools.items():
            if vmid in pool.vms and options.pool not in ("", name):
                raise GuestError(
                    f"VM {vmid} already belongs to pool '{name}'; remove it there, or leave out --pool"
                )
        if (owner := self._registry.owner(vmid)) is None:
            self._manager.check_unused(vmid)
            return None
        if options.live:
            raise GuestError(
                f"VM {vmid} exists already on node '{owner}': a live restore can't overwrite a VM; choose "
                "another id, or leave out --live-restore"
            )
        if not options.force:
            raise GuestError(
                f"unable to restore VM {vmid} - {self._manager.label(vmid)} already exists on node "
                f"'{owner}'; choose another id, or overwrite it with --force"
            ).because(ErrorCode.GUEST_ID_TAKEN, vmid=vmid, node=owner)
        removal = Removal(self._manager, self._storages, self._unfinished)
        await removal.check(Operation(Kind.RESTORE, vmid, Origin.USER), may_run=may_run)
        return self._manager.registry.vm_config(vmid)

    def _source_storage(self, archive: Archive) -> StorageKind | None:
        """Returns the storage that holds a backup, or ``None`` for a file outside all storages."""
        if isinstance(archive, str):
            return self._storages.find_by_path(Path(archive))
        return self._storages.get(archive.storage)

    def _has_storage(self, name: str) -> bool:
        try:
            self._storages.get(name)
        except StorageError:
            return False
        return True

    def _targets(self, options: RestoreOptions, plan: Plan) -> dict[str, tuple[StorageKind, str]]:
        """Returns a mapping from drive key to the target storage and format.

        Raises a ``ParameterError`` that lists all disks for which there is no usable storage.
        """
        targets, errors, cause = {}, [], None
        for archived in plan.disks:
            try:
                if not (name := options.storage or archived.storage):
                    raise StorageError("it was not on a storage")
                kind = self._storages.get(name)
                format = archived.format if archived.format in kind.capabilities.formats else None
                if name != archived.storage and kind.capabilities.lacks_snapshots_of(archived.format):
                    format = "raw"
                targets[archived.key] = (
                    kind,
                    Allocation.of(kind).check_new("raw" if archived.key == "tpmstate0" else format),
                )
            except StorageError as error:
                errors.append(f"{archived.key}: {error}")
                cause = cause or error.cause
        if errors:
            raise ParameterError(
                {"storage": f"{'; '.join(errors)}; choose a storage with --storage"}
            ).with_cause(cause)
        return targets

    async def _allocate(
        self, prepared: Prepared, operation: VolumeOperation, log: TaskLog
    ) -> dict[str, Disk]:
        """Allocate the new volumes, and return a mapping from drive key to the new drive.

        The volumes are still empty, except for cloud-init drives.
        """
        new_disks = {}
        for archived in prepared.plan.disks:
            kind, format = prepared.targets[archived.key]
            volume = await Allocation.of(kind).allocate(
                prepared.options.vmid, archived.size_bytes, format, on_reserve=operation.record_volume
            )
            log.line(step(f"new volume ID is '{volume}'", shown=f"restoring {archived.key} to '{volume}'"))
            new_disks[archived.key] = _disk(archived, volume)
        for key, disk in prepared.plan.cloudinit.items():
            storage = _cloudinit_storage(prepared.options, disk)
            drive = await allocate_drive(
                self._storages, prepared.options.vmid, storage, operation.record_volume
            )
            new_disks[key] = Disk(str(drive), disk.options)
        return new_disks

    async def _restore_live(
        self,
        prepared: Prepared,
        before: VmConfig,
        after: VmConfig,
        room: Room,
        operation: VolumeOperation,
        rate: int,
        who: str,
        log: TaskLog,
    ) -> None:
        """Start the guest from the archive, and restore its disks. Raises ``KvorumError``."""
        assert not isinstance(prepared.archive, RemoteArchive), "a live restore reads only local backups"
        locked = after.edit({"lock": CREATE_LOCK})
        await self._registry.replace(before, locked, who=who, passwords=prepared.plan.passwords)
        backup = (prepared.archive, prepared.options, prepared.plan.disks)
        await self.live.run(
            *backup, locked, room=room, operation=operation, rate_kib_s=rate, who=who, log=log
        )

    async def _extract(
        self, prepared: Prepared, new_disks: Mapping[str, Disk], rate_kib_s: int, log: TaskLog
    ) -> None:
        """Write the archive's disks to the new volumes."""
        async with contextlib.AsyncExitStack() as stack:
            targets = {}
            for archived in prepared.plan.disks:
                volume = new_disks[archived.key].volume
                assert volume is not None
                writing = self._storages.volumes.writing(volume, "a restore")
                targets[archived.key] = await stack.enter_async_context(writing)
            await self._extract_to(prepared, targets, rate_kib_s, log)

    async def _extract_to(
        self, prepared: Prepared, targets: Mapping[str, OpenVolume], rate_kib_s: int, log: TaskLog
    ) -> None:
        images = {
            key: target.source
            for key, target in targets.items()
            if target.format != "raw" or not has_file(target.path)
        }
        disks: list[ArchivedDisk | RawDisk] = [
            RawDisk(device=archived.device, path=str(targets[archived.key].path))
            for archived in prepared.plan.disks
            if archived.key not in images
        ]
        started_at, last_percent = time.monotonic(), -1

        def on_report(progress: Progress | Notice) -> None:
            nonlocal last_percent
            if isinstance(progress, Notice):
                log.line(progress.text)
                return
            log.progress(progress.done / (progress.total or 1))
            if (percent := 100 * progress.done // (progress.total or 1)) != last_percent:
                last_percent, seconds = percent, round(time.monotonic() - started_at)
                log.line(detail(f"progress {percent}% (read {progress.done} bytes, duration {seconds} sec)"))

        archive = prepared.archive
        async with _served(images) as server:
            disks += [
                ArchivedDisk(
                    device=archived.device,
                    socket=server,
                    export=archived.key,
                    image=str(path) if has_file(path := images[archived.key].path) else "",
                )
                for archived in prepared.plan.disks
                if archived.key in images
            ]
            job = Extract(
                archive="",
                disks=disks,
                rate_bytes_s=rate_kib_s * 1024,
                skips_damage=prepared.options.skips_damage,
            )
            result = await self._read(archive, job, on_report)
        zero_percent = 100 * result.zero / (result.total or 1)
        log.line(detail(f"total bytes read {result.total}, sparse bytes {result.zero} ({zero_percent:.3g}%)"))
        for device, size in result.missing.items():
            log.warn(f"'{archive}' lacks {size} bytes of '{device}', which are now zeros; check this disk")
        for device, numbers in result.skipped.items():
            places = ", ".join(f"{number * PIECE_BYTES >> 20}" for number in sorted(numbers))
            log.warn(
                f"{len(numbers)} pieces of {PIECE_BYTES >> 20} MiB of '{device}' are damaged, and are now "
                f"zeros; check this disk. They begin at these MiB: {places}"
            )
        if result.skipped and isinstance(archive, Snapshot):
            damage = DamagedSource(
                f"a restore could not read {sum(map(len, result.skipped.values()))} pieces"
            )
            await note_damage(self._storages, VolumeId.parse(archive.volume), damage)

    async def _read(
        self, archive: Archive | RemoteArchive, job: Extract, on_report: client.OnReport
    ) -> Extracted:
        if isinstance(archive, RemoteArchive) and archive.examined.has_pieces:
            async with archive.served_disks() as exported:
                return await client.extract(structs.replace(job, archive=exported), on_report)
        if isinstance(archive, RemoteArchive):
            async with archive.served() as file:
                return await client.extract(
                    structs.replace(job, archive=str(archive), source=file), on_report
                )
        source = self._source_storage(archive)
        reading = client.extract(structs.replace(job, archive=archive), on_report)
        return await (source.run_with_watchdog(reading) if source is not None else reading)


@contextlib.asynccontextmanager
async def _served(images: Mapping[str, Source]) -> AsyncIterator[str]:
    """Export the new volumes over NBD for writing, and yield the socket's path. Raises ``GuestError``."""
    if not images:
        yield ""
        return
    nodes = {key: storage_daemon.node(image, read_only=False) for key, image in images.items()}
    with tempfile.TemporaryDirectory(prefix="kvorum-restore-") as folder:
        socket_path = Path(folder, "nbd")
        with storage_daemon.listening(socket_path) as server:
            async with storage_daemon.serving(server, nodes):
                yield str(socket_path)


def _cloudinit_storage(options: RestoreOptions, disk: Disk) -> str:
    assert disk.volume is not None, "a cloud-init drive always has a volume"
    return options.storage or disk.volume.storage


def _disk(archived: ArchiveDisk, volume: VolumeId) -> Disk:
    return archived.disk.with_volume(volume, archived.size_bytes)
