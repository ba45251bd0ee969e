"""Checks whether a guest can migrate away from this node, and builds the request for the target."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import plain_text
from kvorum.core.errors import Failure, KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import detail
from kvorum.guests.container.start_checks import check_is_disk
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices.disk import TPM_BYTES
from kvorum.guests.model.config.drives import is_cloudinit, is_disk_key
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.model.fit import ON_EVERY_NODE, Code
from kvorum.guests.operations.migration import history
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.migration.fit import needed_processor, verdict_at_source, warnings_at_source
from kvorum.guests.operations.migration.left_behind import left_behind
from kvorum.guests.operations.migration.options import MigrationOptions
from kvorum.guests.operations.migration.request import (
    KEPT,
    DiskRequest,
    Request,
    copied_attached,
    with_pending_volumes,
)
from kvorum.guests.qemu import block_nodes, secret
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.seeding import FROM_BYTES
from kvorum.guests.vm.machine.firmware import guest_visible_bytes
from kvorum.storage import Storages
from kvorum.storage.names import owner
from kvorum.storage.renames import stamp_of
from kvorum.storage.roles.clones import linked_clones

SIZE_DEADLINE_S = 60.0
MAX_NAMED = 3
MULTIFD_FROM_MIB = 8192
"""A guest with at least this much memory is sent over several connections at once (QEMU's multifd).

A smaller guest is transferred so quickly that more connections wouldn't help.
"""


class Outgoing:
    """Checks one guest before its migration, and describes it to the target."""

    def __init__(
        self, manager: GuestManager, storages: Storages, options: MigrationOptions, copies: Copies
    ) -> None:
        self._copies = copies
        self._manager = manager
        self._storages = storages
        self._options = options
        self._label = manager.label(options.vmid)

    async def check(self, config: GuestConfig, request: Request) -> None:
        """Raise ``GuestError`` if a disk, snapshot or device ties the guest to this node. Changes nothing."""
        options = self._options
        verdict = verdict_at_source(
            self._manager, self._storages, config, options.target, options.storages or {}
        )
        if verdict.obstacles:
            pinned = any(found.code in ON_EVERY_NODE for found in verdict.obstacles)
            error = GuestError(f"can't migrate {self._label}: {verdict.obstacles[0]}")
            error.with_cause(verdict.migration_cause())
            raise error.meaning(Failure.NEVER if pinned else Failure.NOT_HERE)
        local = [d.volid for d in request.disks if not d.shared and not is_cloudinit(Disk.parse(d.volid))]
        if local and request.online and not options.with_local_disks:
            raise GuestError(
                f"can't migrate {self._label} while it runs: it has local disks "
                f"({', '.join(local)}); use --with-local-disks to copy them"
            ).meaning(Failure.NEVER)
        self._check_snapshots_fit(parse_config(request.vmid, request.config), request.disks)
        if config.template:
            await self._check_no_linked_clones(request)
        await self.check_qemu_allows()

    async def log_notes(self, request: Request, log: TaskLog) -> tuple[str, ...]:
        """Log what stays behind, and each thing that a later start would lack on the target.

        Returns the old volumes that must not be removed, because they have unlisted snapshots.
        """
        options = self._options
        config = self._manager.registry.config(options.vmid)
        found = warnings_at_source(
            self._manager, self._storages, config, options.target, options.storages or {}
        )
        for warning in found:  # ``log.warn`` would end a faultless migration with the status WARNINGS
            is_harmless = warning.code is Code.CLONE
            log.line(detail(f"note: {warning}") if is_harmless else f"note for the next start: {warning}")
        findings = await left_behind(self._storages, config, self.volumes_to_remove(request))
        for finding in findings:
            if finding.code is Code.UNLISTED_SNAPSHOT:
                log.warn(f"{finding.message}; {finding.remedy}")
            else:
                log.line(f"note: {finding.message}")
        return tuple(each.value for each in findings if each.code is Code.UNLISTED_SNAPSHOT)

    def _check_snapshots_fit(self, config: GuestConfig, disks: Sequence[DiskRequest]) -> None:
        """Raise ``GuestError`` if a storage on the target can't hold a volume's snapshots."""
        memories = {str(each.memory): name for name, each in tree.snapshots(config).items()}
        for disk in (disk for disk in disks if disk.history):
            origins, target = (
                history.states(config, disk.volid),
                self._storages.of_any_node(disk.storage).capabilities,
            )
            source = self._storages.of(VolumeId.parse(disk.volid)).capabilities
            name, drive, reason = next(iter(origins)), history.drive_key(config, disk.volid), ""
            if disk.volid in memories and not target.owners:
                name, reason = memories[disk.volid], "can't keep saved memory"
            elif drive and not history.format_with_snapshots(drive, disk.format, target):
                reason = "has no snapshots"
            elif source.any_rollback and not target.any_rollback and (name := history.first_branch(origins)):
                reason = "can roll back only to the latest snapshot, and this one is on another branch"
            if reason:
                raise GuestError(
                    f"can't migrate {self._label} with snapshot '{name}' of '{disk.volid}': storage "
                    f"'{disk.storage}' {reason}; delete the snapshot, or choose another storage"
                ).meaning(Failure.NEVER)

    async def check_qemu_allows(self) -> None:
        """Raise ``GuestError`` if the guest runs and its QEMU would refuse to migrate it.

        QEMU itself refuses only when it is told to send the memory, which is after the disks were copied.
        """
        vmid = self._options.vmid
        if (guest := self._manager.vm(vmid)) is None:
            return
        if reasons := ", ".join((await guest.monitor.execute("query-migrate")).get("blocked-reasons", ())):
            cause = "'clipboard=vnc' from 'vga' and restart the VM" if "vdagent" in reasons else "the cause"
            raise GuestError(
                f"can't migrate VM {vmid} while it runs: QEMU does not allow it ({reasons}); remove {cause}, "
                "or shut the VM down before you migrate it"
            ).meaning(Failure.NEVER)

    async def _check_no_linked_clones(self, request: Request) -> None:
        """Raise ``GuestError`` if the guest is a template, and linked clones need one of its local disks."""
        for disk in request.disks:
            volume = VolumeId.parse(disk.volid)
            if disk.shared or not (clones := await linked_clones(self._storages.of(volume), volume)):
                continue
            listed = ", ".join(f"'{clone}'" for clone in clones[:MAX_NAMED])
            more = f" and {len(clones) - MAX_NAMED} more" if len(clones) > MAX_NAMED else ""
            raise GuestError(
                f"can't migrate template {self._label}: its disk '{volume}' is only on this "
                f"node, and these linked clones need it: {listed}{more}; move the disks of the clones to "
                "another storage, or remove the clones first"
            ).meaning(Failure.NEVER)

    def request(self, guest: RunningGuest | None, token: str) -> Request:
        """Build the request to the target. Raises ``GuestError``.

        ``guest`` is ``None`` if the guest is stopped.
        """
        options = self._options
        file = self._manager.registry.file(options.vmid)
        config = parse_config(options.vmid, file.text, file.path)
        unreadable = [
            fault for fault in config.faults if is_disk_key(fault.key) and fault.key in config.ignored
        ]
        if unreadable:
            raise GuestError(
                f"can't migrate {self._label}: its drive {unreadable[0].key} can't be read "
                f"({unreadable[0]}); correct it first"
            )
        if isinstance(config, ContainerConfig):
            _check_root(config)
        target_config = with_pending_volumes(self._with_migrating_points(config))
        if guest is not None and not options.online:
            raise GuestError(f"can't migrate running {self._label} without --online")
        if guest is not None and not guest.responsive.is_set():
            raise GuestError(f"can't migrate: {guest.unresponsive_message}")
        record = guest.record if guest is not None else None
        is_large = config.memory_mib >= MULTIFD_FROM_MIB
        return Request(
            vmid=options.vmid,
            source=self._manager.store.node,
            token=token,
            config=plain_text.readable(target_config.document.render()),
            online=guest is not None,
            running=guest is not None and (guest.status == "running" or guest.record.needs_resume),
            needs_thaw=record is not None and record.needs_thaw,
            disks=self._disks(target_config),
            bridges=config.bridges,
            machine=record.machine if record else "",
            accelerator=record.accelerator if record else "",
            cpu=record.cpu if record else "",
            booted_at=(record.booted_at or record.running_since) if record else 0.0,
            version=record.version if record else "",
            memory_mib=config.memory_mib,
            key=secret.new_key(),
            secure=options.secure,
            network=options.network,
            channels=min(4, config.cpus + 1) if is_large else 0,
        )

    def _with_migrating_points(self, config: GuestConfig) -> GuestConfig:
        """Returns the configuration without the restore points that stay here, or that the target can't hold.

        The others migrate like the user's snapshots.
        """
        copied = [
            name
            for name, point in sorted(tree.restore_points(config).items())
            if any(disk.volume and self._needs_copy(disk.volume, disk) for disk in point.disks.values())
        ]
        if not copied:
            return config
        staying = self._copies.staying(config, self._options.target) if self._leaves_replica(config) else ()
        for name in (name for name in copied if name in staying):
            config = tree.deleted(config, name, keeps_volumes=False)
        migrating = [name for name in copied if name not in staying]
        if migrating and not self._target_holds_points(config):
            for name in migrating:
                config = tree.deleted(config, name)
        return config

    def _leaves_replica(self, config: GuestConfig) -> bool:
        """Returns whether a disk stays local, so that its old volume can become a replica."""
        volumes = (disk.volume for disk in tree.disks(config).values() if disk.flag("replicate", True))
        targets = (self._target_storage(volume) for volume in volumes if volume is not None)
        return any(not self._storages.config().get(target).shared for target in targets)

    def _target_holds_points(self, config: GuestConfig) -> bool:
        """Returns whether the target's storages can hold the restore points, which never stop a migration."""
        options = self._options
        verdict = verdict_at_source(
            self._manager, self._storages, config, options.target, options.storages or {}
        )
        try:
            self._check_snapshots_fit(config, self._disks(config))
        except KvorumError:
            return False
        return not verdict.lost

    def _disks(self, config: GuestConfig) -> list[DiskRequest]:
        references = volume_references(config)
        discs = [(ref.key, ref.disk) for ref in references if ref.pending and ref.is_cd]
        drives = [*config.disks.items(), *config.unused.items(), *discs]
        known = {disk.file for _, disk in drives}
        kept = {
            ref.disk.file: Disk(ref.disk.file, {})
            for ref in references
            if ref.snapshot and ref.is_owned and ref.disk.file not in known
            if self._needs_copy(ref.volume, ref.disk)
        }
        drives += [(f"{KEPT}{number}", disk) for number, disk in enumerate(kept.values())]
        disks = []
        for key, disk in drives:
            if (volume := disk.volume) is None:
                continue
            storage, format = self._target_storage(volume), self._storages.of(volume).format(volume)
            is_copied = self._needs_copy(volume, disk)
            if drive := history.drive_key(config, disk.file) if is_copied else "":
                target = self._storages.of_any_node(storage).capabilities
                format = history.format_with_snapshots(drive, format, target) or format
            elif is_copied and storage != volume.storage and not is_cloudinit(disk):
                target = self._storages.of_any_node(storage).capabilities
                format = "raw" if target.lacks_snapshots_of(format) else format
            read_only = is_copied and not disk.is_cdrom and tree.is_never_written(key, disk)
            disks.append(
                DiskRequest(
                    key=key,
                    volid=str(volume),
                    storage=storage,
                    format=format,
                    size=disk.size_bytes or 0,
                    shared=not is_copied,
                    history=bool(drive) or read_only or (disk.file in kept and not is_cloudinit(disk)),
                    read_only=read_only,
                )
            )
        # Only a transfer with history takes the volumes that only snapshots name.
        has_history = any(disk.history for disk in disks)
        return [disk for disk in disks if has_history or not disk.key.startswith(KEPT)]

    def _target_storage(self, volume: VolumeId) -> str:
        """Returns the target's storage for a volume."""
        return self._options.storage(volume.storage, shared=self._storages.of(volume).capabilities.shared)

    def _needs_copy(self, volume: VolumeId, disk: Disk) -> bool:
        """Returns whether the migration must create a new volume on the target to replace ``volume``.

        No new volume is needed if ``volume`` stays on its shared storage, or if it is a CD. A cloud-init
        drive does not count as a CD here.
        """
        capabilities = self._storages.of(volume).capabilities
        stays_shared = capabilities.shared and self._target_storage(volume) == volume.storage
        return not stays_shared and (not disk.is_cdrom or is_cloudinit(disk))

    def volumes_to_remove(self, request: Request) -> list[VolumeId]:
        """Returns the guest's own volumes that must be removed from this node after the migration."""
        volumes = [VolumeId.parse(disk.volid) for disk in request.disks if not disk.shared]
        volumes += map(VolumeId.parse, request.arrived)
        return [volume for volume in volumes if owner(volume) == self._options.vmid]

    async def with_processor(self, request: Request) -> Request:
        """Returns the request with what the guest needs of the target's processor."""
        guest = self._manager.vm(self._options.vmid)
        needed = await needed_processor(self._manager, guest) if guest else None
        return msgspec.structs.replace(request, processor=needed)

    async def keeping_names(self, request: Request) -> Request:
        """Returns the request with which the copies of the disks get the disks' names."""
        disks = []
        for disk in request.disks:
            volume = VolumeId.parse(disk.volid)
            is_copied = not (disk.shared or is_cloudinit(Disk(disk.volid, {})))
            stamp = await stamp_of(self._storages.of(volume), volume) if is_copied else None
            disks.append(msgspec.structs.replace(disk, stamp=stamp))
        return msgspec.structs.replace(request, disks=disks, keeps_names=True)

    async def with_actual_sizes(self, request: Request) -> Request:
        """Returns the request with the actual size of each disk that will be copied.

        The sizes in the configuration may be out of date.
        """
        disks = []
        for disk in request.disks:
            # A snapshot's cloud-init drive may be missing, and is generated anew.
            if not disk.shared and (disk.history or not disk.key.startswith(KEPT)):
                volume = VolumeId.parse(disk.volid)
                async with asyncio.timeout(SIZE_DEADLINE_S):
                    size = await self._storages.of(volume).size(volume)
                size = guest_visible_bytes(disk.key, size)
                if disk.key in copied_attached(request) and (guest := self._manager.vm(self._options.vmid)):
                    size = await block_nodes.size(guest.monitor, disk.key)
                if disk.key == "tpmstate0":
                    size = max(size, TPM_BYTES)  # swtpm truncates its file to the needed size
                disk = msgspec.structs.replace(disk, size=size)
                if disk.key not in request.copies:
                    disk = msgspec.structs.replace(disk, thin_size=await self._thin_size(disk))
            disks.append(disk)
        return msgspec.structs.replace(request, disks=disks)

    async def _thin_size(self, disk: DiskRequest) -> int:
        volume = VolumeId.parse(disk.volid)
        async with asyncio.timeout(SIZE_DEADLINE_S):
            return await self._storages.volumes.data_bytes(volume, disk.size, with_snapshots=disk.history)

    def thin_disks(self, request: Request) -> list[str]:
        """Returns the keys of the running guest's disks whose copies a mirror job would make thick.

        Such a job writes zeroes for every hole. Only files that are qcow2 or have ``discard=on`` drop them.
        """
        drives, keys = parse_config(request.vmid, request.config).disks, []
        for disk in request.disks:
            if disk.key in copied_attached(request) and not disk.history:
                target, discards = (
                    self._storages.of_any_node(disk.storage),
                    drives[disk.key].options.get("discard") == "on",
                )
                drops_zeroes = target.capabilities.files and (disk.format == "qcow2" or discards)
                holes = disk.size - (disk.thin_size or 0)
                keys += [disk.key] if target.is_sparse and not drops_zeroes and holes >= FROM_BYTES else []
        return keys


def _check_root(config: ContainerConfig) -> None:
    """Raise ``GuestError`` for what is no disk. ``parse_config`` tells a container by its root."""
    if ROOT not in config.mounts:
        raise GuestError(f"can't migrate {config.label}: it has no root volume").meaning(Failure.NEVER)
    for key, mount in config.mounts.items():
        if mount.volume is not None:
            check_is_disk(config.vmid, key, mount.volume)
