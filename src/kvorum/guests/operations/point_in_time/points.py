"""Captures a guest's disks at a point in time, serves them to readers, and cleans up afterwards."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import secrets
import time
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kvorum.api.declaration import TaskLog
from kvorum.core import clock, durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError, GuestLocked, QmpLost
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.reconciler import Reconciler
from kvorum.core.recovery import Finisher, Log, Pending, Urgency
from kvorum.core.waiting import until_done
from kvorum.guests.container.volumes import freezing
from kvorum.guests.container.volumes.attachment import Attachment
from kvorum.guests.lifecycle import disk_faults
from kvorum.guests.lifecycle.container_runner import attachment_of, disk_host, volumes_of
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.config.drives import is_cloudinit, is_foreign
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.model.gate.kinds import Disks
from kvorum.guests.operations.point_in_time import failure, running, scratch
from kvorum.guests.operations.point_in_time.snapshots import PointSnapshots
from kvorum.guests.operations.snapshots.quiesce import Quiesce
from kvorum.guests.qemu import nbd_server
from kvorum.guests.qemu.disk_host import DiskHost
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.qemu.tracking import at_rest
from kvorum.guests.qemu.tracking.record import REPLICATION, Changes, Reading
from kvorum.storage import Source, Storages, space
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.block_set import BLOCK_BYTES, BlockSet
from kvorum.storage.blocks.empty_images import with_bitmap
from kvorum.storage.blocks.nbd import NbdClient, NbdError
from kvorum.storage.blocks.nbd_handshake import ALLOCATION
from kvorum.storage.roles.disks import GuestDisks
from kvorum.storage.roles.snapshots import Snapshots

log = logging.getLogger(__name__)

_USER = "a backup or a replication"
_RESTART = "a backup restarts it"
_STOPPED_SOCKETS = {running.REPLICATION: "nbd0", running.BACKUP: "nbd1"}
"""For a stopped guest, each reader has a socket of its own."""
_ENTRANCES = {running.REPLICATION: "nbd-r", running.BACKUP: "nbd-b"}
QEMU_EXIT_WAIT_S = 0.5
DiskFilter = Callable[[str, Disk], bool]
END_TRIES = 3
SAMPLES = 3
"""From so many changed ranges, the first and the last block become samples."""


class Interrupted(GuestLocked):
    """A replication's point in time has made way for a moment. The reader should take another one at once."""


@dataclass(frozen=True, slots=True)
class PointDisk:
    """One disk of a point in time."""

    key: str
    socket: Path
    """The NBD server's socket, which only root can use."""
    record: str = ""
    by_blocks: bool = False
    """If true, readers must request one block at a time (see ``running.mixes_blocks``)."""
    suffix: str = ""
    """Tells the export from that of the other reader."""
    volume: VolumeId | None = None
    """The volume itself, unless the disk is a snapshot or a copy. It gets no trims during the point."""

    @property
    def export(self) -> str:
        """The name of the disk on the NBD server."""
        return self.key + self.suffix

    @property
    def incremental(self) -> bool:
        """Whether ``NbdClient.extents`` reports only the changed blocks of this disk, instead of all data.

        A block counts as changed if it was written after an earlier ``PointInTime``. The caller of ``take``
        selects that ``PointInTime`` with the argument ``base``.
        """
        return bool(self.record)

    @property
    def bitmap(self) -> str:
        """The NBD metadata context of the disk's dirty bitmap; empty unless the read is ``incremental``."""
        return f"qemu:dirty-bitmap:{self.record}" if self.record else ""

    async def allocation(self, storages: Storages) -> BlockSet | None:
        """Like the function ``allocation``, for the disk at its point in time."""
        return (
            await allocation(storages, self.volume) if self.volume and self.key not in STATE_DISKS else None
        )

    def open(self, *, recorded: bool = True) -> NbdClient:
        """Connect to the disk. Several readers may do so at once. This call blocks. Raises ``NbdError``.

        With ``recorded=False``, the disk's dirty bitmap is ignored, so the client's ``extents`` reports all
        allocated data instead of only the changes.
        """
        context = self.bitmap if self.record and recorded else ALLOCATION
        return NbdClient(self.socket, self.export, context, by_blocks=self.by_blocks)


@dataclass(slots=True)
class PointInTime:
    """A guest's disks at one instant."""

    vmid: int
    purpose: str
    id: str
    at: float
    """When the disks were captured, in Unix seconds."""
    config: GuestConfig
    """The guest's configuration at the instant when the disks were captured."""
    disks: dict[str, PointDisk] = field(default_factory=dict)
    lost_reason: str = ""
    """Why the disks can't be read any more; empty while they can."""
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    scratch_bytes: int = 0
    """The space that the scratch files occupy, measured at least every two seconds.

    These files keep the old content of the blocks that the guest overwrites.
    """
    tasks: set[asyncio.Task[Any]] = field(default_factory=set)

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Carry out work that reads the guest's snapshots. It ends before an operation may change them."""
        task = asyncio.create_task(work, name=f"{self.purpose} of {self.config.label}")
        self.tasks.add(task)
        if self.ended.is_set():
            task.cancel()
        try:
            await asyncio.wait({task})
        finally:
            task.cancel()
            await until_done(task)
        if task.cancelled():
            raise NbdError(self.lost_reason)
        return task.result()


class _ActivePoint:
    """A ``PointInTime`` that is in use, and the resources that must be released afterwards."""

    def __init__(self, point: PointInTime, guest: DiskHost | None, layer: running.Layer) -> None:
        self.point = point
        self.guest = guest
        self.layer = layer
        self.reading = Reading("", "", point.id)
        self.freezes = True
        self.changes: Mapping[str, Changes] = {}
        """What the tracker knows about each disk's changes since the reader's base."""
        self.has_begun = asyncio.Event()
        self.cleanup = contextlib.AsyncExitStack()
        self.scratch: scratch.Files = {}
        self.scratch_storage = ""
        self.began = time.monotonic()
        self.error = GuestError
        """The class of the error with which the reader learns that the point was lost."""
        self._closing = asyncio.Lock()

    def scratch_descriptors(self) -> dict[int, Path]:
        """Returns the folder of each open scratch file, by its descriptor."""
        return {file.fileno(): folder for file, folder in self.scratch.items() if not file.closed}

    async def open_entrance(self, host: DiskHost, files: RunFiles) -> Path:
        """Returns the socket at which readers reach the exports of ``host``, until the point ends."""
        return await self.cleanup.enter_async_context(
            nbd_server.entrance(host, files, _ENTRANCES[self.layer])
        )

    async def close(self, reason: str = "") -> None:
        """End the ``PointInTime`` and release its resources. It is safe to call this more than once.

        Callers that are still reading the disks get an error with the message ``reason``.
        """
        async with self._closing:
            if not self.point.ended.is_set():
                self.point.lost_reason = reason
                self.point.ended.set()
                if tasks := {task for task in self.point.tasks if task.cancel()}:
                    await asyncio.wait(tasks)
                await self.cleanup.aclose()


class PointsInTime(Participant):
    """Provides frozen views of the disks of this node's guests (``PointInTime``).

    A guest can have two at once: one for a backup, and one for a replication.
    """

    def __init__(self, manager: GuestManager, storages: Storages, scratch: Path) -> None:
        self._manager = manager
        self._storages = storages
        self._scratch = scratch
        self.tracker = manager.starter.tracker
        self._active: dict[tuple[int, running.Layer], _ActivePoint] = {}
        self._changing = KeyedLocks[int]()
        """Held while the block nodes of a guest's points are added or removed."""
        self._restarts: dict[int, asyncio.Event] = {}
        """The guests that a backup is restarting. The event is set afterwards."""
        self._with_stale_nodes: set[int] = set()
        """The ids of guests whose QEMU still has block nodes left over from a ``PointInTime``."""
        self._snapshots = PointSnapshots(storages, scratch.with_name("point-snapshots"))
        self._has_swept = False
        sweep = Finisher(
            "points in time of containers", self._sweep, _nothing_pending, asyncio.Event(),
            Urgency.BEFORE_REQUESTS, needs_quorum=False,
        )  # fmt: skip
        self.finishers = [sweep, self._snapshots.finisher]

    async def dirty_bytes(self, vmid: int, bitmap: str, keys: Collection[str]) -> int | None:
        """Returns how many bytes have been written to the disks in ``keys``, according to a dirty bitmap.

        ``bitmap`` is a name of the form ``TRACKER.ID``. ``TRACKER`` is the ``tracker`` that was passed to
        ``take``, and ``ID`` is the id of the point in time that ``take`` returned.

        Returns ``None`` if the guest is stopped or one of the disks lacks the bitmap. Raises ``GuestError``.
        """
        guest = await disk_host(self._manager, vmid)
        if guest is None:
            return None
        sizes = [
            bitmaps.get(bitmap)
            for bitmaps in (await running.dirty_bitmaps(guest.monitor, list(keys))).values()
        ]
        return None if None in sizes else sum(filter(None, sizes))

    @contextlib.asynccontextmanager
    async def take(
        self,
        vmid: int,
        purpose: str,
        task_log: TaskLog,
        *,
        origin: Origin = Origin.REPLICATION,
        wanted: Callable[[str, Disk], bool] = lambda key, disk: True,
        tracker: str = "",
        base: str = "",
        history: int = 1,
        sends_nothing: bool = False,
        freezes: bool = True,
        scratch_storage: str = "",
    ) -> AsyncIterator[PointInTime]:
        """Provide a point in time: a frozen view of the guest's disks, readable inside the ``with`` block.

        ``wanted`` selects disks; CD drives and cloud-init drives are always left out. ``freezes`` says
        whether a VM's agent freezes its file systems. Those of a container are always frozen.
        ``scratch_storage`` gets the scratch files if it can hold them.

        ``tracker`` and ``base`` are for incremental reads. With a name in ``tracker``, QEMU records the
        guest's writes from now on. To read only what has changed, pass the same name next time, with this
        point's ``id`` as ``base``. For ``history`` and ``sends_nothing``, see ``Reading``.

        Raises ``GuestLocked`` while another reader of the same ``origin`` uses the disks, and when
        the point has given way to another operation. Raises ``GuestError`` if the point can't be taken or
        becomes invalid. Other exceptions from the block pass through.
        """
        if origin is Origin.REPLICATION and (restart := self._restarts.get(vmid)) is not None:
            task_log.line(f"waiting until the backup has restarted {self._manager.label(vmid)}")
            await restart.wait()
        operation = Operation(Kind.READ_DISKS, vmid, origin, purpose)
        reading = Reading(tracker, base, "", history, sends_nothing)
        active = await self._begin(operation, task_log, wanted, reading, freezes, scratch_storage)
        async with self._open(active) as point:
            yield point

    @contextlib.asynccontextmanager
    async def take_held(self, vmid: int, purpose: str, task_log: TaskLog) -> AsyncIterator[PointInTime]:
        """Like ``take``, for an operation that holds the guest, and so has ended all other readers."""
        active = await self._new(vmid, purpose, running.BACKUP)
        await self._capture(active, task_log, lambda key, disk: True)
        async with self._open(active) as point:
            yield point

    @contextlib.asynccontextmanager
    async def _open(self, active: _ActivePoint) -> AsyncIterator[PointInTime]:
        point, label = active.point, active.point.config.label
        watcher = asyncio.create_task(self._watch(active), name=f"point in time of {label}")
        try:
            yield point
        except NbdError as error:
            if not point.lost_reason and all(error.path != str(d.socket) for d in point.disks.values()):
                raise  # the error comes from another NBD server, such as the one that receives the copy
            reason = await self._failure_reason(active, error)
            raise active.error(f"{label}: {reason}") from error
        finally:
            watcher.cancel()
            await asyncio.shield(self._close(active))
        if point.lost_reason:
            raise active.error(f"{label}: {point.lost_reason}")

    async def has_stopped(self, point: PointInTime) -> bool:
        """Returns whether the QEMU that serves a point has ended, or does so in a moment."""
        hosts = [active.guest for active in self._active.values() if active.point is point and active.guest]
        return bool(hosts) and await hosts[0].process.wait(QEMU_EXIT_WAIT_S)

    async def interrupt(self, vmid: int, reason: str) -> None:
        """End the point that a replication reads, if there is one. Its reader gets ``Interrupted``."""
        if (active := self._active.get((vmid, running.REPLICATION))) is not None:
            await active.has_begun.wait()
            active.error = Interrupted
            await self._close(active, reason)

    @contextlib.asynccontextmanager
    async def restarting(self, vmid: int) -> AsyncIterator[None]:
        """Keep replication from a guest's disks while a backup shuts the guest down and starts it again."""
        ended = self._restarts[vmid] = asyncio.Event()
        try:
            await self.interrupt(vmid, _RESTART)
            yield
        finally:
            del self._restarts[vmid]
            ended.set()

    async def forget(self, vmid: int, tracker: str) -> None:
        """Remove the dirty bitmaps that ``take`` has started under the name ``tracker``.

        Raises ``GuestError``.
        """
        guest = self._manager.running(vmid)
        host = None
        try:
            if guest is not None and not guest.hang:
                host = await disk_host(self._manager, vmid)
        finally:
            await self.tracker.edit(vmid, lambda record: record.without_reader(tracker), host)
        if host is not None:
            await running.forget(host.monitor, list(host.drives), tracker)

    async def distrust(self, vmid: int, tracker: str) -> None:
        """Make a reader's next point in time a full one. Raises ``GuestError``, also if QEMU hangs."""
        await self.tracker.edit(vmid, lambda record: record.each(lambda track: track.losing({tracker})))
        if host := await disk_host(self._manager, vmid):
            await running.forget(host.monitor, list(host.drives), tracker)

    def expect_stale_nodes(self, vmids: Iterable[int]) -> None:
        """Note the guests that an earlier daemon has left running. No reader may precede their clean-up."""
        self._with_stale_nodes.update(vmids)

    async def remove_stale_nodes(self, guest: RunningGuest) -> None:
        """Remove the QEMU block nodes of any ``PointInTime`` that an earlier run of the daemon left behind.

        Raises ``KvorumError``.
        """
        if not guest.record.incoming:
            await self.tracker.attached(guest)
            await self._end(guest)

    async def _sweep(self, task_log: Log | None) -> None:
        """Remove the block nodes that an earlier daemon has left in the QEMUs of containers."""
        guests = () if self._has_swept else self._manager.all_running(GuestType.CONTAINER)
        self._has_swept = True
        self.expect_stale_nodes(guest.vmid for guest in guests)
        for guest in guests:
            with contextlib.suppress(KvorumError):  # ``prepare`` tries again
                if host := await disk_host(self._manager, guest.vmid):
                    await self.tracker.attached(host)
                    await self._end(host)

    async def _begin(
        self,
        operation: Operation,
        task_log: TaskLog,
        wanted: DiskFilter,
        reading: Reading,
        freezes: bool,
        scratch_storage: str,
    ) -> _ActivePoint:
        vmid, purpose, gate = operation.vmid, operation.purpose, self._manager.gate
        async with gate.hold(operation):
            layer = running.BACKUP if operation.origin is Origin.BACKUP else running.REPLICATION
            active = await self._new(vmid, purpose, layer)
            active.cleanup.enter_context(gate.job(operation, lambda reason: self._give_way(active, reason)))
            active.reading = reading._replace(point=active.point.id)
            active.freezes, active.scratch_storage = freezes, scratch_storage
            await self._capture(active, task_log, wanted)
            return active

    async def _new(self, vmid: int, purpose: str, layer: running.Layer) -> _ActivePoint:
        host = await disk_host(self._manager, vmid)
        config = self._manager.registry.config(vmid)
        if (guest := self._manager.running(vmid)) is not None and guest.is_incoming:
            raise GuestLocked(f"{config.label} is being migrated to this node")
        if layer == running.REPLICATION and vmid in self._restarts:
            raise Interrupted(f"{config.label}: {_RESTART}")
        point = PointInTime(vmid, purpose, secrets.token_hex(8), time.time(), config)
        active = self._active[vmid, layer] = _ActivePoint(point, host, layer)
        return active

    async def _capture(self, active: _ActivePoint, task_log: TaskLog, wanted: DiskFilter) -> None:
        vmid = active.point.vmid
        disks = {
            key: disk for key, disk in active.point.config.disks.items()
            if disk.volume is not None and not (disk.is_cdrom or is_cloudinit(disk)) and wanted(key, disk)
        }  # fmt: skip
        try:
            if (guest := self._manager.vm(vmid)) is not None:
                async with self._changing[vmid]:
                    await self._begin_running(active, guest, disks, task_log)
            elif (attachment := attachment_of(self._manager, vmid)) is not None:
                async with self._changing[vmid]:
                    await self._begin_mounted(active, attachment, disks, task_log)
            else:
                self._check_at_rest(active.point.config)
                if active.layer == running.REPLICATION:
                    await disk_faults.check_before_replication(self._storages, active.point.config, disks)
                else:
                    await disk_faults.check_before_backup(self._storages, active.point.config, disks)
                await self._track(active, None, disks)
                await self._serve(active, disks)
            await self._take_samples(active)
        except BaseException:
            await asyncio.shield(self._close(active))
            raise
        finally:
            active.has_begun.set()

    async def _track(self, active: _ActivePoint, host: DiskHost | None, keys: Iterable[str]) -> None:
        """Begin the reader's next base. The EFI disk and the TPM are too small to be worth it."""
        config = active.point.config
        own = (
            key for key in keys if key not in STATE_DISKS and not is_foreign(config.vmid, config.disks[key])
        )
        volumes = {key: config.disks[key].file for key in own}
        if active.reading.reader:
            active.changes = await self.tracker.read(config.vmid, active.reading, volumes, host)

    async def _take_samples(self, active: _ActivePoint) -> None:
        """Take the samples by which a disk later shows its age."""
        disks, samples = active.point.disks, {}
        for key, changes in active.changes.items():
            if changes.packed and active.reading.reader.startswith(REPLICATION):
                with contextlib.suppress(NbdError):  # the reader reports that
                    samples[key] = await asyncio.to_thread(_samples, disks[key], changes.blocks)
        await self.tracker.add_samples(active.point.vmid, samples)

    def _check_at_rest(self, config: GuestConfig) -> None:
        """Raise ``GuestLocked`` if the kernel may write to a guest's volumes. No lock would tell a reader."""
        vmid = config.vmid
        if self._manager.running(vmid) is not None:
            raise GuestLocked(f"{config.label} is restarting; try again")
        if config.type is GuestType.CONTAINER and vmid in volumes_of(self._manager).attachments():
            raise GuestLocked(
                f"the volumes of {config.label} are mounted on the node; end the programs that use them, "
                f"and run 'pct unmount {vmid}'"
            )

    async def _serve(
        self, active: _ActivePoint, disks: Mapping[str, Disk], snapshot: str | None = None
    ) -> None:
        """Serve volumes that nothing writes to, or one of their snapshots."""
        files, vmid, name = self._manager.starter.files, active.point.vmid, _STOPPED_SOCKETS[active.layer]
        try:
            files.prepare()
            server = active.cleanup.enter_context(files.listen(vmid, [name])[name])
        except OSError as error:
            raise GuestError(f"{active.point.config.label}: its disks can't be served: {error}") from error
        path, nodes = files.path(vmid, name), {}
        active.cleanup.callback(path.unlink, missing_ok=True)
        for key, disk in disks.items():
            assert disk.volume is not None
            reading = self._storages.volumes.reading(disk.volume, _USER, snapshot)
            nodes[key] = storage_daemon.node(await active.cleanup.enter_async_context(reading))
        bitmaps, bitmap = {}, active.reading.old
        for key in active.changes.keys() & disks.keys():
            image = files.path(vmid, f"{name}-{key}")
            active.cleanup.callback(image.unlink, missing_ok=True)
            with contextlib.suppress(OSError):  # the reader then compares the disk
                await durable.in_thread(durable.write, image, with_bitmap(bitmap, active.changes[key].blocks))
                nodes[f"changes-{key}"] = storage_daemon.node(Source(image, "qcow2"))
                bitmaps[key] = f"changes-{key}", bitmap
        await active.cleanup.enter_async_context(storage_daemon.serving(server, nodes, bitmaps=bitmaps))
        for key, disk in disks.items():
            volume = None if snapshot else disk.volume
            active.point.disks[key] = PointDisk(key, path, bitmap if key in bitmaps else "", volume=volume)

    async def _base_bitmaps(
        self, active: _ActivePoint, host: DiskHost, keys: Sequence[str]
    ) -> dict[str, str]:
        """Clear away what earlier points have left. Returns the bitmap of each disk that has the base's."""
        other = self._active.get((host.vmid, active.layer.other))
        if other is not None and other.point.ended.is_set():  # its clean-up may still wait for its turn
            await running.end(host, [other.layer], self._manager.starter.files)
        if not (reading := active.reading).reader:
            return {}
        await self._track(active, host, keys)
        return dict.fromkeys(
            await running.forget(host.monitor, keys, reading.reader, reading.old), reading.old
        )

    async def _begin_mounted(
        self,
        active: _ActivePoint,
        attachment: Attachment,
        disks: Mapping[str, Disk],
        task_log: TaskLog,
    ) -> None:
        """Capture a running container's volumes: the served ones in QEMU, and the others in snapshots."""
        point, host, mounted = active.point, active.guest, attachment.mounted
        for key, disk in disks.items():
            if key not in mounted or mounted[key].volume != disk.volume:
                raise GuestError(f"{point.config.label} runs without '{disk.file}' as {key}; restart it")
        served = [key for key in disks if mounted[key].served]
        direct, name = {key: mounted[key].volume for key in disks if key not in served}, None
        if direct:
            named = self._snapshots.named(point.vmid, point.id, direct.values())
            name = await active.cleanup.enter_async_context(named)
        bitmaps, switch = {}, None
        if host is not None and served:
            bitmaps = await self._base_bitmaps(active, host, served)
            active.cleanup.push_async_callback(self._end, host)
            bitmap = active.reading.new if active.reading.reader else ""
            folders = await self._scratch_folders(active, {key: disks[key] for key in served}, task_log)
            switch = await running.prepare_served(host, active.layer, served, folders, active.scratch, bitmap)
        async with freezing.frozen(attachment, task_log, disks):
            point.at = time.time()
            if switch is not None:
                await switch()
            for volume in direct.values():
                await Snapshots.of(self._storages.of(volume)).snapshot(volume, name or "")
        if host is not None and (server := attachment.server) is not None and served:
            suffix = ".1" if active.layer == running.REPLICATION else ".2"  # the kernel's exports have none
            await running.export(host, active.layer, {key: key + suffix for key in served}, bitmaps)
            path = await active.open_entrance(server, server.files)
            for key in served:
                point.disks[key] = PointDisk(
                    key, path, bitmaps.get(key, ""), running.mixes_blocks(host), suffix,
                    disks[key].volume,
                )  # fmt: skip
        if direct:
            await self._serve(active, {key: disks[key] for key in direct}, name)
        if direct and active.layer == running.REPLICATION:
            task_log.warn(
                f"each run compares all of {', '.join(direct)}, because {point.config.label} was started "
                f"by an earlier version; restart it once (pct reboot {point.vmid})"
            )

    async def _begin_running(
        self,
        active: _ActivePoint,
        guest: RunningGuest,
        disks: Mapping[str, Disk],
        task_log: TaskLog,
    ) -> None:
        point, keys = active.point, [key for key in disks if key != "tpmstate0"]
        other = self._active.get((point.vmid, active.layer.other))
        is_beside = other is not None and other.guest is guest and not other.point.ended.is_set()
        exported = list(other.point.disks.values()) if other is not None and is_beside else []
        base_bitmaps = await self._base_bitmaps(active, guest, keys)
        tpm = disks["tpmstate0"].volume if "tpmstate0" in disks else None
        tpm_state = None
        if tpm is not None:
            await active.cleanup.enter_async_context(self._storages.volumes.open(tpm, _USER, None))
            tpm_state, _ = await GuestDisks.of(self._storages.of(tpm)).open_file(tpm, guest.vmid)
        active.cleanup.push_async_callback(self._end, guest)
        folders = await self._scratch_folders(active, disks, task_log)
        async with Quiesce(self._manager, guest, task_log, may_freeze=active.freezes) as quiesce:
            await running.begin(
                guest, active.layer, keys, folders, active.scratch, quiesce,
                active.reading.new if active.reading.reader else "",
                tpm_state,
            )  # fmt: skip
            point.at = time.time()
        if disks and not exported:
            start = nbd_server.ensure if guest.record.synchronous else nbd_server.start
            await start(guest, self._manager.starter.files)
        suffix = ".2" if exported and not exported[0].suffix else ""
        await running.export(guest, active.layer, {key: key + suffix for key in disks}, base_bitmaps)
        path = await active.open_entrance(guest, self._manager.starter.files)
        by_blocks = running.mixes_blocks(guest)
        for key, disk in disks.items():  # after an edit by hand, QEMU may have another volume
            volume = disk.volume if guest.drives.get(key) == disk.file else None
            point.disks[key] = PointDisk(key, path, base_bitmaps.get(key, ""), by_blocks, suffix, volume)

    async def _scratch_folders(
        self, active: _ActivePoint, disks: Mapping[str, Disk], task_log: TaskLog
    ) -> dict[str, Path]:
        """Returns where each disk's scratch file goes: where asked, beside the disk, or the system disk."""
        if asked := active.scratch_storage:
            if folder := await scratch.folder_on(self._storages, asked):
                return dict.fromkeys(disks, folder)
            task_log.line(f"fleecing skips storage '{asked}': it is no local directory with room for disks")
        return {
            key: await scratch.folder_on(self._storages, disk.volume.storage if disk.volume else "")
            or self._scratch
            for key, disk in disks.items()
        }

    async def _give_way(self, active: _ActivePoint, reason: str) -> None:
        active.error = GuestLocked
        await self._close(active, reason)

    async def _close(self, active: _ActivePoint, reason: str = "") -> None:
        try:
            await active.close(reason)
        finally:
            for file in active.scratch:
                file.close()
            if self._active.get(key := (active.point.vmid, active.layer)) is active:
                del self._active[key]

    def _open_layers(self, vmid: int) -> set[running.Layer]:
        """Returns the layers that readers of a running guest are using."""
        found = (self._active.get((vmid, layer)) for layer in (running.REPLICATION, running.BACKUP))
        return {each.layer for each in found if each and each.guest and not each.point.ended.is_set()}

    async def _end(self, guest: DiskHost) -> None:
        """Remove the block nodes of the points that nobody reads any more from QEMU.

        If the removal fails, it is tried again before the next operation on the guest's disks.
        """
        vmid, files = guest.vmid, self._manager.starter.files
        async with self._changing[vmid]:
            self._with_stale_nodes.add(vmid)
            unused = {running.REPLICATION, running.BACKUP} - self._open_layers(vmid)
            for tries_left in reversed(range(END_TRIES)):
                try:
                    with contextlib.suppress(QmpLost):  # QEMU has ended
                        await running.end(guest, sorted(unused), files)
                    self._with_stale_nodes.discard(vmid)
                    break
                except KvorumError as error:
                    if not tries_left:
                        log.error(
                            "%s: QEMU still keeps a point in time of its disks: %s",
                            self._manager.label(vmid),
                            error,
                        )
            if not (self._open_layers(vmid) or guest.keeps_server):
                nbd_server.remove_socket(guest, files)

    async def prepare(self, operation: Operation) -> None:
        """Retry the removal of an earlier point's block nodes, before an operation uses the guest's disks."""
        if operation.kind.rules.disks is not Disks.NOTHING:
            await self.retry_removal(operation.vmid)

    async def retry_removal(self, vmid: int) -> None:
        """Remove the block nodes that an earlier point has left, if any. The caller holds the guest."""
        if vmid in self._with_stale_nodes and (host := await disk_host(self._manager, vmid)):
            await self._end(host)

    async def _watch(self, active: _ActivePoint) -> None:
        """End the ``PointInTime`` as soon as a scratch file takes space of its file system's reserve."""

        async def look() -> float | None:
            usage = await asyncio.to_thread(scratch.usage, active.scratch_descriptors())
            active.point.scratch_bytes = sum(size for _, size, _ in usage)
            for folder, size, status in usage:
                if size >= BLOCK_BYTES and status.avail < space.reserve_bytes(status):
                    reason = failure.little_space(folder, status.avail, active.point.config.type.noun)
                    await asyncio.shield(self._close(active, reason))
                    return None
            return space.safe_pause_s(status.avail - space.reserve_bytes(status) for _, _, status in usage)

        if active.scratch:
            await clock.sleep(space.MIN_WATCH_S)
            await Reconciler("space of scratch files", look).run()

    async def _failure_reason(self, active: _ActivePoint, error: NbdError) -> str:
        """Returns the reason why a disk can't be read any more."""
        if active.point.lost_reason:
            return active.point.lost_reason
        if active.guest is None:
            return str(error)
        noun, pause = active.point.config.type.noun, self._manager.gate.pause_of(active.point.vmid)
        if await active.guest.process.wait(QEMU_EXIT_WAIT_S):
            if active.layer == running.REPLICATION:  # the job is not broken, and runs again soon
                active.error = GuestLocked
            return f"the {noun} stopped while its disks were being read"
        if pause and not error.code:  # a frozen QEMU sends no error
            return f"{error}; the {noun} was {pause}"
        if error.code != failure.INVALID_VIEW or not active.scratch:
            return failure.unreadable(error, noun)
        age_s = time.monotonic() - active.began
        return await asyncio.to_thread(failure.not_preserved, active.scratch_descriptors(), age_s, noun)


async def allocation(storages: Storages, volume: VolumeId) -> BlockSet | None:
    """Returns the blocks that a volume has now, if its storage knows holes that QEMU can't see."""
    ranges = await GuestDisks.of(storages.of(volume)).data_ranges(volume)
    return None if ranges is None else await asyncio.to_thread(BlockSet.of, ranges)


def _samples(disk: PointDisk, changed: BlockSet) -> dict[int, str]:
    """Returns the digests of a few of the changed blocks. This call blocks."""
    ranges = list(itertools.islice(changed.ranges(), 10_000))
    chosen = ranges[:: -(-len(ranges) // SAMPLES)]
    offsets = {end for at, size in chosen for end in (at, at + size - BLOCK_BYTES)}
    with disk.open(recorded=False) as source:
        return at_rest.digests(source, offsets)


async def _nothing_pending() -> list[Pending]:
    return []
