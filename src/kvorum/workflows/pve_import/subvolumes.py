"""Copies the folders in which Proxmox VE keeps some containers into volumes with ext4.

Such a subvolume is a dataset on ZFS, or a directory on a storage of files. It is only read, and it stays.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from kvorum.api.declaration import Context, TaskLog
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.container import inside
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.container.volumes.model import is_shifted
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.container_config import ContainerConfig, Mount
from kvorum.guests.model.container_config.mounts import ROOT
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.storage import Storages, names
from kvorum.storage.host import mount_table
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.zfspool import zfs
from kvorum.storage.kinds.zfspool.storage import ZfsPoolStorage
from kvorum.workflows.pve_import.before_move import size_of

_GIB = 1 << 30
_HEADROOM = 1.25
"""Covers ext4's own tables and journal, and leaves the container some free space."""


@dataclass(frozen=True, slots=True)
class Folder:
    """Where a subvolume's files are."""

    path: Path
    removal: str
    """The command that removes the subvolume."""
    compression: float = 1.0


def subvolumes(config: ContainerConfig) -> Mapping[str, Mount]:
    """Returns the container's mount points that are subvolumes, by key."""
    return {
        key: m for key, m in config.mounts.items() if m.volume is not None and names.is_subvolume(m.volume)
    }


def size_for(mount: Mount, data_bytes: int) -> int:
    """Returns the size of the new volume: the old limit, or more if the files need it."""
    return max(mount.disk.size_bytes or 0, math.ceil(data_bytes * _HEADROOM / _GIB + 1e-9) * _GIB)


class Conversion:
    """The copy of one container's subvolumes. Each one is committed by itself."""

    def __init__(self, ctx: Context, vmid: int, key: str, storage: str, size_bytes: int) -> None:
        """Without ``key``, all subvolumes are copied. Without ``storage`` and a size, each gets its own."""
        self._manager, self._storages = ctx.service(GuestManager), ctx.service(Storages)
        self._volumes, self._unfinished = ctx.service(ContainerVolumes), ctx.service(Unfinished)
        self._key, self._storage, self._size_bytes = key, storage, size_bytes
        self._operation = Operation(Kind.FILE_SYSTEMS, vmid, Origin.USER, "convert", who=ctx.identity.name)

    def check(self) -> list[Mount]:
        """Returns the mount points to copy. Raises ``KvorumError``."""
        self._manager.gate.check(self._operation)
        return self._wanted()

    async def run(self, log: TaskLog) -> None:
        """Copy the subvolumes. Raises ``KvorumError``."""
        async with self._manager.gate.hold(self._operation):
            for mount in self._wanted():
                await self._convert(mount, log)

    def _wanted(self) -> list[Mount]:
        config = self._manager.registry.container_config(self._operation.vmid)
        found = [mount for key, mount in subvolumes(config).items() if self._key in ("", key)]
        if not found:
            subject = f"{self._key} is no subvolume" if self._key else "it has no subvolume"
            raise GuestError(f"{config.label} needs no conversion: {subject}")
        self._manager.check_off(config.vmid)
        for mount in found:
            assert mount.volume is not None
            self._volumes.check_new(self._storage or mount.volume.storage, self._size_bytes or _GIB)
        return found

    async def _convert(self, mount: Mount, log: TaskLog) -> None:
        registry, vmid, old = self._manager.registry, self._operation.vmid, mount.volume
        assert old is not None
        before, folder = registry.container_config(vmid), await locate(self._storages, old)
        source = await asyncio.to_thread(_source, folder.path, before)
        data_bytes = int(await inside.used_bytes(source) * folder.compression)
        size_bytes, storage = self._size_bytes or size_for(mount, data_bytes), self._storage or old.storage
        log.line(f"{mount.key}: copying {size_of(data_bytes)} from {folder.path}")
        async with (
            self._storages.space.reserve([self._storages.get(storage).need(size_bytes, data_bytes)]) as room,
            self._unfinished.operation(vmid, "convert", log=log) as operation,
        ):
            new = await self._volumes.create(vmid, storage, size_bytes, operation.record_volume)
            alone = ContainerConfig.parse(vmid, "").edit({ROOT: str(new)})
            async with self._volumes.tree(alone, log.line) as tree:
                target = inside.Tree(inside.Volume(tree.root), is_privileged=source.is_privileged)
                await room.guard(inside.copy(source, target, log, data_bytes))
            after = before.edit({mount.key: str(mount.disk.with_volume(new, size_bytes))})
            await registry.replace(before, after, who=self._operation.who)
        log.line(f"{mount.key} is now '{new}', with a size of {render_size(size_bytes)}.")
        log.line(f"The original stays. Once the container works, remove it with: {folder.removal}")


async def locate(storages: Storages, volume: VolumeId) -> Folder:
    """Returns the folder of a subvolume. Raises ``KvorumError``."""
    kind, name = storages.of(volume), names.file_name(volume)
    await kind.activate()
    if isinstance(kind, DirectoryStorage) and (owner := volume.name.partition("/")[0]).isdecimal():
        path = kind.images / owner / name
        return Folder(path, f"rm -r {path}")
    if not isinstance(kind, ZfsPoolStorage):
        raise GuestError(f"'{volume}' can't be found: subvolumes exist only on ZFS and in images/VMID")
    dataset = f"{kind.pool}/{name}"
    facts = (await asyncio.to_thread(zfs.properties, ("mounted", "mountpoint", "compressratio"), dataset))[
        dataset
    ]
    if facts["mounted"] != "yes" or not facts["mountpoint"].startswith("/"):  # its folder would be empty
        raise GuestError(f"'{volume}' is not mounted; run 'zfs mount {dataset}', and try again")
    return Folder(
        Path(facts["mountpoint"]), f"zfs destroy -r {dataset}", float(facts["compressratio"].rstrip("x"))
    )


def _source(path: Path, config: ContainerConfig) -> inside.Tree:
    """Returns a subvolume as a tree. Blocks on the disk."""
    try:
        owner = path.stat().st_uid
    except OSError as error:
        raise GuestError(f"{config.label}: '{path}' can't be read: {error.strerror}; copy it there") from None
    if below := [each.path for each in mount_table.read() if Path(each.path).parent.is_relative_to(path)]:
        raise GuestError(
            f"{config.label}: '{below[0]}' is another file system inside the subvolume, and would not be "
            "copied; unmount it, and give it to the container as a bind mount"
        )
    stored = inside.Owners.shifted(config.id_map) if is_shifted(owner, config.id_map) else inside.UNSHIFTED
    return inside.Tree(inside.Volume(path, stored), is_privileged=not config.id_map)
