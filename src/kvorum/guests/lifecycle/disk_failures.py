"""Watches the local disks of running guests, and ends a guest whose disk has failed, for a failover.

    if failures.of(vmid):
        await failures.give_up(vmid, log.line)    # the guest can't run here any more

The signs are QEMU's I/O errors, the errors of a container's ext4, and a probe of each replicated guest's
volumes. A full storage is no failure, and only pauses a container. The findings are in a file in /run, so
they outlive the daemon.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvorum.core import clock
from kvorum.core.background import cancelled_on_exit, start_task
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError, QmpError
from kvorum.core.ids import VolumeId
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.core.reconciler import TICK_S, Reconciler, Signal, running, until
from kvorum.guests.container.running import RunningContainer
from kvorum.guests.container.volumes import devices
from kvorum.guests.container.volumes.service import ContainerVolumes
from kvorum.guests.lifecycle import disk_probe
from kvorum.guests.lifecycle.disk_faults import local_volumes
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.guests.model.running import LogLine
from kvorum.guests.qemu.io_errors import IoError
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.model import StorageStatus

log = logging.getLogger(__name__)
CHECK = "failed-disks"
LOOK_S, ANSWER_S = 1.0, 5.0
FORGET_S = 600.0
"""A disk counts as failed for so long after an error from which the guest has gone on."""
LOSS_LISTED_S = 86400.0
CLEAN_UP_S = 10.0
"""How long a failover waits for the release of a killed guest's volumes."""
_FULL_BYTES = 256 << 20
_RENEW_DISKS = (Kind.RESTORE, Kind.ROLLBACK, Kind.ROLLBACK_TO_POINT, Kind.TAKE_OVER, Kind.RESCAN)

CONTAINER_WRITES_LOST = ProblemType(
    "container-writes-lost",
    Severity.WARNING,
    values="vmid reason time",
    message="{guest} may have lost its last writes: {reason}.",
    remedy="Check its storage and its newest files. This entry ends after a day.",
    view=View(guest="summary"),
    manual="containers.md",
    note="Listed for 24 hours.",
)


class DiskFailure(msgspec.Struct, frozen=True, kw_only=True):
    """The error of a guest's local disk. It is stored, so fields may only be added."""

    error: IoError
    run: str
    """Tells the start of the guest that had the error from later ones."""
    is_paused: bool = False
    """Whether QEMU has paused the guest, which has therefore written nothing since."""
    hangs: bool = False
    is_read_only: bool = False
    """Whether a container's ext4 has stopped writing."""
    is_given_up: bool = False

    @property
    def stops_writes(self) -> bool:
        """Whether the guest can't write to the disk."""
        return self.is_paused or self.hangs or self.is_given_up

    @property
    def paused_at(self) -> float:
        """The time after which the guest has written nothing, in Unix seconds; 0 if there is none."""
        return self.error.at if self.is_paused else 0.0


class _Saved(msgspec.Struct):
    failures: dict[int, DiskFailure] = {}
    stuck: set[int] = set()
    losses: dict[int, tuple[str, float]] = {}
    """Why and when each container has lost writes."""


class DiskFailures(Participant):
    """The failed disks of this node's guests."""

    def __init__(
        self,
        manager: GuestManager,
        containers: ContainerVolumes,
        file: Path,
        is_replicated: Callable[[int], bool],
        on_change: Callable[[], None],
    ) -> None:
        self._manager, self._containers, self._file = manager, containers, file
        self._is_replicated, self._on_change = is_replicated, on_change
        self._failures: dict[int, DiskFailure] = {}
        self._losses: dict[int, tuple[str, float]] = {}
        self._probed: dict[int, DiskFailure] = {}
        self._probes: dict[int, asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._held_until: dict[int, float] = {}
        self._probed_tick = 0.0
        self._has_probed = Signal()

    def of(self, vmid: int) -> DiskFailure | None:
        """Returns a guest's failure. That of a guest which could not go on stays until its next start."""
        failure = self._current(vmid)
        return None if failure is None or failure.error.is_full else failure

    def all(self) -> dict[int, DiskFailure]:
        """Returns the failures by guest id."""
        return {vmid: failure for vmid in self._failures if (failure := self.of(vmid))}

    async def stall(self, vmid: int) -> str:
        """Returns why a failed or full local disk keeps a guest from writing, or "".

        This probes the disks, and so takes up to ``HANG_S`` if one has just begun to hang.
        """
        probe = self._probe(vmid)
        while True:
            await self._look(vmid)
            if (failure := self._current(vmid)) is not None and failure.stops_writes:
                return failure.error.reason
            if probe.done() or not (self._run(vmid) and self._volumes(vmid)):
                return ""
            await asyncio.wait([probe], timeout=LOOK_S)

    def may_start(self, vmid: int) -> bool:
        """Returns whether an operation is running that may start a guest. A reader may hang on the disk."""
        busy = self._manager.gate.busy(vmid)
        return busy is not None and busy.kind is not Kind.READ_DISKS

    def is_held(self, vmid: int) -> bool:
        """Returns whether a guest was just ended for a recovery by hand, so that HA must not start it."""
        return self.of(vmid) is not None and time.monotonic() < self._held_until.get(vmid, 0.0)

    async def give_up(self, vmid: int, log_line: LogLine, hold_s: float = 0.0) -> None:
        """End a guest whose disk has failed. Raises ``GuestError`` unless another node may start it then.

        This passes the gate and the hook script, because both may wait for the disk.
        """
        manager = self._manager
        await self._look(vmid)
        if (failure := self.of(vmid)) is None:
            raise GuestError(f"{manager.label(vmid)} goes on, because its disks work again")
        self._set(vmid, replace(failure, is_given_up=True))
        self._held_until[vmid] = time.monotonic() + hold_s
        if (guest := manager.running(vmid)) is None or vmid in manager.stuck:
            return
        log_line(f"{guest.config.label} is stopped for a failover: {failure.error.reason}")
        with contextlib.suppress(GuestError, TimeoutError):  # both come only after SIGKILL
            await guest.stop("its disk has failed")
            async with asyncio.timeout(CLEAN_UP_S):
                await until(lambda: manager.running(vmid) is not guest, on=[manager.changes])
        if self._has_remains(vmid):
            self._leave_stuck(guest.config, log_line)

    def _leave_stuck(self, config: GuestConfig, log_line: LogLine) -> None:
        """A killed process executes nothing more, but the kernel may still complete its writes."""
        local = local_volumes(self._manager.storages, config.disks)
        text = f"{config.label} is killed, but still waits for its disk in the kernel"
        if others := [key for key, disk in config.disks.items() if key not in local and not disk.is_cdrom]:
            raise GuestError(f"{text}, and may yet write to {others[0]}; reboot this node")
        log_line(f"WARN: {text}")
        self._manager.stuck.add(config.vmid)
        self._changed()

    async def prepare(self, operation: Operation) -> None:
        """Forget a stopped guest's failure when the administrator renews its disks."""
        if operation.kind in _RENEW_DISKS and not self._has_remains(operation.vmid):
            self._set(operation.vmid, None)

    async def lost_writes(self) -> list[Problem]:
        """Returns an entry of the list of problems for each container whose last flush has failed."""
        return [
            CONTAINER_WRITES_LOST.at(
                Object.guest(vmid), vmid=vmid, reason=reason, time=int(at), guest=f"CT {vmid}"
            )
            for vmid, (reason, at) in self._losses.items()
        ]

    # Watching

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Watch the disks while the context is open. The manager must have found its guests."""
        with contextlib.suppress(OSError, msgspec.MsgspecError):
            saved = msgspec.json.decode(self._file.read_bytes(), type=_Saved)
            self._failures, self._losses = saved.failures, saved.losses
            self._manager.stuck.update(filter(self._has_remains, saved.stuck))
        for vmid in self._failures:
            guest, failure = self._manager.vm(vmid), self._current(vmid)
            if guest is not None and failure is not None and failure.is_paused and guest.status == "io-error":
                guest.io_error = failure.error  # QEMU's status does not tell the disk from its replica
                guest.waits_for_replica = False
        manager, signals = self._manager, (self._containers.released, self._has_probed)
        watch = Reconciler(
            "failed disks", self._watch,
            on=[manager.changes, manager.publisher.states.watch, *(each.watch for each in signals)],
            every_s=TICK_S, while_=lambda: manager.all_running() or self._losses, pause_s=0.1,
        )  # fmt: skip
        try:
            async with running(watch):
                yield
        finally:
            for task in self._tasks:
                task.cancel()

    async def _watch(self) -> float | None:
        manager = self._manager
        vmids = [guest.vmid for guest in manager.all_running() if not guest.is_incoming]
        for guest in manager.all_running():
            if isinstance(guest, RunningContainer):
                guest.follow_storage()
        if (tick := (clock.now() + 0.001) // TICK_S) != self._probed_tick:
            self._probed_tick = tick
            self._probes = {vmid: task for vmid, task in self._probes.items() if not task.done()}
            for vmid in filter(self._is_replicated, vmids):
                self._probe(vmid)
        for vmid in {*vmids, *self._failures}:
            await self._look(vmid)
        self._follow_ends()
        # A container's ext4 has no event for its errors. A VM's first error has one.
        is_unsure = any((vm := manager.vm(vmid)) is None or vm.io_error for vmid in vmids)
        return LOOK_S if is_unsure or self._failures else None

    def _follow_ends(self) -> None:
        manager, now, new = self._manager, time.time(), self._containers.losses
        losses = self._losses | {vmid: (new.pop(vmid), now) for vmid in list(new)}
        losses = {
            vmid: loss
            for vmid, loss in losses.items()
            if now - loss[1] < LOSS_LISTED_S and manager.registry.exists(vmid)
        }
        freed = {vmid for vmid in manager.stuck if not self._has_remains(vmid)}
        if freed or losses != self._losses:
            self._losses = losses
            manager.stuck -= freed
            self._changed()

    async def _look(self, vmid: int) -> None:
        """Bring a guest's failure up to date."""
        sign, known = await self._sign(vmid), self._current(vmid)
        guest = self._manager.vm(vmid)
        is_over = not self._run(vmid) or (guest is not None and bool(guest.end_reason))
        if known is not None and (known.is_given_up or (is_over and known.stops_writes)):
            sign = None if known.error.is_full else known
        elif sign is None and known is not None and not known.stops_writes and _is_recent(known.error):
            sign = known
        self._set(vmid, sign if sign is not None and self._has_disk(vmid, sign.error) else None)

    async def _sign(self, vmid: int) -> DiskFailure | None:
        """Returns what shows just now that a disk is full or has failed."""
        run, guest, probed = self._run(vmid), self._manager.vm(vmid), self._probed.get(vmid)
        if guest is not None and guest.io_error is not None and guest.status != "running":
            if (known := self._current(vmid)) is None or not known.is_paused:
                with contextlib.suppress(QmpError):  # QEMU may report an error after the guest has gone on
                    await guest.refresh(LOOK_S)
            error: IoError | None = guest.io_error
            if error and error.blames_storage and guest.status == "io-error" and not guest.waits_for_replica:
                return DiskFailure(error=error, run=run, is_paused=True)
        if probed is not None and probed.run == run and (probed.hangs or _is_recent(probed.error)):
            return probed
        if guest is None:
            return await self._file_system_sign(vmid, run)
        passed = guest.passed_error
        return DiskFailure(error=passed, run=run) if passed is not None and _is_recent(passed) else None

    async def _file_system_sign(self, vmid: int, run: str) -> DiskFailure | None:
        attachment = self._containers.in_use(vmid)
        if attachment is None or attachment.record.lost:  # the container restarts by itself
            return None
        if (known := self._current(vmid)) is not None and known.is_read_only:
            return known  # the storage may have been full only at the time of the error
        for entry in attachment.record.entries:
            if entry.device and not entry.read_only and devices.error_count(entry.device):
                error = IoError(key=entry.key, volume=entry.volume, cause="file system error", at=time.time())
                if self._has_disk(vmid, error):
                    error = replace(error, is_full=await self._is_full(VolumeId.parse(entry.volume)))
                    return DiskFailure(error=error, run=run, is_read_only=True)
        return None

    async def _is_full(self, volume: VolumeId) -> bool:
        with contextlib.suppress(KvorumError, OSError):
            kind = self._manager.storages.of(volume)
            folder = kind.file(volume).parent if kind.capabilities.files else None  # it may be a mount point
            async with asyncio.timeout(ANSWER_S):
                space = await in_own_thread(
                    partial(StorageStatus.of, folder) if folder else kind.status_blocking
                )
            return space.avail < min(_FULL_BYTES, space.total // 10, space.max_reserve)
        return False

    def _probe(self, vmid: int) -> asyncio.Task[None]:
        """Returns a guest's running probe, or a new one. So a device that hangs costs only one thread."""
        if (task := self._probes.get(vmid)) is None or task.done():
            task = start_task(self._read_disks(vmid), keep_in=self._tasks, name=f"probe of {vmid}")
            self._probes[vmid] = task
        return task

    async def _read_disks(self, vmid: int) -> None:
        run, manager = self._run(vmid), self._manager
        uses = manager.starter.volumes if manager.vm(vmid) is not None else self._containers.opened
        for key, volume in self._volumes(vmid).items():
            if (opened := uses.find(vmid, volume)) is None:
                continue
            error = partial(IoError, key=key, volume=str(volume))
            silence = error(cause=f"no answer for {disk_probe.HANG_S:g} s", at=time.time())
            hang = DiskFailure(error=silence, run=run, hangs=True)
            if text := await self._read_error(vmid, opened.path, hang):
                failed = error(cause=f"read failed: {text}", at=time.time(), is_read=True)
                self._note_probe(vmid, DiskFailure(error=failed, run=run))
                return
        self._probed.pop(vmid, None)

    async def _read_error(self, vmid: int, path: Path, hang: DiskFailure) -> str:
        """Returns the error of a volume's read, or "". Notes ``hang`` if the read takes too long.

        HA's pause excuses both, because a storage that is not marked as shared may still need the network.
        """
        pause_of, since = self._manager.gate.pause_of, time.monotonic()
        reading = asyncio.create_task(in_own_thread(partial(disk_probe.read_error, path)))
        was_paused = bool(pause_of(vmid))
        async with cancelled_on_exit(reading):
            while not (await asyncio.wait([reading], timeout=LOOK_S))[0]:
                if pause_of(vmid):
                    was_paused, since = True, time.monotonic()
                elif time.monotonic() - since >= disk_probe.HANG_S and self._probed.get(vmid) != hang:
                    self._note_probe(vmid, hang)
        return "" if was_paused or pause_of(vmid) else reading.result()

    def _note_probe(self, vmid: int, failure: DiskFailure) -> None:
        self._probed[vmid] = failure
        self._has_probed.notify()

    # Helpers

    def _volumes(self, vmid: int) -> dict[str, VolumeId]:
        with contextlib.suppress(KvorumError):  # the guest has left
            return local_volumes(self._manager.storages, self._manager.registry.config(vmid).disks)
        return {}

    def _has_disk(self, vmid: int, error: IoError) -> bool:
        return error.volume in map(str, self._volumes(vmid).values())

    def _run(self, vmid: int) -> str:
        if (guest := self._manager.vm(vmid)) is not None:
            return f"{guest.record.pid}-{guest.record.started}"
        attachment = self._containers.in_use(vmid)
        return attachment.record.nonce if attachment is not None else ""

    def _has_remains(self, vmid: int) -> bool:
        return self._manager.running(vmid) is not None or self._containers.attachment(vmid) is not None

    def _current(self, vmid: int) -> DiskFailure | None:
        failure = self._failures.get(vmid)
        return failure if failure is not None and self._run(vmid) in ("", failure.run) else None

    def _set(self, vmid: int, failure: DiskFailure | None) -> None:
        if failure == self._failures.get(vmid):
            return
        if failure is None:
            del self._failures[vmid]
            self._held_until.pop(vmid, None)
        else:
            self._failures[vmid] = failure
        self._changed()

    def _changed(self) -> None:
        temporary = self._file.with_suffix(".new")
        try:
            temporary.write_bytes(
                msgspec.json.encode(_Saved(self._failures, self._manager.stuck, self._losses))
            )
            temporary.replace(self._file)
        except OSError as error:
            log.error("can't write '%s': %s", self._file, error.strerror)
        self._manager.notify_change()
        self._on_change()


def _is_recent(error: IoError) -> bool:
    return abs(time.time() - error.at) < FORGET_S
