"""Sends the volumes that have snapshots, and the snapshots' saved memory, to a migration's target.

``history`` plans the steps, and ``history_receiver`` is the other side. For each step, a qemu-storage-daemon
opens the two states and holds the TLS connection, so that a silent target does not block this daemon.
A running guest's changes to a replicated disk take the same way.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.errors import Failure
from kvorum.core.guest_errors import GuestError, QmpError, QmpRefused
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import detail
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices.disk import TPM_BYTES
from kvorum.guests.model.configs import parse_config
from kvorum.guests.operations.migration import differences, history
from kvorum.guests.operations.migration.handover import TargetNode
from kvorum.guests.operations.migration.history import EMPTY, PRESENT, Step
from kvorum.guests.operations.migration.request import Answer, Change, DiskRequest, Request, is_mirrored
from kvorum.guests.operations.rate import RateLimiter
from kvorum.guests.operations.snapshots.states import known_changes, open_state
from kvorum.guests.qemu import secret
from kvorum.guests.qemu.disks import node_name
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.qemu.seeding import FROM_BYTES, exported
from kvorum.guests.vm.machine.firmware import guest_visible_bytes
from kvorum.storage import Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.copier import Export, Progress, copy_ranges, in_thread
from kvorum.storage.blocks.nbd import Extent, NbdClient
from kvorum.storage.roles.disks import GuestDisks

_USER = "a migration"
_REPORT_S = 5.0
_CHANGES = "migration-changes"
"""A frozen copy of a replica's dirty bitmap. QEMU exports no bitmap that is still recording."""


class HistorySender:
    """Sends the volumes of one migration that have ``DiskRequest.history``. Raises ``KvorumError``."""

    def __init__(
        self, storages: Storages, target: TargetNode, files: RunFiles, log: TaskLog, rate_kib_s: int
    ) -> None:
        self._storages, self._target, self._files, self._log = storages, target, files, log
        self._limiter = RateLimiter(rate_kib_s * 1024)
        self._steps: dict[str, list[Step]] = {}
        """The steps of each disk, by its key."""
        self._sent_bytes = 0

    async def plan(self, request: Request) -> Request:
        """Plan the steps. Returns the request with the size at which each volume begins. Copies nothing."""
        config = parse_config(request.vmid, request.config)
        disks = [await self._plan(config, disk) if disk.history else disk for disk in request.disks]
        return msgspec.structs.replace(request, disks=disks)

    async def _plan(self, config: GuestConfig, disk: DiskRequest) -> DiskRequest:
        origins, volume = history.states(config, disk.volid), VolumeId.parse(disk.volid)
        sizes = {PRESENT: disk.size}
        if disk.format == "raw":  # a storage may have rounded the volume up, and so its snapshots
            sizes[PRESENT] = max(
                disk.size, guest_visible_bytes(disk.key, await self._storages.of(volume).size(volume))
            )
        for name in origins.keys() - {PRESENT}:
            async with open_state(self._storages, volume, name, _USER) as state:
                sizes[name] = guest_visible_bytes(disk.key, await state.size())
        if history.drive_key(config, disk.volid) == "tpmstate0":  # swtpm truncates its file
            sizes = dict.fromkeys(sizes, max(TPM_BYTES, *sizes.values()))
        any_rollback = self._storages.of_any_node(disk.storage).capabilities.any_rollback
        try:
            self._steps[disk.key] = history.steps(origins, sizes, any_rollback=any_rollback)
        except GuestError as error:
            raise GuestError(
                f"storage '{disk.storage}' can't take '{volume}', because {error}; delete that snapshot, or "
                "choose another storage"
            ).meaning(Failure.NEVER) from None
        return msgspec.structs.replace(disk, first_size=min(sizes.values()))

    async def send(self, request: Request) -> None:
        """Send all states, except the present one of the disks that the running guest has open."""
        async with self._folder(request) as folder:
            for disk in (disk for disk in request.disks if disk.history):
                steps = self._steps[disk.key]
                keeps_empty = any(step.base == EMPTY and step.rolls_back for step in steps)
                empty = f"empty-{request.token[:16]}" if keeps_empty else ""
                taken = empty
                for step in steps:
                    is_last = step.state == PRESENT
                    is_later = is_last and request.online and not disk.is_unchanging
                    base = empty if step.base == EMPTY else step.base
                    change = Change(
                        key=disk.key, take=taken, roll_back=base if step.rolls_back else "",
                        delete=empty if is_last else "", size=step.size, serve=not is_later,
                    )  # fmt: skip
                    answer = await self._target.change(change)
                    if not is_later:
                        await self._copy(disk, step, answer, folder, None)
                    taken = step.state

    async def send_present(
        self, request: Request, answer: Answer, guest: RunningGuest, bitmap: str, nodes: Mapping[str, str]
    ) -> None:
        """Send how a running guest's disks differ from their last snapshots, their replicas, or empty disks.

        ``nodes`` has the disks' block nodes. The dirty bitmap ``bitmap`` marks the blocks that the replicas
        lack. The guest goes on writing, so a paused mirror job must record its writes meanwhile.
        """
        replicated = [nodes[key] for key in request.copies if key in nodes]
        async with (
            self._folder(request) as folder,
            _frozen(guest.monitor, replicated, bitmap),
            exported(guest, self._files, nodes, dict.fromkeys(replicated, _CHANGES)) as socket,
        ):
            for disk in (disk for disk in request.disks if disk.key in nodes):
                live = Export(socket, disk.key)
                if disk.key in request.copies:
                    await self._copy_changes(disk, answer, folder, live)
                    continue
                has_steps = disk.history and is_mirrored(request, disk)
                step = self._steps[disk.key][-1] if has_steps else Step(PRESENT, disk.size, EMPTY, False)
                # After an edit by hand, QEMU may have another volume, which has other holes.
                is_volume = guest.drives.get(disk.key) == disk.volid
                await self._copy(disk, step, answer, folder, live, is_volume=is_volume)

    def with_hidden_holes(self, request: Request, keys: Collection[str]) -> list[str]:
        """Returns those disks of ``keys`` that are mostly holes of a thin pool, which QEMU would read."""
        return [
            disk.key
            for disk in request.disks
            if disk.key in keys
            and disk.size - 2 * (disk.thin_size or 0) >= FROM_BYTES
            and self._storages.of(VolumeId.parse(disk.volid)).capabilities.zeroes_take_space
            and self._storages.of_any_node(disk.storage).is_sparse
        ]

    async def send_data(self, request: Request, answer: Answer, keys: Collection[str]) -> None:
        """Send the data of volumes that no guest has open to new volumes, which read as zeroes."""
        for disk in (disk for disk in request.disks if disk.key in keys):
            async with self._folder(request) as folder:
                await self._copy(disk, Step(PRESENT, disk.size, EMPTY, False), answer, folder, None)

    def summary(self) -> str:
        """Returns a log line with the amount of data."""
        return f"the volumes with snapshots took {self._sent_bytes / (1 << 20):.1f} MiB to send"

    @contextlib.asynccontextmanager
    async def _folder(self, request: Request) -> AsyncIterator[Path]:
        folder = secret.helpers_folder(self._files.directory, request.vmid)
        try:
            await durable.in_thread(secret.write, folder, PlainHostResources(), 0, request.key)
            yield folder
        finally:
            secret.remove(folder)

    async def _copy(
        self, disk: DiskRequest, step: Step, answer: Answer, folder: Path, live: Export | None,
        *, is_volume: bool = True,
    ) -> None:  # fmt: skip
        """Carry out a step. ``live`` is the running guest's export, and ``is_volume`` if it is ``disk``'s."""
        volume, socket = VolumeId.parse(disk.volid), folder / "nbd"
        what = f"'{volume}'" if step.state == PRESENT else f"snapshot '{step.state}' of '{volume}'"
        self._log.line(detail(f"copying {what}"))
        nodes = {"target": _target_node(answer, disk.key)}
        names = {} if step.base == EMPTY else {"old": step.base}
        names |= {} if live else {"new": step.state}
        async with contextlib.AsyncExitStack() as stack:
            states = {}
            for role, name in names.items():
                states[role] = await stack.enter_async_context(
                    open_state(self._storages, volume, name, _USER)
                )
                nodes[role] = await durable.in_thread(states[role].node, folder / role)
            listening = stack.enter_context(storage_daemon.listening(socket))
            objects = [secret.option(folder, "client")]
            await stack.enter_async_context(storage_daemon.serving(listening, nodes, objects=objects))
            new, old = live or Export(socket, "new"), Export(socket, "old") if "old" in states else None
            known = known_changes(states.get("old"), states.get("new"))
            if is_volume and (step.base, step.state) == (EMPTY, PRESENT):
                known = await GuestDisks.of(self._storages.of(volume)).data_ranges(volume)
            work, progress = await stack.enter_async_context(
                differences.copying(new, old, Export(socket, "target"), step.size, known, self._limiter)
            )
            await self._follow(what, work, progress, step.size)
        self._sent_bytes += progress.sent_bytes

    async def _copy_changes(self, disk: DiskRequest, answer: Answer, folder: Path, live: Export) -> None:
        """Copy the blocks that a running guest has written since its replica's newest restore point."""
        size, ranges = await asyncio.to_thread(_changes, live)
        if not ranges:
            return
        socket, objects = folder / "nbd", [secret.option(folder, "client")]
        nodes, target = {"target": _target_node(answer, disk.key)}, Export(socket, "target")
        copy = partial(copy_ranges, live, target, ranges, self._limiter.wait)
        with storage_daemon.listening(socket) as listening:
            async with (
                storage_daemon.serving(listening, nodes, objects=objects),
                in_thread(copy) as (work, progress),
            ):
                await self._follow(disk.key, work, progress, size)
        self._log.line(detail(f"{disk.key}: sent {progress.sent_bytes / (1 << 20):.1f} MiB of changes"))

    async def _follow(self, what: str, work: asyncio.Future[None], progress: Progress, size: int) -> None:
        """Wait for a copy, and log its progress."""
        while not (await asyncio.wait([work], timeout=_REPORT_S))[0]:
            self._log.line(detail(f"{what}: sent {progress.sent_bytes / (1 << 20):.1f} MiB"))
            self._log.progress(progress.position / size)
        work.result()


def _target_node(answer: Answer, key: str) -> Mapping[str, object]:
    server = {"type": "inet", "host": answer.address, "port": str(answer.disk_port)}
    return {
        "driver": "nbd",
        "server": server,
        "export": node_name(key),
        "tls-creds": "tls",
        "discard": "unmap",
    }


def _changes(live: Export) -> tuple[int, Sequence[Extent]]:
    """Returns a disk's size, and the ranges in its frozen bitmap. This call blocks."""
    with NbdClient(live.socket, live.name, f"qemu:dirty-bitmap:{_CHANGES}") as disk:
        return disk.size, [extent for extent in disk.extents() if extent.data]


@contextlib.asynccontextmanager
async def _frozen(monitor: Monitor, nodes: Collection[str], bitmap: str) -> AsyncIterator[None]:
    """Give each block node the bitmap ``_CHANGES``. ``bitmap`` itself goes on recording for the next run."""

    async def remove() -> None:
        for node in nodes:
            with contextlib.suppress(QmpRefused):
                await monitor.execute("block-dirty-bitmap-remove", {"node": node, "name": _CHANGES})

    await remove()  # a daemon that was killed here has left the bitmaps
    try:
        for node in nodes:
            new = {"node": node, "name": _CHANGES, "disabled": True}
            await monitor.execute("block-dirty-bitmap-add", new)
            merged = {"node": node, "target": _CHANGES, "bitmaps": [bitmap]}
            await monitor.execute("block-dirty-bitmap-merge", merged)
        yield
    finally:
        with contextlib.suppress(QmpError):
            await asyncio.shield(remove())
