"""Implements ``dir`` storages, which keep each disk as a file: ``images/VMID/vm-VMID-disk-N.FORMAT``.

With ``shared 1``, the administrator declares that all nodes see the same directory, such as a manually
mounted NFS export or a cluster file system.

Each guest's QEMU runs with its own uid, which owns the guest's disk files (see docs/design/guests.md). The
folders ``images`` and ``images/VMID`` have the mode 0711. This mode lets each QEMU reach its files, while
only root can list the folders.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import ClassVar, Self

import msgspec

from kvorum.core import property_string
from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.storage import own_mounts, prune
from kvorum.storage.disks import (
    DiskStorage,
    base_reassign_error,
    clone_as_base_error,
    has_clones_error,
    not_a_base_error,
    numbers,
)
from kvorum.storage.entry import StorageEntry, flag
from kvorum.storage.errors import StorageError
from kvorum.storage.host import backing, in_use
from kvorum.storage.host.local_folders import local_identity
from kvorum.storage.images import (
    disk_files,
    image_locks,
    inspection,
    marks,
    operations,
    qcow2,
    qcow2_snapshots,
    stamps,
)
from kvorum.storage.kind import CheckMount, NodeResources, OnReserve, ignore_reservation
from kvorum.storage.kinds.directory import attributes, copied_snapshots
from kvorum.storage.kinds.directory.disk_names import DiskName
from kvorum.storage.model import (
    DISCARD,
    MAX_PROTECTED_BACKUPS,
    RESTRICT_DELETION,
    Capabilities,
    InvalidSetting,
    Setting,
    Source,
    StorageStatus,
    Verification,
    Volume,
    snapshot_name,
)
from kvorum.storage.roles.backups import Backups
from kvorum.storage.roles.clones import LinkedClones
from kvorum.storage.roles.snapshots import Snapshots, no_snapshots

PATH = Setting(
    "path", fixed=True, required=True, label="Directory", description="The absolute path on the node.",
    example="/mnt/backup",
)  # fmt: skip
SHARED = Setting(
    "shared", bool, label="Shared",
    description="All nodes see the same files at this path, for example on a mounted network drive.",
)  # fmt: skip
PRUNE_BACKUPS = Setting(
    "prune-backups", label="Retention", advanced=True, example="keep-daily=7,keep-weekly=4",
    description="Which backups to keep. Without rules, all are kept.",
)  # fmt: skip
VOLUME_CHAIN = Setting(
    "snapshot-as-volume-chain", bool, ignored="Kvorum makes no chains of images for snapshots"
)
FOLDER_SETTINGS = (
    Setting(
        "format", label="Default format", advanced=True, choices=("raw", "qcow2"),
        description="The format that a new disk gets if its request names none.",
    ),
    DISCARD,
    Setting(
        "preallocation", label="Preallocation", advanced=True, choices=("off", "metadata", "falloc", "full"),
        description="How to reserve space for new disk files. The default is off.",
    ),
    Setting("mkdir", bool),  # the older name of create-base-path
    Setting(
        "create-base-path", bool, label="Create the directory", advanced=True, default="1",
        description="Create the storage's directory if it is missing.",
    ),
    Setting(
        "create-subdirs", bool, label="Create the folders", advanced=True, default="1",
        description="Create a folder for each type of content.",
    ),
    own_mounts.SETTING,
    Setting(
        "content-dirs", label="Folders", advanced=True, example="iso=isos,backup=copies",
        description="Other folders for the types of content.",
    ),
    PRUNE_BACKUPS,
    RESTRICT_DELETION,
    Setting("maxfiles", int, ignored="write 'prune-backups keep-last=N' instead"),
    MAX_PROTECTED_BACKUPS,
)  # fmt: skip
"""The settings besides ``path`` that ``dir``, ``btrfs``, ``nfs`` and ``cifs`` have in common."""

_FORMATS = ("raw", "qcow2")
_VMDK = re.compile(r"\d+/[A-Za-z0-9_.-]+\.vmdk")
"""Matches the name of a disk in VMware's format. Such a disk can only be the source of an import."""
_ARCHIVE = re.compile(r"\.((?:vma|tar|tgz)(?:\.(?:zst|gz|lzo|bz2))?)$")
"""Matches the extension of a backup archive, including its compression, such as ``.vma.zst``."""
_FOLDERS = {
    "iso": "template/iso",
    "vztmpl": "template/cache",
    "backup": "dump",
    "snippets": "snippets",
    "import": "import",
}


class DirectoryStorage(DiskStorage, Snapshots, LinkedClones, Backups):
    """A storage that keeps its volumes as files in a directory."""

    type = "dir"
    title = "Directory"
    settings: ClassVar[tuple[Setting, ...]] = (PATH, SHARED, *FOLDER_SETTINGS, VOLUME_CHAIN)
    supported_content = ("images", "rootdir", *_FOLDERS)

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        if not entry.path.startswith("/"):
            return InvalidSetting(
                "path", f"'{entry.path}' is not an absolute path", "a path that starts with '/'"
            )
        if invalid := own_mounts.invalid_setting(entry):
            return invalid
        try:
            _parse_content_dirs(entry)
        except ValueError as error:
            allowed = f"for example iso=isos,backup=copies, for {', '.join(cls.supported_content)}"
            return InvalidSetting("content-dirs", str(error), allowed)
        return None

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        return cls(entry, resources.check_mount)

    def __init__(self, entry: StorageEntry, check_mount: CheckMount = own_mounts.check_setting) -> None:
        super().__init__(entry)
        self._check_mount = check_mount
        self._custom_folders = _parse_content_dirs(entry)

    @property
    def root(self) -> Path:
        """The storage's own directory."""
        return Path(self.entry.path)

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(
            shared=self.entry.shared,
            formats=_FORMATS,
            snapshots=frozenset({"qcow2"}),
            copied_snapshots=frozenset({"raw"}),
            clones=frozenset(_FORMATS),
            thin=True,
            files=True,
        )

    async def activate(self) -> None:
        await asyncio.to_thread(self._activate)

    def _check_mounted(self) -> None:
        """Without its mount, the storage would seem to have lost its volumes, or show other ones."""
        self._check_mount(self.entry, self.root)

    def _activate(self) -> None:
        self._check_mounted()
        may_create = all(flag(self.entry.options.get(key, "1")) for key in ("mkdir", "create-base-path"))
        try:
            if may_create:
                disk_files.make_traversable_dir(self.root)
                self._make_folders()
            if not self.root.is_dir():
                raise StorageError(
                    f"unable to activate storage '{self.id}': directory '{self.root}' does not exist on this "
                    "node; create it there"
                ).because(ErrorCode.STORAGE_UNAVAILABLE, storage=self.id)
        except OSError as error:
            raise StorageError(
                f"unable to activate storage '{self.id}': {error.strerror}: '{self.root}'"
            ).because(ErrorCode.STORAGE_UNAVAILABLE, storage=self.id) from error

    def _make_folders(self) -> None:
        """Create the folders for ISO images, backups and other content that users may copy in by hand.

        A guest's disk folder is not created here, but when the guest gets its first disk.
        """
        if flag(self.entry.options.get("create-subdirs", "1")):
            for content in self.entry.content:
                if content in _FOLDERS:
                    disk_files.make_traversable_dir(self._folder(content))

    def path(self, volume: VolumeId) -> Path:
        if disk := DiskName.parse(volume.name):
            return self.images / disk.file
        if _VMDK.fullmatch(volume.name):
            return self.images / volume.name
        content, _, name = volume.name.partition("/")
        if content in _FOLDERS and name and "/" not in name:
            return self._folder(content) / name
        raise StorageError(
            f"'{volume}' is not a volume of a directory storage; write STORAGE:VMID/vm-VMID-disk-N.qcow2 "
            "(or .raw), or STORAGE:iso/NAME.iso"
        )

    def format(self, volume: VolumeId) -> str:
        disk = DiskName.parse(volume.name)
        return disk.format if disk else "vmdk" if _VMDK.fullmatch(volume.name) else "raw"

    async def _free(self, volume: VolumeId) -> bool:
        path, disk = self.path(volume), DiskName.parse(volume.name)
        await asyncio.to_thread(self._check_mounted)
        if volume.name.startswith("backup/"):
            return await asyncio.shield(asyncio.to_thread(attributes.remove_backup, path, volume))
        if clones := await self.clones(volume):
            raise has_clones_error(volume, clones)
        if disk is not None:
            await asyncio.to_thread(in_use.check_not_in_use, str(volume), path)
            for copy in await asyncio.to_thread(copied_snapshots.copies, path):
                await asyncio.to_thread(disk_files.remove, copy, False)
        return await asyncio.shield(asyncio.to_thread(disk_files.remove, path, disk is not None))

    async def _must_exist(self, volume: VolumeId) -> None:
        await asyncio.to_thread(self._check_mounted)
        await super()._must_exist(volume)

    def reassigned_name(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        disk = self._disk(volume)
        if disk.is_base:
            raise base_reassign_error(volume)
        return VolumeId(volume.storage, str(disk.reassigned_name(vmid, rest)))

    async def hand_over(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        new = self.reassigned_name(volume, vmid, rest)
        for copy in await asyncio.to_thread(copied_snapshots.copies, self.path(volume)):
            renamed = copied_snapshots.copy_of(self.path(new), copy.name.partition("@")[2])
            await asyncio.shield(asyncio.to_thread(disk_files.rename, copy, renamed))
        await asyncio.shield(asyncio.to_thread(disk_files.rename, self.path(volume), self.path(new)))
        return new

    async def snapshot(self, volume: VolumeId, name: str) -> None:
        if snapshot_name(name) in await self.snapshots(volume):
            raise StorageError(f"'{volume}' already has a snapshot '{name}'")
        if self._snapshots_by_copy(volume):
            await asyncio.shield(asyncio.to_thread(copied_snapshots.take, self.path(volume), name))
        else:
            await self.check_format(volume)
            await operations.make_snapshot(self.path(volume), name)

    async def _rollback(self, volume: VolumeId, name: str) -> None:
        if not await self._table_has(volume, name):
            await self.check_rollback(volume, name)
        if self._snapshots_by_copy(volume):
            await asyncio.shield(asyncio.to_thread(copied_snapshots.roll_back, self.path(volume), name))
        else:
            await self._change_snapshot(operations.apply_snapshot, volume, name)

    async def _delete_snapshot(self, volume: VolumeId, name: str) -> bool:
        if self._snapshots_by_copy(volume):
            await self._must_exist(volume)
            return await asyncio.shield(asyncio.to_thread(copied_snapshots.delete, self.path(volume), name))
        if not await self._table_has(volume, name) and name not in await self.snapshots(volume):
            return False
        await self._change_snapshot(operations.delete_snapshot, volume, name)
        return True

    async def _change_snapshot(
        self, change: Callable[[Path, str], Awaitable[None]], volume: VolumeId, name: str
    ) -> None:
        try:
            await self.check_format(volume)
            await change(self.path(volume), name)
        except StorageError:
            await self.snapshots(volume)  # its error tells a damaged image from one that can't be read
            raise

    async def snapshots(self, volume: VolumeId) -> frozenset[str]:
        path = self.path(volume)
        if self.capabilities.snapshots_of(self.format(volume), small=True) is None:
            raise no_snapshots(self, volume)
        await self._must_exist(volume)
        if self._snapshots_by_copy(volume):
            return await asyncio.to_thread(copied_snapshots.names, path)
        info = await inspection.inspect(path, self.format(volume))
        return frozenset(snapshot.name for snapshot in info.snapshots)

    async def _table_has(self, volume: VolumeId, name: str) -> bool:
        """Returns whether a qcow2 image's own table lists a snapshot. This saves a start of qemu-img.

        Only "yes" is certain, and it does not say that the image is sound.
        """
        if self.format(volume) == "qcow2":
            with contextlib.suppress(StorageError, OSError, OverflowError, ValueError):
                await self.access(qcow2_snapshots.find, self.path(volume), name)
                return True
        return False

    def _snapshots_by_copy(self, volume: VolumeId) -> bool:
        """Returns whether snapshots of a volume are made by copying its file."""
        return self.format(volume) in self.capabilities.copied_snapshots

    def parent(self, volume: VolumeId) -> VolumeId | None:
        disk = DiskName.parse(volume.name)
        return VolumeId(volume.storage, disk.parent) if disk and disk.parent else None

    def _backing_file(self, volume: VolumeId, found: str) -> str:
        disk = self._disk(volume)  # a configuration that was written by hand may leave a clone's base out
        return disk.backing_file or disk.with_backing_file(found).backing_file

    def name_as_base(self, volume: VolumeId) -> VolumeId:
        disk = self._disk(volume)
        if disk.parent:
            raise clone_as_base_error(volume)
        return VolumeId(volume.storage, str(disk.name_as_base()))

    async def make_base(self, volume: VolumeId) -> VolumeId:
        base = self.name_as_base(volume)
        if base != volume:
            await asyncio.shield(asyncio.to_thread(disk_files.rename, self.path(volume), self.path(base)))
        # Each linked clone runs with its own uid and must be able to read the base. Nobody writes to it.
        await asyncio.to_thread(self.path(base).chmod, 0o444)
        await asyncio.to_thread(operations.make_durable, self.path(base))
        return base

    async def clone(
        self, volume: VolumeId, snapshot: str | None, vmid: int, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        base = self._disk(volume)
        if snapshot is not None or not base.is_base:
            raise not_a_base_error(self.id, volume)
        await self._must_exist(volume)
        self._check_content_allowed(self.entry.disk_content)
        new_volume = await self._reserve(vmid, "qcow2", 0, None, on_reserve, base=str(base))
        try:
            await operations.overlay(self.path(new_volume), self._disk(new_volume).backing_file, base.format)
            await self._mark(new_volume)
            await asyncio.to_thread(operations.make_durable, self.path(new_volume))
        except BaseException:
            await self._free(new_volume)
            raise
        return new_volume

    async def clones(self, volume: VolumeId) -> tuple[VolumeId, ...]:
        disk = DiskName.parse(volume.name)
        if disk is None or not disk.is_base:
            return ()
        return tuple(await asyncio.to_thread(self._find_linked_clones, disk))

    @contextlib.asynccontextmanager
    async def reading(self, volume: VolumeId, snapshot: str | None = None) -> AsyncIterator[Source]:
        path, disk = self.path(volume), self._disk(volume)
        await self._must_exist(volume)
        await inspection.check_file_references(path, disk.format, disk.backing_file)
        if snapshot is not None:
            await self.check_rollback(volume, snapshot)
            if self._snapshots_by_copy(volume):
                yield Source(copied_snapshots.copy_of(path, snapshot), disk.format)
                return
        locking = not await asyncio.to_thread(image_locks.has_passed_lock, path)
        yield Source(path, disk.format, snapshot or "", locking)

    async def annotate(self, volume: VolumeId, notes: str | None, protected: bool | None) -> None:
        path = self.path(volume)
        if not volume.name.startswith("backup/"):
            raise StorageError(f"'{volume}' is not a backup; only backups have notes and protection")
        await asyncio.to_thread(attributes.write, path, volume, notes, protected)

    async def save_verification(self, volume: VolumeId, verification: Verification) -> None:
        await asyncio.to_thread(attributes.write_verification, self.path(volume), volume, verification)

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        self._check_mounted()
        return self._list(vmid, frozenset(content))

    async def snapshot_bytes(self, disks: Sequence[Volume]) -> Mapping[str, int]:
        paths = {
            each.volid: self.path(VolumeId.parse(each.volid)) for each in disks if each.format == "qcow2"
        }
        return await self.access(qcow2_snapshots.held_bytes_of_all, paths)

    def owners_blocking(self) -> frozenset[int]:
        self._check_mounted()
        # Any file counts, such as a container's subvolume.
        folders = (path.parent.name for path in disk_files.in_folders(self.images, "[!.]*"))
        return frozenset(int(name) for name in folders if name.isdecimal())

    async def is_marked(self, volume: VolumeId) -> bool:
        return await self.access(marks.has, self.path(volume))

    async def write_stamp(self, volume: VolumeId) -> str:
        return await self.access(stamps.take, self.path(volume))

    async def is_unwritten(self, volume: VolumeId, stamp: str) -> bool:
        return await self.access(stamps.matches, self.path(volume), stamp)

    def devices_blocking(self, content: str) -> set[str]:
        return backing.of_folder(self._folder(content))

    def status_blocking(self) -> StorageStatus:
        self._activate()
        status = StorageStatus.of(self.root)
        return (
            msgspec.structs.replace(status, folder=local_identity(self.root)) if self.entry.shared else status
        )

    @property
    def images(self) -> Path:
        """The folder that has a folder with the disks of each guest."""
        return self._folder("images")

    def _folder(self, content: str) -> Path:
        """Returns the folder for a type of content."""
        return self.root / self._custom_folders.get(content, _FOLDERS.get(content, content))

    def _disk(self, volume: VolumeId) -> DiskName:
        disk = DiskName.parse(volume.name)
        if disk is None:
            raise StorageError(f"'{volume}' is not a disk of a guest")
        return disk

    def _find_linked_clones(self, base: DiskName) -> list[VolumeId]:
        """Returns the linked clones of a base: the qcow2 images that have the base as their backing file."""
        clones = []
        for path in sorted(disk_files.in_folders(self.images, "*.qcow2")):
            disk = DiskName.parse(f"{path.parent.name}/{path.name}")
            with contextlib.suppress(OSError):  # the file was just removed
                if disk and disk.with_backing_file(qcow2.backing_file(path)).parent == base.file:
                    clones.append(VolumeId(self.id, str(replace(disk, parent=base.file))))
        return clones

    # Creating disks

    def _disk_name(self, vmid: int, stem: str, format: str) -> str:
        suffix = "" if stem.endswith(tuple(f".{extension}" for extension in _FORMATS)) else f".{format}"
        return f"{vmid}/{stem}{suffix}"

    def _used_numbers(self, vmid: int) -> frozenset[int]:
        folder = self.images / str(vmid)
        return numbers(entry.name for entry in folder.iterdir()) if folder.is_dir() else frozenset()

    def _claim(self, volume: VolumeId, size_bytes: int) -> None:
        path = self.path(volume)
        disk_files.make_folder(path.parent)
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_RDWR, 0o600))

    async def _mark(self, volume: VolumeId) -> None:
        await asyncio.to_thread(marks.add, self.path(volume))

    def _list(self, vmid: int | None, content: frozenset[str]) -> list[Volume]:
        volumes: list[Volume] = []
        if (not content or "images" in content) and self.entry.holds_disks:
            for path in self._image_files(vmid):
                if disk := DiskName.parse(self._image_name(path)):
                    with contextlib.suppress(OSError):  # the file was just removed
                        disk = disk.with_backing_file(disk_files.backing(path, disk.format))
                    volumes += self._volume(path, str(disk), "images", disk.format, disk.folder, disk.parent)
        for content_type in _FOLDERS:
            if content_type not in self.entry.content or (content and content_type not in content):
                continue
            # Parsing the names of all guests' backups would cost a hundred times as much.
            pattern = "[!.]*" if vmid is None else f"[!.]*{vmid}-*"
            for path in self._folder(content_type).glob(pattern):
                if content_type == "backup":
                    volumes += self._backup(path, vmid)
                elif vmid is None:
                    format = path.suffix.lstrip(".").lower() or "raw"
                    volumes += self._volume(path, f"{content_type}/{path.name}", content_type, format, None)
            if content_type == "import" and vmid is None:  # a VM from VMware is a folder
                for path in self._folder("import").glob("[!.]*/[!.]*.[vV][mM][xX]"):
                    volumes += self._volume(
                        path, f"import/{path.parent.name}/{path.name}", "import", "vmx", None
                    )
        return sorted(volumes, key=lambda volume: volume.volid)

    def _backup(self, path: Path, vmid: int | None) -> list[Volume]:
        """Returns a list with the ``Volume`` for a backup file, or an empty list if the file is not a backup.

        The guest id and the time are taken from the file name. If ``vmid`` is given, the list is also empty
        for the backups of other guests.
        """
        if path.suffix in attributes.SUFFIXES:
            return []
        name = f"backup/{path.name}"
        parsed = prune.parse_backup_name(f"{self.id}:{name}")
        owner = parsed[1] if parsed else None
        if vmid is not None and owner != vmid:
            return []
        archive = _ARCHIVE.search(path.name)
        format = archive[1] if archive else path.suffix.lstrip(".").lower() or "raw"
        volumes = self._volume(path, name, "backup", format, owner)
        if not parsed:
            return volumes
        if not volumes and _fails_to_stat(path):
            volid = f"{self.id}:{name}"
            volumes = [
                Volume(volid=volid, content="backup", format=format, size=0, vmid=owner, unreadable="place")
            ]
        named = int(parsed[2].timestamp())
        return [msgspec.structs.replace(v, ctime=v.made.time if v.made else named) for v in volumes]

    def _image_files(self, vmid: int | None) -> Iterable[Path]:
        """Returns the paths of the disk images of guest ``vmid``, or of all guests if it is ``None``."""
        return disk_files.in_folders(self.images, "*", vmid)

    def _image_name(self, path: Path) -> str:
        """Returns the name of the disk at a path."""
        return f"{path.parent.name}/{path.name}"

    def _volume(
        self, path: Path, name: str, content: str, format: str, vmid: int | None, parent: str = ""
    ) -> list[Volume]:
        """Returns a list with the ``Volume`` for a regular file. For any other path, the list is empty.

        Only a guest's disk has its virtual size. Terraform compares the size of any other file with the
        length of its URL, and replaces the file and its VMs if the two differ.
        """
        try:
            stat = path.stat()
            size = (
                disk_files.virtual_size(path, format, stat.st_size) if content == "images" else stat.st_size
            )
        except OSError:
            return []
        if not path.is_file():
            return []
        used, ctime = stat.st_blocks * 512, int(stat.st_mtime)
        return [
            Volume(
                volid=f"{self.id}:{name}",
                content=content,
                format=format,
                size=size,
                used=used,
                vmid=vmid,
                ctime=ctime,
                parent=f"{self.id}:{parent}" if parent else None,
                **attributes.read(path, content, stat),
            )
        ]


def _fails_to_stat(path: Path) -> bool:
    """Returns whether a folder has an entry about which it can tell nothing, as after a disk's error."""
    try:
        path.stat()
    except OSError as error:
        return not isinstance(error, FileNotFoundError)
    return False


def _parse_content_dirs(entry: StorageEntry) -> Mapping[str, str]:
    """Parses the setting ``content-dirs`` into a mapping from content type to folder.

    Raises ``ValueError`` for an unknown content type, and for a folder outside the storage.
    """
    text = entry.options.get("content-dirs", "")
    folders = property_string.parse(text) if text else {}
    for content, folder in folders.items():
        if content not in DirectoryStorage.supported_content:
            raise ValueError(f"'{content}' is not a content type")
        if folder.startswith("/") or ".." in folder.split("/"):
            raise ValueError(f"'{folder}' is not a directory below '{entry.path}'")
    return folders
