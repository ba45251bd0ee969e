"""Clones a guest: copies its settings to a new id, and makes full or linked clones of its disks.

The new guest's configuration has the setting ``lock: clone`` at first. The clone becomes a valid guest only
when a final write to the store removes this lock. Until then, a service named ``Unfinished`` keeps a record
of the clone and its volumes. If cloning is interrupted, that service removes the clone's configuration and
volumes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from functools import partial

from kvorum.api.access import put_in_pool
from kvorum.api.declaration import TaskLog
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, unknown_node
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import detail, result
from kvorum.guests.container.start_checks import check_is_disk
from kvorum.guests.container.volumes.model import new_format
from kvorum.guests.lifecycle.container_runner import volumes_of
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import addresses, firewall, windows_passwords
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.config.drives import is_cloudinit, parse_drives
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import missing_folders
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.clone import container, plan
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.clone.running import copy_running
from kvorum.guests.operations.migration.fit import warnings_at_source
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.guests.operations.volumes.preconditions import check_space
from kvorum.guests.operations.volumes.tpm_states import raw_copy
from kvorum.guests.operations.volumes.unfinished import Unfinished, VolumeOperation
from kvorum.guests.qemu import block_nodes, seeding
from kvorum.guests.qemu.disks import is_read_only
from kvorum.guests.vm.cloudinit import instance
from kvorum.guests.vm.cloudinit.drive import allocate_drive
from kvorum.guests.vm.machine.firmware import guest_visible_bytes
from kvorum.storage import StorageError, StorageKind, Storages
from kvorum.storage.disks import not_a_base_error
from kvorum.storage.images.operations import convert
from kvorum.storage.images.protocol import has_file
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.roles.clones import Bases, LinkedClones
from kvorum.storage.roles.remote import RemoteDisks
from kvorum.storage.space import Need, Room
from kvorum.store import Expect, Rename, Write
from kvorum.store import Operation as StoreOperation

SIZE_DEADLINE_S = 30.0
_NewDisks = Mapping[str, tuple[Disk, int]]
"""Maps a drive's key to the drive with its new, empty volume, and to its size in bytes."""


@dataclass(frozen=True, slots=True)
class _DriveCopy:
    """The plan for cloning one drive: its source storage, its target storage, and the new volume's format."""

    key: str
    disk: Disk
    source: StorageKind
    target: StorageKind
    format: str
    snapshot: str | None
    """The volume's snapshot to copy, or ``None`` for its present content."""


class Clones:
    """Clones this node's guests. The caller has checked the permissions."""

    def __init__(
        self, manager: GuestManager, storages: Storages, unfinished: Unfinished, points: PointsInTime
    ) -> None:
        self._points = points
        self._manager = manager
        self._registry = manager.registry
        self._store = manager.store
        self._storages = storages
        self._unfinished = unfinished

    def check(self, options: CloneOptions) -> tuple[GuestConfig, list[_DriveCopy]]:
        """Check a clone request, and return the original's configuration and the plan for each drive.

        Raises ``KvorumError`` if the guest can't be cloned with these options. Changes nothing.
        """
        self._manager.gate.check(Operation(Kind.CLONE, options.vmid, Origin.USER))
        config = self._registry.config(options.vmid)
        if self._manager.running(options.vmid) is None:
            config = config.applied()  # the clone also gets the pending changes
        options.check(config)
        plan.shared_paths(config, options.snapshot)
        if owner := self._registry.owner(options.newid):
            raise Conflict(
                f"unable to create {config.type.label(options.newid)}: {self._registry.label(options.newid)} "
                "already exists "
                f"on node '{owner}'"
            ).because(ErrorCode.GUEST_ID_TAKEN, vmid=options.newid, node=owner)
        self._manager.check_unused(options.newid)
        copies = [
            self._plan_copy(options, config, key, disk)
            for key, disk in plan.drives(config, options.snapshot).items()
        ]
        if (
            self._manager.vm(options.vmid) is not None
            and not options.snapshot
            and "tpmstate0" in {c.key for c in copies}
        ):
            raise GuestError(
                f"can't clone VM {options.vmid} while it runs: the state of its TPM can't be copied; "
                "stop the VM first"
            ).because(ErrorCode.GUEST_RUNNING, vmid=options.vmid)
        self._check_node(options, config, copies)
        plan.clone_of(config, options, "")
        return config, copies

    async def make(self, options: CloneOptions, *, who: str, log: TaskLog) -> None:
        """Clone the guest. If this fails, removes everything created so far and raises ``KvorumError``."""
        async with (
            self._manager.gate.hold(
                Operation(Kind.CREATE, options.newid, Origin.USER, f"clone of {options.vmid}")
            ),
            self._hold_original(options),
            self._unfinished.operation(
                options.newid, "clone", creates_guest=True, type=self._registry.type_of(options.vmid), log=log
            ) as operation,
        ):
            config, copies = self.check(options)
            clone = plan.clone_of(config, options, config.type.config_path(self._store.node, options.newid))
            if own_addresses := addresses.for_clone(self._store, clone):
                clone = clone.edit(own_addresses)
                log.line("Note: the clone gets its own address by DHCP, instead of its original's")
            if isinstance(clone, VmConfig) and plan.cloudinit_drives(config, options.snapshot):
                clone = instance.with_new_id(clone)
            await self._registry.create(
                clone,
                who,
                passwords=windows_passwords.read(self._store, options.vmid),
                rules=firewall.read(self._store, options.vmid),
            )
            for path in plan.shared_paths(config, options.snapshot):
                log.line(f"'{path}' is not copied: the clone shows the same files of the node")
            if options.linked(config):
                disks = await self._create_linked(options, copies, operation, log)
            else:
                disks = await self._copy_all(options, copies, operation, log)
            disks |= await self._create_cloudinit_drives(options, config, operation)
            if isinstance(clone, ContainerConfig):
                complete = clone.edit({key: str(disk) for key, disk in disks.items()})
                await container.make_unique(volumes_of(self._manager), complete, log)
            await self._finish(options, clone, disks, who)
        if options.pool:
            await put_in_pool(self._store, options.pool, options.newid, who=who)
        if options.node not in ("", self._store.node):
            moved = clone.edit({key: str(disk) for key, disk in disks.items()})
            for warning in warnings_at_source(self._manager, self._storages, moved, options.node, {}):
                log.line(f"note for the first start: {warning}")
        where = f" on node '{options.node}'" if options.node else ""
        log.line(result(f"{clone.label} is a clone of {config.label}{where}"))

    @contextlib.asynccontextmanager
    async def _hold_original(self, options: CloneOptions) -> AsyncIterator[None]:
        """Hold the original guest's mutex during the ``with`` block, to keep other operations out.

        A full clone of a template does not take the mutex, so several such clones can run at the same time.
        """
        config = self._registry.config(options.vmid)
        if config.template and not options.linked(config):
            yield
            return
        operation = Operation(Kind.CLONE, options.vmid, Origin.USER, f"clone to {options.newid}")
        async with self._manager.gate.hold(operation):
            yield

    def _plan_copy(self, options: CloneOptions, config: GuestConfig, key: str, disk: Disk) -> _DriveCopy:
        volume = disk.volume
        assert volume is not None, "plan.drives gives volumes"
        source = self._storages.of(volume)
        if is_container := config.type is GuestType.CONTAINER:
            check_is_disk(config.vmid, key, volume)
        format = source.format(volume)
        snapshot = (
            options.snapshot
            if options.snapshot and key in tree.snapshot(config, options.snapshot).disks
            else None
        )
        if options.linked(config):
            capabilities = source.capabilities
            if format not in capabilities.clones or (options.snapshot and not capabilities.snapshot_clones):
                subject = "of a snapshot" if options.snapshot else f"of format {format}"
                raise GuestError(
                    f"storage '{source.id}' can't make linked clones {subject} ({key} is '{volume}'); "
                    "make a full clone"
                )
            if options.snapshot and not snapshot:
                raise GuestError(f"{key} is read-only, so no snapshot has it; make a full clone")
            if not snapshot and Bases.of(source).name_as_base(volume) != volume:
                raise not_a_base_error(source.id, volume)
            return _DriveCopy(key, disk, source, source, format, snapshot)
        small = key in STATE_DISKS
        if snapshot and source.capabilities.snapshots_of(format, small=small) is None:
            raise GuestError(
                f"can't clone {key} from snapshot '{options.snapshot}': '{volume}' does not support snapshots"
            )
        target = self._storages.get(options.storage) if options.storage else source
        if not target.capabilities.formats:
            raise GuestError(
                f"storage '{target.id}' can't store {config.type.noun} disks; choose another storage"
            ).because(ErrorCode.CONTENT_NOT_ALLOWED, storage=target.id, content="images")
        if is_container:
            format = new_format(target, format if target.id == source.id else None)
            return _DriveCopy(key, disk, source, target, format, snapshot)
        default = target.capabilities.format_of_copy(format, source.capabilities, small=key in STATE_DISKS)
        wanted = "raw" if key == "tpmstate0" else options.format or default
        if wanted not in target.capabilities.formats:
            allowed = ", ".join(target.capabilities.formats)
            raise GuestError(f"storage '{target.id}' does not support format '{wanted}'; allowed: {allowed}")
        return _DriveCopy(key, disk, source, target, wanted, snapshot)

    def _check_node(self, options: CloneOptions, config: GuestConfig, copies: list[_DriveCopy]) -> None:
        """For a clone on another node, check that the clone's storages are shared and available there."""
        if not options.node or options.node == self._store.node:
            return
        if options.node not in (nodes := self._store.membership.nodes):
            raise GuestError(unknown_node(options.node, nodes))
        used, copied = {copy.target.id for copy in copies}, {copy.key for copy in copies}
        for key, disk in parse_drives(plan.original(config, options.snapshot)).items():
            if key not in copied and disk.volume is not None:
                used.add(options.storage if options.storage and is_cloudinit(disk) else disk.volume.storage)
        for name in sorted(used):
            entry = self._storages.config().get(name)
            if not (entry.shared and entry.available_on(options.node)):
                reason = "is not available on that node" if entry.shared else "is not shared"
                raise GuestError(
                    f"can't clone {config.label} to node '{options.node}': storage '{name}' {reason}; "
                    f"clone the {config.type.noun} on this node, then migrate the clone"
                )

    async def _create_linked(
        self, options: CloneOptions, copies: list[_DriveCopy], operation: VolumeOperation, log: TaskLog
    ) -> dict[str, Disk]:
        disks = {}
        for copy in copies:
            assert copy.disk.volume is not None
            if copy.key == "tpmstate0" and not options.snapshot and copy.source.capabilities.files:
                # The linked clone would be a qcow2 image, which swtpm can't use.
                disks[copy.key] = await raw_copy(self._storages, copy.disk, options.newid, operation)
                log.line(detail(f"{copy.key}: copy '{disks[copy.key].file}'"))
                continue
            volume = await LinkedClones.of(copy.source).clone(
                copy.disk.volume, copy.snapshot, options.newid, operation.record_volume
            )
            log.line(detail(f"{copy.key}: linked clone '{volume}'"))
            disks[copy.key] = Disk(str(volume), copy.disk.options)
        return disks

    async def _create_cloudinit_drives(
        self, options: CloneOptions, config: GuestConfig, operation: VolumeOperation
    ) -> dict[str, Disk]:
        """Create empty cloud-init drives for the clone. They are filled when the clone first starts."""
        disks = {}
        for key, disk in plan.cloudinit_drives(config, options.snapshot).items():
            assert disk.volume is not None
            storage = options.storage or disk.volume.storage
            volume = await allocate_drive(self._storages, options.newid, storage, operation.record_volume)
            disks[key] = Disk(str(volume), disk.options)
        return disks

    async def _copy_all(
        self, options: CloneOptions, copies: list[_DriveCopy], operation: VolumeOperation, log: TaskLog
    ) -> dict[str, Disk]:
        """Copy the drives to new volumes, if these fit. Returns the clone's drives."""
        type, live = self._registry.type_of(options.vmid), self._live_keys(options, copies)
        for copy in copies:
            if options.snapshot and not copy.snapshot:
                log.line(f"Note: no snapshot has the read-only disk {copy.key}, so it is copied as it is now")
        sizes = await self._sizes(options, copies, live)
        async with self._storages.space.reserve(await self._needs(copies, sizes, live)) as room:
            new = {}
            for copy in copies:
                size = sizes[copy.key]
                volume = await Allocation.of(copy.target).allocate(
                    options.newid, size, copy.format, None, operation.record_volume, type.content
                )
                new[copy.key] = copy.disk.with_volume(volume, size), size
            is_running = self._manager.running(options.vmid) is not None
            if type is GuestType.CONTAINER and is_running and not options.snapshot:
                targets = {key: (VolumeId.parse(disk.file), size) for key, (disk, size) in new.items()}
                async with self._points.take_held(options.vmid, "clone", log) as point:
                    await room.guard(
                        container.copy_point(self._storages, point, targets, options.rate_kib_s, log)
                    )
            else:
                resting = [copy for copy in copies if copy.key not in live]
                await room.guard(self._copy_offline(options, resting, new, log))
                if live:
                    await self._copy_running(options, {live[key]: new[key] for key in live}, room, log)
        return {key: disk for key, (disk, _) in new.items()}

    async def check_space(self, options: CloneOptions, copies: list[_DriveCopy]) -> None:
        """Raise ``StorageError`` if the storages can't take a full clone. ``copies`` is from ``check``."""
        live = self._live_keys(options, copies)
        sizes = await self._sizes(options, copies, live)
        whole = [copy.target.need(sizes[copy.key], sizes[copy.key]) for copy in copies]
        await check_space(self._storages, whole, lambda: self._needs(copies, sizes, live))

    async def _sizes(
        self, options: CloneOptions, copies: list[_DriveCopy], live: Mapping[str, str]
    ) -> dict[str, int]:
        for copy in copies:
            if copy.key in live and not copy.target.capabilities.owners:
                raise StorageError(
                    f"QEMU can't write to storage '{copy.target.id}' while VM {options.vmid} runs; shut "
                    "the VM down before you clone it to this storage, or choose another storage"
                )
        return {copy.key: await self._size(options, copy, live.get(copy.key)) for copy in copies}

    async def _needs(
        self, copies: list[_DriveCopy], sizes: Mapping[str, int], live: Mapping[str, str]
    ) -> list[Need]:
        volumes, needs = self._storages.volumes, []
        for copy in copies:
            volume, target, size = copy.disk.volume, copy.target, sizes[copy.key]
            assert volume is not None
            needs.append(
                target.need(size, await volumes.data_bytes(volume, size))
                if copy.key in live
                else await volumes.need_of_copy(volume, size, target, copy.format, copy.snapshot)
            )
        return needs

    def _live_keys(self, options: CloneOptions, copies: list[_DriveCopy]) -> dict[str, str]:
        """Maps each drive that only the running VM's QEMU can copy to its key in that QEMU.

        A snapshot lacks the disks that were read-only, and the VM may write to them now.
        """
        if (guest := self._manager.vm(options.vmid)) is None:
            return {}
        if not options.snapshot:
            return {copy.key: copy.key for copy in copies}
        written = {disk.file: key for key, disk in guest.config.disks.items() if not is_read_only(disk)}
        lacking = [copy for copy in copies if copy.snapshot is None]
        return {copy.key: written[copy.disk.file] for copy in lacking if copy.disk.file in written}

    async def _size(self, options: CloneOptions, copy: _DriveCopy, live_key: str | None) -> int:
        """Returns the size of a drive's copy: the size in the cloned snapshot, or else the present one."""
        assert copy.disk.volume is not None
        size = copy.disk.size_bytes if copy.snapshot else None
        if live_key is not None:
            size = await block_nodes.size(self._manager.require_qemu(options.vmid).monitor, live_key)
        if size is None:
            async with asyncio.timeout(SIZE_DEADLINE_S):
                size = await copy.source.size(copy.disk.volume)
        return guest_visible_bytes(copy.key, size)

    async def _copy_offline(
        self, options: CloneOptions, copies: list[_DriveCopy], new: _NewDisks, log: TaskLog
    ) -> None:
        """Copy drives that are not being written to: those of a stopped guest, a template or a snapshot."""
        total, done = sum(size for _, size in new.values()) or 1, 0
        for copy in copies:
            disk, size = new[copy.key]
            assert copy.disk.volume is not None and disk.volume is not None
            before = done
            log.line(f"{copy.key}: copying '{copy.disk.volume}' to '{disk.volume}'")

            def progress(fraction: float, before: int = before, size: int = size) -> None:
                log.progress((before + fraction * size) / total)

            volume_size = await copy.source.size(copy.disk.volume)
            async with (
                self._storages.volumes.reading(copy.disk.volume, "a clone", copy.snapshot) as source,
                self._storages.volumes.writing(disk.volume, "a clone") as target,
            ):
                await convert(
                    source.path,
                    source.format,
                    target.as_target(is_zero=True),
                    rate_bytes_s=options.rate_kib_s * 1024,
                    snapshot=source.snapshot,
                    size_bytes=size
                    if size < volume_size and copy.key == "efidisk0" and not source.snapshot
                    else 0,
                    progress=progress,
                )
            done += size

    async def _copy_running(self, options: CloneOptions, new: _NewDisks, room: Room, log: TaskLog) -> None:
        """Copy drives of a running guest as of the same instant, while the guest continues to run."""
        guest, resources = self._manager.require_qemu(options.vmid), self._manager.starter.resources
        targets, seeded, files = {}, [], []
        give = partial(resources.chown_to_guest, options.vmid)
        async with contextlib.AsyncExitStack() as stack:
            for key, (disk, size) in new.items():
                volume = disk.volume
                assert volume is not None
                target = self._storages.of(volume)
                opened = await stack.enter_async_context(self._storages.volumes.writing(volume, "a clone"))
                if isinstance(target, RemoteDisks):
                    path = await target.path_for_guest(volume, options.vmid, give)
                    stack.push_async_callback(target.take_from_guest, volume, options.vmid)
                else:
                    await asyncio.to_thread(give, path := opened.path)
                files += [path] if has_file(path) else []
                targets[key] = (str(path), target.format(volume), size)
                seeded += [key] if seeding.is_needed(target, path, size) else []
            await copy_running(self._manager, guest, targets, seeded, room, options.rate_kib_s, log)
            for path in files:
                await asyncio.to_thread(resources.chown_to_guest, options.newid, path)

    async def _finish(
        self, options: CloneOptions, clone: GuestConfig, disks: Mapping[str, Disk], who: str
    ) -> None:
        """Commit the clone: set its drives, unlock it, and move it to the target node, all in one write."""
        final = clone.edit({key: str(disk) for key, disk in disks.items()}, frozenset({"lock"}))
        if not options.node or options.node == self._store.node:
            await self._registry.replace(clone, final, who=who)
            return
        source_path, target_path = (
            clone.type.config_path(self._store.node, options.newid),
            clone.type.config_path(options.node, options.newid),
        )
        operations: list[StoreOperation] = [*missing_folders(self._store, options.node)]
        operations += [Rename(source_path, target_path), Write.of(target_path, final.document.render())]
        file = self._registry.file(options.newid)
        await self._store.transact(operations, [Expect(source_path, file.version)], who=who)
