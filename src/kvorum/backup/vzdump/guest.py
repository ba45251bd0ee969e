"""Backs up one guest's configuration and a point-in-time copy of its disks."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from kvorum.api.declaration import TaskLog
from kvorum.backup.errors import BackupError
from kvorum.backup.jobs.overdue import BackupState
from kvorum.backup.jobs.watch import last_backups
from kvorum.backup.options import BackupOptions, notes
from kvorum.backup.place import Place
from kvorum.backup.pruning.pruner import Pruner
from kvorum.backup.restore.plan import CONFIG, FIREWALL
from kvorum.backup.vzdump import containers, room
from kvorum.backup.vzdump.hold import Hold, Holds
from kvorum.backup.vzdump.hook import HookScript
from kvorum.backup.vzdump.report import InfoLog, ProgressLines, duration
from kvorum.backup.vzdump.targets import File, Target, backup_storage, directory_of, target_of
from kvorum.backup.vzdump.throttle import Throttle, regulate
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Disk as PackedDisk
from kvorum.backup.worker.jobs import Packed, Writing
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import FIREWALL_FILE, GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import detail
from kvorum.guests.container.inside import archives, backups
from kvorum.guests.container.volumes.views import Export, View, Views
from kvorum.guests.lifecycle.disk_faults import known_damage
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.container_config import ContainerConfig, Mount
from kvorum.guests.model.firewall import for_backup
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.point_in_time import PointInTime, PointsInTime
from kvorum.storage import Volume, identities, pin_limit
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.blocks.nbd import NbdError
from kvorum.storage.kinds.pbs.storage import PbsStorage
from kvorum.storage.model import Made
from kvorum.storage.space import Need
from kvorum.store import rescue_marker

log = logging.getLogger(__name__)

_OMITTED_KEYS = frozenset({"lock", "parent", "runningcpu", "runningmachine", "vmstate"})
_LOW_PRIORITY = 7
"""The ``ionice`` value at which throttling begins.

If a backup's ``ionice`` is 7 or more, the backup is paused whenever it slows down its guest.
"""


class GuestBackups:
    """Backs up guests of this node, one at a time."""

    def __init__(
        self, manager: GuestManager, pruner: Pruner, points: PointsInTime, holds: Holds, views: Views
    ) -> None:
        self._manager = manager
        self._storages = manager.storages
        self._pruner = pruner
        self._points = points
        self._holds = holds
        self._views = views

    def hook_environment(self, options: BackupOptions) -> dict[str, str]:
        """Returns ``STOREID`` and ``DUMPDIR`` for the hook script's environment.

        ``DUMPDIR`` is empty while the storage can't be used, such as before the script has enabled it.
        """
        directory = ""
        with contextlib.suppress(KvorumError):
            directory = directory_of(self._storages, options)
        return {"STOREID": options.storage, "DUMPDIR": directory}

    def check_storage(self, options: BackupOptions) -> None:
        """Raise ``StorageError`` if the job's storage is disabled, or does not take backups on this node."""
        if options.storage:
            backup_storage(self._storages, options.storage)
            if options.script:  # the script may just have woken the server
                self._storages.forget_failure(options.storage)

    def is_on_backup_server(self, options: BackupOptions) -> bool:
        """Returns whether a job writes to a Proxmox Backup Server."""
        with contextlib.suppress(KvorumError):
            return self._storages.config().get(options.storage).kind is PbsStorage
        return False

    async def target(self, vmid: int, options: BackupOptions, who: str, listed: Sequence[Volume]) -> Target:
        """Returns the destination of a backup that starts now. Raises ``KvorumError``.

        ``listed`` is the result of ``make_room``.
        """
        store, config = self._manager.store, self._manager.registry.config(vmid)
        known, rescue = disk_ids.read(store, vmid), rescue_marker.pending(store)
        included = (key for key in config.disks if key not in config.left_out_of_backups)
        ids = {key: disk_ids.of(known, str(config.disks[key].volume)).id for key in included}
        made = Made(
            order=last_backups(store).get(vmid, BackupState()).order + 1,
            time=0,
            owner=options.owner,
            rescue=rescue.time if rescue else 0,
            job=options.job_id if options.owner else "",
            user=who,
            disks={key: id for key, id in ids.items() if id},
        )
        return await target_of(self._storages, config.type, vmid, options, made, listed)

    async def back_up(
        self, vmid: int, target: Target, hook: HookScript, log: InfoLog, who: str
    ) -> tuple[int, tuple[str, ...]]:
        """Back up a guest. Returns the bytes written, and the disks' keys. Raises ``KvorumError``."""
        options = target.options
        running = self._manager.running(vmid) is not None
        config = self._manager.registry.config(vmid)
        log.line(detail(f"status = {'running' if running else 'stopped'}"))
        _describe(config, target, log)
        log.line(detail(f"backup mode: {options.mode if running else 'stop'}"))
        log.line(detail(f"ionice priority: {options.ionice}"))
        hook_args = options.mode, str(vmid)
        async with self._holds.hold(vmid, target.unfinished, options.storage, who) as hold:
            await hook.run("pre-stop", *hook_args)
            started_at = time.monotonic()
            stopped = running and options.mode == "stop"
            # A container has no state between off and booted, so it stays off until ``hold`` ends.
            restarts = stopped and config.type is GuestType.VM
            async with self._points.restarting(vmid) if stopped else contextlib.nullcontext():
                if stopped:
                    await self._shut_down(vmid, hold, options, log)
                log.line(detail(f"creating vzdump archive '{target.name}'"))
                await hook.run("pre-restart", *hook_args)
                if restarts:
                    await self._manager.start(
                        vmid, origin=Origin.BACKUP, skiplock=True, paused=True, log_line=log.line
                    )
            async with self._points.take(
                vmid,
                "backup",
                log,
                origin=Origin.BACKUP,
                wanted=_is_included if config.type is GuestType.VM else _is_included_mount,
                tracker=target.tracker,
                base=target.base,
                scratch_storage=options.scratch_storage,
            ) as point:
                log.line(detail(f"started backup task '{uuid.uuid4()}'"))
                if restarts:
                    await self._resume_guest(vmid, hold)
                if restarts or (running and not stopped):
                    pause = (
                        f" after {time.monotonic() - started_at:.0f} seconds"
                        if options.mode != "snapshot"
                        else ""
                    )
                    log.line(detail(f"resuming {config.type.noun} again{pause}"))
                await hook.run("post-restart", *hook_args)
                progress = ProgressLines(log, partial(self._manager.gate.set_progress, vmid, Kind.BACKUP))
                await target.begin(point.id)
                packed = await self._pack(point, target, progress)
            progress.end(packed)
            if options.notes_template:
                log.line(detail("adding notes to backup"))
            identity = identities.token_of(self._manager.store, vmid)
            await target.complete(point.id, packed, self._notes(config, options), identity, log)
            if running and not stopped:  # the disks of a stopped guest were checked before
                await self._check_disks(point, target)
        return packed.file_bytes, tuple(point.disks)

    async def _check_disks(self, point: PointInTime, target: Target) -> None:
        """Raise ``BackupError`` after the backup of a damaged disk. It stays, but counts as failed."""
        config = point.config
        if damage := await known_damage(self._storages, {key: config.disks[key] for key in point.disks}):
            if target.volid:
                volume = VolumeId.parse(target.volid)
                await self._storages.volumes.save_verification(volume, damage, failed=True)
            timeline = config.type.timeline(config.vmid)
            raise BackupError(f"{config.label}: {damage}, so its new backup does not count; see '{timeline}'")

    async def make_room(
        self, vmid: int, options: BackupOptions, log: InfoLog, *, has_failed: bool
    ) -> list[Volume]:
        """Apply the retention first if the last backup has failed, or if its size no longer fits.

        Returns the files that the guest's id had on the storage. Raises ``NoSpace`` if the backup does not
        fit afterwards.
        """
        if not options.storage:
            return []
        size = 0
        listed = []
        if not isinstance(kind := self._storages.get(options.storage), BackupStorage):
            await kind.activate()
            listed = await self._storages.content(kind.id, vmid, ("backup",))
            sound = (each for each in listed if not (each.earlier or each.has_failed))
            size = max(((each.order, each.size) for each in sound), default=(0, 0))[1]
        if not (has_failed or await room.shortage(self._storages, kind.id, size)):
            return listed
        await self._pruner.prune_guest(self._series(vmid), options, log, made=None)
        await self.reclaim(options, log)
        # A guest that has become smaller would never get another backup by the size of its last one.
        size = min(size, await self.data_bytes(vmid))
        if reason := await room.shortage(self._storages, kind.id, size):
            raise room.refusal(reason)
        return listed

    async def within_pin_limit(self, vmid: int, options: BackupOptions, log: InfoLog) -> BackupOptions:
        """Returns the options without ``protected`` at a storage's limit. Raises ``KvorumError``."""
        if options.protected and (
            reason := await pin_limit.refusal(self._storages, options.storage, vmid, further=options.storages)
        ):
            log.warn(f"the new backup is not protected: {reason}")
            return replace(options, protected=False)
        return options

    async def data_bytes(self, vmid: int) -> int:
        """Returns the data on the disks that a guest's backup includes. Raises ``KvorumError``."""
        config = self._manager.registry.config(vmid)
        disks = (disk for key, disk in config.disks.items() if key not in config.left_out_of_backups)
        sizes = {disk.volume: disk.size_bytes or 0 for disk in disks if disk.volume and not disk.is_cdrom}
        return sum([await self._storages.volumes.data_bytes(*each) for each in sizes.items()])

    async def prune(self, vmid: int, target: Target, log: InfoLog) -> None:
        """Remove the run's older backups that its rules don't keep. Those of an earlier guest stay."""
        await self._pruner.prune_guest(self._series(vmid), target.options, log, made=target.volid)

    def rules(self, options: BackupOptions) -> Mapping[str, int]:
        """Returns the rules that a job applies in its first place."""
        return self._pruner.rules_in(options.storage, options)

    def _series(self, vmid: int) -> tuple[str, int, str]:
        return self._manager.type_of(vmid).api, vmid, identities.token_of(self._manager.store, vmid)

    async def reclaim(self, options: BackupOptions, log: InfoLog) -> None:
        """Free the space of the backups that a job has removed. A failure only causes a warning."""
        try:
            if options.storage:
                await self._pruner.reclaim(Place(options.storage, self._manager.store.node), log)
        except KvorumError as error:
            log.warn(f"can't free the space of removed backups: {error}")

    def _notes(self, config: GuestConfig, options: BackupOptions) -> str:
        store = self._manager.store
        values = {
            "cluster": store.membership.cluster or "standalone node",
            "guestname": config.name,
            "node": store.node,
            "vmid": str(config.vmid),
        }
        return notes(options.notes_template, values)

    async def _pack(self, point: PointInTime, target: Target, progress: ProgressLines) -> Packed:
        """Write the backup, and abort if its storage stops answering or gets full. Raises ``KvorumError``."""
        try:
            if not target.options.storage:
                return await self._run_worker(point, target, progress)
            need = Need(target.options.storage, 0)
            return await room.guarded(
                self._storages, need, partial(self._run_worker, point, target, progress)
            )
        except KvorumError as error:
            await target.failed(point.id, error, progress.log)
            raise

    async def _run_worker(self, point: PointInTime, target: Target, progress: ProgressLines) -> Packed:
        identity = identities.token_of(self._manager.store, point.vmid)
        configs, disks = await self._content(point)
        if not (isinstance(point.config, ContainerConfig) and isinstance(target, File)):
            return await self._run_job(target.job(point.id, identity, configs, disks), point, progress)
        exports = {key: Export(disk.socket, disk.export) for key, disk in point.disks.items()}
        try:
            async with self._views.mounted(point.config, exports) as view:
                job = await tar_job(target, view, point.config, identity, configs, progress.log)
                return await self._run_job(job, point, progress)
        except KvorumError as error:
            if point.lost_reason:  # tar knows only that a read has failed
                raise NbdError(point.lost_reason) from error
            if await self._points.has_stopped(point):
                raise BackupError(f"{point.config.label} stopped while its files were being read") from error
            raise

    async def _run_job(self, job: Writing, point: PointInTime, progress: ProgressLines) -> Packed:
        throttle, throttle_tasks = Throttle(), list[asyncio.Task[None]]()

        async def on_start(pid: int) -> None:
            await lower_priority(self._manager, pid)
            is_throttled = job.ionice >= _LOW_PRIORITY and point.config.type is GuestType.VM
            if is_throttled and (guest := self._manager.qemu(point.vmid)) is not None:
                throttle_tasks.append(asyncio.create_task(regulate(throttle, guest.monitor, pid, point)))

        try:
            return await client.pack(job, progress.on_report, on_start)
        finally:
            for task in throttle_tasks:
                task.cancel()
            if throttle.paused_s >= 1:
                paused = duration(throttle.paused_s)
                progress.log.line(
                    f"backup paused for {paused} while the {point.config.type.noun} was busy; --ionice 6 "
                    "prevents this"
                )

    async def _shut_down(self, vmid: int, hold: Hold, options: BackupOptions, log: InfoLog) -> None:
        log.line("stopping virtual guest")
        await hold.set_needs_start(True)
        shutdown = Operation(Kind.SHUTDOWN, vmid, Origin.BACKUP, skiplock=True, timeout=options.stopwait_s)
        await self._manager.shutdown(shutdown, log.line)

    async def _resume_guest(self, vmid: int, hold: Hold) -> None:
        await self._manager.resume(vmid, origin=Origin.BACKUP, skiplock=True)
        await hold.set_needs_start(False)

    async def _content(self, point: PointInTime) -> tuple[dict[str, str], list[PackedDisk]]:
        """Returns the configuration files and the disks that go into a backup.

        The configuration files are a mapping from file name to text.
        """
        firewall = self._manager.store.read(FIREWALL_FILE.format(vmid=point.vmid))
        devices = {key: f"drive-{key}{'-backup' if key == 'tpmstate0' else ''}" for key in point.disks}
        if isinstance(point.config, ContainerConfig):
            configs = {backups.CONFIG: containers.config_text(point.config, _OMITTED_KEYS)}
        else:
            configs = {CONFIG: self._config_text(point.config, devices)}
        if firewall is not None:
            configs[FIREWALL if CONFIG in configs else backups.FIREWALL] = for_backup(firewall.text)
        return configs, [
            PackedDisk(
                device=devices[key],
                socket=str(disk.socket),
                export=disk.export,
                bitmap=disk.bitmap,
                by_blocks=disk.by_blocks,
                allocated=None
                if (blocks := await disk.allocation(self._storages)) is None
                else blocks.pack(),
            )
            for key, disk in point.disks.items()
        ]

    def _config_text(self, config: GuestConfig, devices: dict[str, str]) -> str:
        """Returns the configuration, with a ``qmdump#map`` comment for each disk in the archive.

        The comments must come first. A restore takes any other backup for one of Proxmox VE.
        """
        comments = config.document.description
        for key, device in devices.items():
            volume = config.disks[key].volume
            assert volume is not None, "a point in time contains only disks that are volumes"
            format = self._storages.of(volume).format(volume)
            comments += f"qmdump#map:{key}:{device}:{volume.storage}:{format}:\n"
        settings = {key: value for key, value in config.settings.items() if key not in _OMITTED_KEYS}
        values = {**settings, "description": comments} if comments else settings
        return parse_config(config.vmid, "").edit(values).document.render()


async def tar_job(
    target: File, view: View, config: ContainerConfig, identity: str, configs: dict[str, str], log: TaskLog
) -> Writing:
    """Returns the job that archives the files of a container's mounted volumes."""
    # A container's devices are made at its start. Proxmox VE can't unpack those in an archive.
    patterns = ("/dev/?*", *containers.excluded(config, target.options))
    await archives.warn_about_flags(view.tree, log.warn)
    command = archives.packing(view.tree, [backups.FOLDER], patterns)
    return target.tar_job(identity, configs, command, view.used_bytes)


async def lower_priority(manager: GuestManager, pid: int) -> None:
    """Give a worker a lower priority than the guests. A failure is only logged."""
    try:
        await manager.starter.resources.lower_priority(pid, "backup")
    except KvorumError as error:
        log.warning("a backup may slow down guests: %s", error)


def _is_included(key: str, disk: Disk) -> bool:
    return disk.flag("backup", True)


def _is_included_mount(key: str, disk: Disk) -> bool:
    return Mount(key, disk).backup


def _describe(config: GuestConfig, target: Target, log: InfoLog) -> None:
    """Log what the backup will have. Raises ``BackupError`` for a container that can't be backed up."""
    log.line(detail(f"{config.type.noun} Name: {config.name}"))
    if not isinstance(config, ContainerConfig):
        _log_disks(config, log)
        return
    containers.check(config)
    containers.log_mounts(config, log)
    if target.options.excluded and not isinstance(target, File):
        log.line("exclude-path has no effect, because this storage keeps whole volumes")


def _log_disks(config: GuestConfig, log: InfoLog) -> None:
    for key, disk in config.disks.items():
        if disk.is_cdrom or is_cloudinit(disk) or disk.file == "none":
            continue
        if disk.volume is None:
            text = f"exclude disk '{key}' '{disk.file}': it is not on a storage, so it can't be backed up"
            log.warn(CodedWarning(text, ErrorCode.DISK_NOT_BACKED_UP.cause(drive=key, file=disk.file)))
        elif _is_included(key, disk):
            log.line(detail(f"include disk '{key}' '{disk.file}' {render_size(disk.size_bytes or 0)}"))
        else:
            log.line(f"exclude disk '{key}' '{disk.file}' (backup=no)")
