"""Finds what files are taken from, checks the caller's rights, and keeps it while it is read."""

from __future__ import annotations

import contextlib
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Hashable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from kvorum.api.declaration import Context
from kvorum.backup.errors import BackupError, NoRandomAccess
from kvorum.backup.restore.plan import CONFIG
from kvorum.backup.restore.remote import CACHED_PIECES
from kvorum.backup.restore.requests import find_archive
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Archive, Serve
from kvorum.core import durable
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.ids import VolumeId
from kvorum.guests.container.inside import backups
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.drives import is_foreign
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.snapshots.states import open_state
from kvorum.guests.qemu.transport.serving import serve_locally
from kvorum.storage import Storages
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.prune import is_of_container
from kvorum.storage.rights import BACKUP, require_backup
from kvorum.workflows.file_restore.readers import Reader, Readers, new_folder, require_libguestfs

if TYPE_CHECKING:
    from kvorum.replication.copies.survey import KeptCopy

GiveWay = Callable[[bool], Awaitable[None]]
"""Ends the reading: in any case if the argument is true, and otherwise unless a transfer is under way."""
NEED_THE_DISKS = frozenset({
    Kind.DELETE_SNAPSHOT, Kind.DESTROY, Kind.MIGRATE, Kind.MOVE_DISK, Kind.REASSIGN_DISK, Kind.RESTORE,
    Kind.ROLLBACK, Kind.ROLLBACK_TO_POINT, Kind.TAKE_OVER, Kind.TEMPLATE,
})  # fmt: skip
_DATA_DISK = re.compile(r"(ide|sata|scsi|virtio)(\d{1,2})")


class Name(NamedTuple):
    """Names a source on a node: a backup by ``volume``, or a guest's ``snapshot`` or ``copy``."""

    volume: str | None = None
    vmid: int | None = None
    snapshot: str | None = None
    copy: str | None = None


@dataclass(frozen=True)
class Source(ABC):
    """A source on this node that the caller may read."""

    ctx: Context
    name: Name
    version: Hashable
    """Tells the source from an earlier one that had its name."""

    @abstractmethod
    async def open(self, stack: contextlib.AsyncExitStack, readers: Readers, give_way: GiveWay) -> Reader:
        """Hold the source and run its reader until ``stack`` closes. Raises like ``Readers``."""

    async def require_rights(self) -> None:  # noqa: B027
        """Raise ``PermissionDenied`` unless the caller may still read the source. Raises ``StorageError``."""

    def check(self) -> None:  # noqa: B027
        """Raise ``KvorumError`` if what was just read may be wrong, because the source has gone."""

    def in_transfer(self) -> contextlib.AbstractContextManager[None]:
        """Also keep users from deleting the source."""
        return contextlib.nullcontext()


async def find(ctx: Context, name: Name, parameter: str = "volume") -> Source:
    """Returns a source, if the caller has the rights of a restore. Raises ``KvorumError``."""
    if name.volume and not (name.snapshot or name.copy):
        archive = await find_archive(ctx, name.volume, parameter)
        version = await _version_of(Path(archive), name.volume) if isinstance(archive, str) else ""
        return _Backup(ctx, Name(name.volume), version, archive)
    if name.volume or name.vmid is None or bool(name.snapshot) == bool(name.copy):
        raise ParameterError({"volume": "give either 'volume', or 'vmid' with one of 'snapshot' and 'copy'"})
    ctx.require(f"/vms/{name.vmid}", BACKUP)
    source = _snapshot(ctx, name.vmid, name.snapshot) if name.snapshot else await _copy(ctx, name.vmid, name)
    await source.require_rights()
    return source


async def _version_of(file: Path, name: str) -> Hashable:
    try:
        found = await in_own_thread(file.stat)
    except OSError as error:
        raise BackupError(f"can't read '{name}': {error.strerror}; check its name") from None
    return found.st_ino, found.st_size, found.st_mtime_ns


@dataclass(frozen=True)
class _Backup(Source):
    archive: Archive

    async def require_rights(self) -> None:
        if not self.ctx.identity.is_root:  # only root's volume may be a path
            await require_backup(self.ctx, VolumeId.parse(str(self.name.volume)))

    def in_transfer(self) -> contextlib.AbstractContextManager[None]:
        return self.ctx.service(Storages).volumes.backup_readers.reading(str(self.name.volume), is_busy=True)

    async def open(self, stack: contextlib.AsyncExitStack, readers: Readers, give_way: GiveWay) -> Reader:
        archive, volume = self.archive, str(self.name.volume)
        stack.enter_context(self.ctx.service(Storages).volumes.backup_readers.reading(volume, is_busy=False))
        config: GuestConfig
        if isinstance(archive, str) and backups.is_tar(archive):
            config = ContainerConfig.parse(0, (await backups.read_saved(Path(archive))).config)
            return await stack.enter_async_context(readers.of_archive(Path(archive), config))
        content = await client.inspect_backup(archive)
        if not content.random_access:
            raise _without_random_access(volume)
        # A user may have uploaded a file, so its content never decides that the node mounts it.
        if isinstance(archive, str) or not is_of_container(volume) or CONFIG in content.configs:
            config = VmConfig.parse(0, content.configs.get(CONFIG, ""))
        else:
            config = ContainerConfig.parse(0, content.configs.get(backups.CONFIG, ""))
        socket = await stack.enter_async_context(new_folder(readers.run)) / "nbd"
        job = Serve(archive=archive, socket=str(socket), cached_pieces=CACHED_PIECES)
        try:
            await stack.enter_async_context(client.served(job))
        except NoRandomAccess:
            raise _without_random_access(volume) from None
        keys = [each.removeprefix("drive-") for each in content.devices]
        return await stack.enter_async_context(_reader(self.ctx, readers, socket, keys, config))


def _without_random_access(volume: str) -> BackupError:
    return BackupError(
        f"'{volume}' can only be read as a whole, like archives with gzip or lzo and those of Proxmox VE, "
        "or its end is missing; restore it as a new VM instead"
    )


@dataclass(frozen=True)
class _Disks(Source):
    config: GuestConfig
    volumes: Mapping[str, tuple[str, str]]
    """Maps each disk's key to its volume, and to the snapshot that has the data, or "" for none."""

    async def require_rights(self) -> None:
        self.ctx.require(f"/vms/{self.name.vmid}", BACKUP)
        for volume, _ in self.volumes.values():
            if not self.ctx.allowed(path := f"/storage/{volume.partition(':')[0]}", "Datastore.Allocate"):
                self.ctx.require(path, "Datastore.AllocateSpace")

    async def open(self, stack: contextlib.AsyncExitStack, readers: Readers, give_way: GiveWay) -> Reader:
        running = self.ctx.service(GuestManager).gate.busy(self.config.vmid)
        if running is not None and running.kind in NEED_THE_DISKS:  # it has ended only the earlier readers
            raise GuestLocked(
                f"{self.config.label} is busy ({running.purpose}); wait until this has ended, then try again"
            ).because(ErrorCode.GUEST_BUSY, vmid=self.config.vmid)
        folder, nodes = await stack.enter_async_context(new_folder(readers.run)), {}
        keys = _with_files(self.volumes, self.config)
        for key in keys:
            volume, snapshot = self.volumes[key]
            state = await stack.enter_async_context(
                open_state(
                    self.ctx.service(Storages), VolumeId.parse(volume), snapshot or tree.CURRENT,
                    "a restore of single files",
                )
            )  # fmt: skip
            nodes[f"drive-{key}"] = await durable.in_thread(state.node, folder / key)
        await serve_locally(stack, folder / "nbd", nodes)
        return await stack.enter_async_context(_reader(self.ctx, readers, folder / "nbd", keys, self.config))


class _Snapshot(_Disks):
    def check(self) -> None:
        if _snapshot(self.ctx, self.config.vmid, str(self.name.snapshot)).version != self.version:
            raise KvorumError(f"the snapshot '{self.name.snapshot}' has changed; try again")


def _snapshot(ctx: Context, vmid: int, name: str) -> _Disks:
    config = ctx.service(GuestManager).registry.config(vmid)
    found = tree.snapshot(config, name)
    if found.step is not None:
        raise KvorumError(f"the snapshot '{name}' of {config.label} is being changed; try again afterwards")
    then = config.edit(dict(found.settings), frozenset(config.settings.keys() - found.settings.keys()))
    volumes = {key: (str(disk.volume), name) for key, disk in found.disks.items() if disk.volume}
    volumes |= {key: (str(disk.volume), "") for key, disk in found.whole_disks.items() if disk.volume}
    version = (found.taken_at, *volumes.values())
    return _Snapshot(
        ctx, Name(vmid=vmid, snapshot=name), version, tree.with_raw_lines(then, found.raw), volumes
    )


@dataclass(frozen=True)
class _Copy(_Disks):
    copy: KeptCopy

    async def require_rights(self) -> None:
        from kvorum.replication.copies import rights

        rights.require(self.ctx, self.config.vmid, self.copy, BACKUP)
        await super().require_rights()

    async def open(self, stack: contextlib.AsyncExitStack, readers: Readers, give_way: GiveWay) -> Reader:
        from kvorum.replication.copies.recovery import Recoveries
        from kvorum.replication.transfer.target import Receiver

        receiver, id = self.ctx.service(Receiver), str(self.name.copy)
        stack.enter_context(receiver.replicas.holding(self.copy.job, id, give_way))
        async with receiver.locks[self.copy.job]:  # a run that is just ending may have let the point expire
            copy = await self.ctx.service(Recoveries).find(self.config.vmid, id)
        may_move = copy.kind == "last-state" or self.copy.last_state
        if may_move and not self.volumes.items() <= copy.volumes.items():
            raise KvorumError(f"the replica '{id}' has just moved to other volumes; try again")
        return await super().open(stack, readers, give_way)


async def _copy(ctx: Context, vmid: int, name: Name) -> _Disks:
    from kvorum.replication.copies import clone, rights
    from kvorum.replication.copies.recovery import Recoveries
    from kvorum.replication.transfer.target import Receiver

    recoveries = ctx.service(Recoveries)
    copy = await recoveries.find(vmid, str(name.copy))
    rights.require(ctx, vmid, copy, BACKUP)
    rights.require_mounting(ctx, vmid, copy)
    if copy.is_in_replica:
        copy = await recoveries.for_clone(vmid, copy)
        _, original = await clone.of_point(ctx.service(Receiver).replicas, copy.job, copy.id)
    else:
        original = await recoveries.original(vmid, copy.id)
    own = {key for key, disk in original.config.disks.items() if not is_foreign(vmid, disk)}
    volumes = {key: each for key, each in original.volumes.items() if key in own}
    version = (copy.identity, *volumes.values())
    return _Copy(ctx, Name(vmid=vmid, copy=copy.id), version, original.config, volumes, copy)


def _with_files(keys: Collection[str], config: GuestConfig) -> list[str]:
    """Returns the disks that can have files, in the order in which the guest boots from them."""
    if isinstance(config, ContainerConfig):
        return list(keys)
    order = [*re.split("[=;,]", config.settings.get("boot", "")), *sorted(keys)]
    if found := sorted(filter(_DATA_DISK.fullmatch, keys), key=order.index):
        return found
    raise KvorumError("no disk was saved at that time; choose another backup or snapshot")


def _reader(
    ctx: Context, readers: Readers, socket: Path, keys: Collection[str], config: GuestConfig
) -> contextlib.AbstractAsyncContextManager[Reader]:
    if isinstance(config, ContainerConfig):
        return readers.of_volumes(socket, keys, config)
    require_libguestfs(ctx.store.node)
    disks = (key for key, disk in config.disks.items() if _DATA_DISK.fullmatch(key) and not disk.is_cdrom)
    return readers.of_disks(socket, _with_files(keys, config), [key for key in disks if key not in keys])
