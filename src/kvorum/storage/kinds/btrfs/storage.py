"""The storage type ``btrfs``: a directory on btrfs in which each raw disk is a subvolume.

The volume ``100/vm-100-disk-0.raw`` is the file ``images/100/vm-100-disk-0/disk.raw``. Its snapshots are the
read-only subvolumes ``images/100/vm-100-disk-0@NAME``. A clone of a raw disk shares blocks with the original
but does not depend on it, so either can be removed first. Everything else works as in the storage type
``dir``.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path

from kvorum.core import durable
from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.storage.disks import not_a_base_error
from kvorum.storage.entry import flag
from kvorum.storage.errors import StorageError
from kvorum.storage.host import in_use, subvolumes
from kvorum.storage.images.disk_files import make_folder
from kvorum.storage.kind import OnReserve, ignore_reservation
from kvorum.storage.kinds.directory.disk_names import DiskName
from kvorum.storage.kinds.directory.storage import FOLDER_SETTINGS, PATH, DirectoryStorage
from kvorum.storage.model import Capabilities, Setting, SnapshotBy, Source, snapshot_name
from kvorum.storage.roles.snapshots import no_snapshots

_DISK_FILE = "disk.raw"


class BtrfsStorage(DirectoryStorage):
    """A storage that keeps its volumes in a directory on btrfs."""

    type = "btrfs"
    title = "btrfs"
    settings = (
        PATH,
        *FOLDER_SETTINGS,
        Setting(
            "nocow", bool, label="No copy-on-write", advanced=True,
            description="Write new raw disks in place. They then have no checksums and no compression.",
        ),
    )  # fmt: skip

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(
            shared=False,
            formats=("raw", "qcow2"),
            snapshots=frozenset({"raw"}),
            snapshots_by=SnapshotBy.STORAGE,
            clones=frozenset({"raw", "qcow2"}),
            snapshot_clones=True,
            thin=True,
            files=True,
        )

    def _activate(self) -> None:
        super()._activate()
        try:
            is_btrfs = subvolumes.is_btrfs(self.root)
        except OSError as error:
            raise StorageError(
                f"unable to activate storage '{self.id}': {error.strerror}: '{self.root}'"
            ).because(ErrorCode.STORAGE_UNAVAILABLE, storage=self.id) from error
        if not is_btrfs:
            raise StorageError(
                f"unable to activate storage '{self.id}': '{self.root}' is not on a btrfs file system; "
                "mount one there, or use the storage type 'dir'"
            ).because(ErrorCode.STORAGE_UNAVAILABLE, storage=self.id)

    def path(self, volume: VolumeId) -> Path:
        return self._subvolume_path(volume) / _DISK_FILE if _is_subvolume(volume) else super().path(volume)

    async def _free(self, volume: VolumeId) -> bool:
        if not _is_subvolume(volume):
            return await super()._free(volume)
        await asyncio.to_thread(self._check_mounted)
        await asyncio.to_thread(in_use.check_not_in_use, str(volume), self.path(volume))
        return await asyncio.shield(asyncio.to_thread(_remove, self._subvolume_path(volume)))

    async def hand_over(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        if not _is_subvolume(volume):
            return await super().hand_over(volume, vmid, rest)
        new = self.reassigned_name(volume, vmid, rest)
        await asyncio.shield(
            asyncio.to_thread(_rename, self._subvolume_path(volume), self._subvolume_path(new))
        )
        return new

    async def snapshot(self, volume: VolumeId, name: str) -> None:
        if snapshot_name(name) in await self.snapshots(volume):
            raise StorageError(f"'{volume}' already has a snapshot '{name}'")
        subvolume = self._subvolume_path(volume)
        await self._call(
            volume, lambda: subvolumes.snapshot(subvolume, _snapshot_path(subvolume, name), read_only=True)
        )

    async def _rollback(self, volume: VolumeId, name: str) -> None:
        await self.check_rollback(volume, name)
        subvolume = self._subvolume_path(volume)
        await self._call(volume, lambda: _roll_back(subvolume, _snapshot_path(subvolume, name)))

    async def _delete_snapshot(self, volume: VolumeId, name: str) -> bool:
        if name not in await self.snapshots(volume):
            return False
        await self._call(
            volume, lambda: subvolumes.delete(_snapshot_path(self._subvolume_path(volume), name))
        )
        return True

    async def snapshots(self, volume: VolumeId) -> frozenset[str]:
        if not _is_subvolume(volume):
            raise no_snapshots(self, volume)
        await self._must_exist(volume)
        paths = await asyncio.to_thread(_snapshot_paths, self._subvolume_path(volume))
        return frozenset(path.name.partition("@")[2] for path in paths)

    async def make_base(self, volume: VolumeId) -> VolumeId:
        if not _is_subvolume(volume):
            return await super().make_base(volume)
        base = self.name_as_base(volume)
        if base != volume:
            await asyncio.shield(
                asyncio.to_thread(_rename, self._subvolume_path(volume), self._subvolume_path(base))
            )
        await asyncio.to_thread(self.path(base).chmod, 0o444)
        return base

    async def clone(
        self, volume: VolumeId, snapshot: str | None, vmid: int, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        if not _is_subvolume(volume):
            return await super().clone(volume, snapshot, vmid, on_reserve)
        if snapshot is None and not self._disk(volume).is_base:
            raise not_a_base_error(self.id, volume)
        await self._must_exist(volume)
        if snapshot is not None:
            await self.check_rollback(volume, snapshot)
        self._check_content_allowed(self.entry.disk_content)
        subvolume = self._subvolume_path(volume)
        source = subvolume if snapshot is None else _snapshot_path(subvolume, snapshot)

        def claim(new_volume: VolumeId) -> None:
            make_folder(self._subvolume_path(new_volume).parent)
            subvolumes.snapshot(source, self._subvolume_path(new_volume))

        new_volume = await self._reserve(vmid, "raw", 0, None, on_reserve, claim=claim)
        await asyncio.to_thread(self.path(new_volume).chmod, 0o600)
        await self._mark(new_volume)
        return new_volume

    @contextlib.asynccontextmanager
    async def reading(self, volume: VolumeId, snapshot: str | None = None) -> AsyncIterator[Source]:
        if not _is_subvolume(volume):
            async with super().reading(volume, snapshot) as source:
                yield source
            return
        await self._must_exist(volume)
        subvolume = self._subvolume_path(volume)
        if snapshot is not None:
            await self.check_rollback(volume, snapshot)
            subvolume = _snapshot_path(subvolume, snapshot)
        yield Source(subvolume / _DISK_FILE, "raw")

    # Creating disks

    def _claim(self, volume: VolumeId, size_bytes: int) -> None:
        if not _is_subvolume(volume):
            super()._claim(volume, size_bytes)
            return
        subvolume = self._subvolume_path(volume)
        make_folder(subvolume.parent)
        subvolumes.create(subvolume)
        subvolume.chmod(0o711)
        if flag(self.entry.options.get("nocow")):
            subvolumes.set_nocow(subvolume)

    def _image_files(self, vmid: int | None) -> Iterable[Path]:
        return (path / _DISK_FILE if path.is_dir() else path for path in super()._image_files(vmid))

    def _image_name(self, path: Path) -> str:
        return (
            f"{super()._image_name(path.parent)}.raw"
            if path.name == _DISK_FILE
            else super()._image_name(path)
        )

    # Helpers

    def _subvolume_path(self, volume: VolumeId) -> Path:
        """Returns the path of a raw disk's subvolume."""
        return super().path(volume).with_suffix("")

    async def _call(self, volume: VolumeId, operation: Callable[[], None]) -> None:
        """Run a blocking subvolume operation in a thread.

        The operation completes even if the caller is cancelled. Raises ``StorageError``.
        """
        try:
            await asyncio.shield(asyncio.to_thread(operation))
        except OSError as error:
            raise StorageError(f"'{volume}': {error.strerror}: '{error.filename}'") from error


def _is_subvolume(volume: VolumeId) -> bool:
    disk = DiskName.parse(volume.name)
    return disk is not None and disk.format == "raw"


def _snapshot_path(subvolume: Path, name: str) -> Path:
    return subvolume.with_name(f"{subvolume.name}@{name}")


def _snapshot_paths(subvolume: Path) -> list[Path]:
    return sorted(subvolume.parent.glob(f"{subvolume.name}@*"))


def _rollback_path(subvolume: Path) -> Path:
    """Returns the path of the temporary subvolume that a rollback uses.

    A rollback first makes a writable copy of the snapshot at this path. It then swaps the copy with the
    disk's subvolume, which leaves the disk's old content at this path.
    """
    return subvolume.with_name(f".{subvolume.name}.rollback")


def _roll_back(subvolume: Path, snapshot: Path) -> None:
    """Replace a disk with its snapshot atomically. An interruption leaves the old or the new content."""
    temporary = _rollback_path(subvolume)
    with contextlib.suppress(FileNotFoundError):
        subvolumes.delete(temporary)
    subvolumes.snapshot(snapshot, temporary)
    subvolumes.exchange(temporary, subvolume)
    durable.sync_folder(subvolume.parent)
    subvolumes.delete(temporary)


def _remove(subvolume: Path) -> bool:
    """Remove a disk and its snapshots. Returns whether the disk existed.

    The disk is removed last, so that an interrupted removal can be repeated.
    """
    existed = False
    try:
        for path in (_rollback_path(subvolume), *_snapshot_paths(subvolume), subvolume):
            with contextlib.suppress(FileNotFoundError):
                subvolumes.delete(path)
                existed = path == subvolume
        durable.sync_folder(subvolume.parent)
    except OSError as error:
        raise StorageError(f"could not remove '{error.filename}': {error.strerror}") from error
    with contextlib.suppress(OSError):
        subvolume.parent.rmdir()
    return existed


def _rename(old: Path, new: Path) -> None:
    """Rename a disk's subvolume and its snapshots. An interrupted call can be repeated."""
    try:
        if old.exists():
            if new.exists():
                raise StorageError(f"'{new}' already exists, so '{old}' keeps its name")
            make_folder(new.parent)
            for snapshot in _snapshot_paths(old):
                # A read-only subvolume can't be moved to another directory, so snapshot it there and delete
                # the original.
                with contextlib.suppress(FileExistsError):
                    subvolumes.snapshot(
                        snapshot, _snapshot_path(new, snapshot.name.partition("@")[2]), read_only=True
                    )
                subvolumes.delete(snapshot)
            old.rename(new)
        elif not new.exists():
            raise StorageError(f"'{old}' no longer exists")
        durable.sync_folder(new.parent)
        durable.sync_folder(old.parent)
        with contextlib.suppress(OSError):
            old.parent.rmdir()
    except OSError as error:
        raise StorageError(f"could not rename '{old}' to '{new}': {error.strerror}") from error
