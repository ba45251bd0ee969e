"""Creates, rolls back and deletes the snapshots of a guest's disks.

Normally, a disk's snapshot is taken by its storage. On some storages, QEMU takes the snapshot instead if the
guest is running (see ``SnapshotBy``). QEMU takes all its snapshots in one transaction, so they are from the
same instant.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import TypedDict

from kvorum.api.declaration import TaskLog
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.task_lines import detail
from kvorum.guests.lifecycle.container_runner import disk_host
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.qemu import block_nodes
from kvorum.guests.qemu.disk_host import DiskHost
from kvorum.storage import StorageKind, Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.model import SnapshotBy
from kvorum.storage.roles.snapshots import Snapshots

STORAGE_DEADLINE_S = 30.0
QEMU_DEADLINE_S = 600.0
"""How long QEMU may take to create or delete a snapshot inside the disk images.

QEMU has to write the images' tables, which pauses the guest for minutes if the disks have many TiB.
"""


class Conversion(TypedDict):
    """The move after which a disk supports snapshots."""

    disk: str
    storage: str
    format: str


class Disks:
    """Manages the snapshots of one guest's disks. ``guest`` is ``None`` if no QEMU has them open."""

    def __init__(
        self, storages: Storages, vmid: int, guest: DiskHost | None, type: GuestType = GuestType.VM
    ) -> None:
        self._type, self._label = type, type.label(vmid)
        self._storages = storages
        self._vmid = vmid
        self._guest = guest

    def check(self, disks: Mapping[str, Disk]) -> None:
        """Raise ``GuestError`` if a disk does not support snapshots. The message suggests a remedy."""
        for key, disk in disks.items():
            volume = disk.volume
            if volume is None:
                raise GuestError(
                    f"{self._label}: can't create a snapshot: {key} is the path '{disk.file}', which "
                    "is not on a storage; detach it first"
                )
            kind = self._storages.of(volume)
            is_state_disk = key in STATE_DISKS
            if kind.capabilities.snapshots_of(kind.format(volume), small=is_state_disk) is None:
                formats = ", ".join(sorted(kind.capabilities.snapshots))
                remedy = f"use format {formats}" if formats else "use a storage that supports snapshots"
                if formats and self._type is GuestType.CONTAINER:
                    commands = map(self._command, self.conversions(disks))
                    remedy = f"shut it down, and run: {' && '.join(commands)}"
                raise GuestError(
                    f"{self._label}: can't create a snapshot: {key} is '{volume}', and storage "
                    f"'{kind.id}' does not support snapshots of format {kind.format(volume)}; {remedy}"
                ).because(ErrorCode.SNAPSHOTS_UNSUPPORTED, vmid=self._vmid, drive=key, storage=kind.id)

    def conversions(self, disks: Mapping[str, Disk]) -> Iterator[Conversion]:
        """Yields each disk that has snapshots on its storage only in another format."""
        for key, disk in disks.items():
            if disk.volume is not None:
                kind = self._storages.of(disk.volume)
                way = kind.capabilities.snapshots_of(kind.format(disk.volume), small=key in STATE_DISKS)
                if way is None and (formats := kind.capabilities.snapshots):
                    yield Conversion(disk=key, storage=kind.id, format=min(formats))

    def _command(self, each: Conversion) -> str:
        options = f"--format {each['format']} --delete 1"
        return f"pct move-volume {self._vmid} {each['disk']} {each['storage']} {options}"

    async def check_name(self, disks: Mapping[str, Disk], name: str) -> None:
        """Raise ``KvorumError`` if a disk is missing, or already has a snapshot with this name.

        The clean-up after a failed attempt would delete that snapshot. For a missing disk, the clean-up would
        fail, and leave the guest locked.
        """
        for kind, volume in self._volumes(disks):
            if name in await Snapshots.of(kind).snapshots(volume):
                raise GuestError(
                    f"{self._label}: '{volume}' already has a snapshot '{name}', which the {self._type.noun} "
                    "does not list; choose another name. If it is from before a failover, "
                    f"'{self._type.timeline(self._vmid)}' lists it as a kept replica, and can delete it"
                )

    async def check_rollback(
        self, disks: Mapping[str, Disk], name: str, deletable: Collection[str] = ()
    ) -> set[str]:
        """Raise ``KvorumError`` if any of the disks can't be rolled back. Changes nothing.

        Returns those of the snapshots in ``deletable`` that must be deleted first.
        """
        self.check(disks)
        in_the_way: set[str] = set()
        for kind, volume in self._volumes(disks):
            async with asyncio.timeout(STORAGE_DEADLINE_S):
                newer = await Snapshots.of(kind).newer_in_the_way(volume, name) if deletable else []
                if not newer or any(each not in deletable for each in newer):
                    await Snapshots.of(kind).check_rollback(volume, name)
            in_the_way.update(newer)
        return in_the_way

    def needs_quiesce(self, disks: Mapping[str, Disk]) -> bool:
        """Returns whether the guest must be paused while its disks are snapshotted.

        The guest can keep running only if QEMU itself takes all the snapshots.
        """
        return any(self._qemu_drive_key(kind, volume) is None for kind, volume in self._volumes(disks))

    async def take(self, disks: Mapping[str, Disk], name: str) -> None:
        """Take a snapshot of every disk.

        Raises ``KvorumError``. After an error, some of the disks may already have the snapshot.
        """
        actions = []
        for kind, volume in self._volumes(disks):
            key = self._qemu_drive_key(kind, volume)
            if key is None or self._guest is None:
                await Snapshots.of(kind).snapshot(volume, name)
            else:
                data = {"device": await self._guest.root_node(key), "name": name}
                actions.append({"type": "blockdev-snapshot-internal-sync", "data": data})
        if actions and self._guest is not None:
            await self._guest.monitor.execute("transaction", {"actions": actions}, deadline_s=QEMU_DEADLINE_S)

    async def roll_back(self, disks: Mapping[str, Disk], name: str, permit: Permit, log: TaskLog) -> None:
        """Roll back every disk to the snapshot ``name``. It is safe to call this more than once.

        The disks must not be open in any QEMU. Raises ``KvorumError``.
        """
        for kind, volume in self._volumes(disks):
            log.line(detail(f"rolling back to '{name}': '{volume}'"))
            await Snapshots.of(kind).rollback(volume, name, permit)

    async def delete(
        self, disks: Mapping[str, Disk], name: str, permit: Permit, log: TaskLog, *, force: bool = False
    ) -> None:
        """Delete the snapshot ``name`` from every disk that has it. It is safe to call this more than once.

        Raises ``KvorumError``. With ``force``, errors are only logged.
        """
        for key, disk in disks.items():
            try:
                await self._delete(disk, name, permit)
            except KvorumError as error:
                if not force:
                    self._check_storage_exists(disk, name)
                    raise
                log.warn(f"{key}: its snapshot '{name}' can't be removed: {error}")

    def _check_storage_exists(self, disk: Disk, name: str) -> None:
        if disk.volume and all(each.id != disk.volume.storage for each in self._storages.config().entries):
            raise KvorumError(
                f"snapshot '{name}' needs the removed storage '{disk.volume.storage}'; add that again, or "
                "delete the snapshot with --force 1"
            )

    async def _delete(self, disk: Disk, name: str, permit: Permit) -> None:
        volume = disk.volume
        if volume is None:
            return
        kind = self._storages.of(volume)
        key = self._qemu_drive_key(kind, volume)
        if key is None or self._guest is None:
            await Snapshots.of(kind).delete_snapshot(volume, name, permit)
            return
        monitor = self._guest.monitor
        nodes = await block_nodes.query_nodes(monitor)
        images = (nodes[node]["image"] for node in block_nodes.names(key) if node in nodes)
        snapshots = (snapshot for image in images for snapshot in image.get("snapshots", ()))
        if any(snapshot["name"] == name for snapshot in snapshots):
            volumes = {await self._guest.root_node(key): str(volume)}
            for command, arguments in storage_daemon.delete_snapshot(volumes, name, permit):
                await monitor.execute(command, arguments, deadline_s=QEMU_DEADLINE_S)

    def _volumes(self, disks: Mapping[str, Disk]) -> list[tuple[StorageKind, VolumeId]]:
        volumes = [disk.volume for disk in disks.values()]
        return [(self._storages.of(volume), volume) for volume in volumes if volume is not None]

    def _qemu_drive_key(self, kind: StorageKind, volume: VolumeId) -> str | None:
        """Returns the volume's drive key if the running QEMU must take the snapshot, otherwise ``None``."""
        taken_by = kind.capabilities.snapshots_of(kind.format(volume), small=True)
        if self._guest is None or taken_by is not SnapshotBy.QEMU:
            return None
        return next((key for key, file in self._guest.drives.items() if file == str(volume)), None)


def snapshots_of(disks: Mapping[str, Disk], name: str) -> list[Thing]:
    """Returns the snapshot ``name`` of each disk, for a permit."""
    return [Thing.of_snapshot(disk.volume, name) for disk in disks.values() if disk.volume is not None]


def contents_of(disks: Mapping[str, Disk]) -> list[Thing]:
    """Returns the present content of each disk, for a permit."""
    return [Thing.of_content(disk.volume) for disk in disks.values() if disk.volume is not None]


def unlisted(config: GuestConfig, volumes: Iterable[object], name: str) -> Permit:
    """Returns the permit for a snapshot of some volumes, unless the guest's configuration lists it."""
    things = [Thing.of_snapshot(volume, name) for volume in volumes]
    return rules.released(things, listed=things if name in tree.snapshots(config) else ())


async def present_disks(manager: GuestManager, storages: Storages, vmid: int) -> Disks:
    """Returns the manager of a guest's snapshots, whether the guest runs or not. Raises ``GuestError``."""
    host = await disk_host(manager, vmid)
    has_ended = host is not None and host.process.ended.is_set()
    return Disks(storages, vmid, None if has_ended else host, manager.type_of(vmid))
