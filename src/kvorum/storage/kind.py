"""Defines ``StorageKind``, the interface that every kind of storage implements.

To add a kind, write a subclass and list it in ``kinds.registry``. CONTRIBUTING.md has all steps.
The module ``model`` defines the values that a kind works with:

- ``Capabilities`` and ``SnapshotBy`` say what a storage can do, so that callers don't depend on its kind.
- ``Volume`` describes a volume, and ``Verification`` describes the last restore test of a backup.
- ``StorageStatus`` holds the free and used space.
- ``Source`` tells qemu-img where to read a volume.
- ``Setting`` declares a setting in storage.cfg, and ``InvalidSetting`` reports an error in one.
- ``snapshot_name`` checks the name of a new snapshot.

A method that accesses the storage may take a long time, and hangs if the storage hangs. Callers must
therefore set deadlines.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Hashable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Protocol, Self, TypeAlias, TypeVar

from kvorum.core.ids import VolumeId
from kvorum.storage.claims import Claim
from kvorum.storage.entry import KindDeclaration, StorageEntry
from kvorum.storage.errors import StorageError
from kvorum.storage.images import formats
from kvorum.storage.images.formats import Head, Holds
from kvorum.storage.images.operations import Progress
from kvorum.storage.model import (
    Capabilities,
    InvalidSetting,
    Part,
    Source,
    StorageStatus,
    Verification,
    Volume,
)
from kvorum.storage.mounts import Mounts
from kvorum.storage.opened import OpenVolumes
from kvorum.storage.space import Need

T = TypeVar("T")
OnReserve: TypeAlias = Callable[[VolumeId | None], None]
"""A callback that receives a volume's id just before the volume is created, so the id can be saved.

If another operation creates that volume first, the callback is called again with ``None``. It must then
forget the id. The callback runs in a thread and may block.
"""


def ignore_reservation(volume: VolumeId | None) -> None:
    """Does nothing. This is the default ``OnReserve`` callback, for callers that keep no record."""


class Leases(Protocol):
    """The methods of the cluster's store with which nodes take turns."""

    @property
    def node(self) -> str: ...
    async def hold(self, name: str, owner: str, seconds: float) -> float: ...
    async def release_lease(self, name: str, owner: str) -> None: ...


@dataclass(frozen=True, slots=True)
class NodeResources:
    """What a storage gets from this node when the storage is opened."""

    password: Callable[[str, str], str]
    """``password(storage_id, setting_name)`` returns a stored secret, or "" if the secret is not set."""
    state_dir: Path
    """The local directory in which this node keeps its own state."""
    mounts: Mounts
    opened: OpenVolumes
    leases: Leases
    storage: Callable[[str], StorageKind]
    """Returns another storage of this node, by its id."""
    guests_dir: Path = Path("/run/qemu-server")
    """A folder in memory that guests' users may enter."""
    text_of: Callable[[str], str] = lambda path: ""
    """Returns the text of a file in /etc/pve, or "" if there is none."""
    names_in: Callable[[str], Sequence[str]] = lambda path: ()
    """Returns the names in a folder of /etc/pve."""
    drives: Callable[[], frozenset[str]] = frozenset
    """Returns the paths of the devices and LUNs that are VMs' drives."""
    cache: dict[str, Hashable] = field(default_factory=dict)
    """Maps a storage's id to a reusable object, such as a connection.

    Replacing an object makes the node forget that storage's last known status.
    """


class StorageKind(KindDeclaration, ABC):
    """The base class for each kind of storage, such as ``dir`` or ``nfs``.

    An instance is one storage on this node. Class attributes and class methods describe the kind itself.
    Other modules should rely on this description instead of the kind's name.
    """

    type: ClassVar[str]
    """The name of the kind in storage.cfg."""
    supported_content: ClassVar[tuple[str, ...]]
    """The types of content that the kind supports."""
    command_deadline_s: ClassVar[float] = 0.0
    """How long one of the kind's commands may take on a busy storage. Opening a volume may take as long."""

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        """Checks the settings specific to this kind; returns the first error or ``None``. Does no I/O."""
        return None

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        """Returns the storage that ``entry`` describes. The entry must be valid.

        This method does not access the storage. Raises ``StorageError``.
        """
        return cls(entry)

    @classmethod
    async def try_secrets(
        cls, entry: StorageEntry, resources: NodeResources, secrets: Mapping[str, str], *, is_new: bool
    ) -> None:
        """Test new secrets before they are saved. Raises ``StorageError`` if the storage rejects them.

        ``is_new`` means that the storage is being added.
        """
        return

    @classmethod
    def release_others(cls, entries: Sequence[StorageEntry], resources: NodeResources) -> None:
        """Remove what this node keeps for storages of this kind that are not in ``entries``. This blocks."""
        return

    @classmethod
    def typical_capabilities(cls) -> Capabilities:
        """Returns the capabilities of a storage that has only the examples of its required settings."""
        options = {each.key: each.example for each in cls.settings if each.required}
        unopened = cls.__new__(cls)
        unopened.entry = StorageEntry(cls.type, "example", options, cls)
        return unopened.capabilities

    def __init__(self, entry: StorageEntry) -> None:
        self.entry = entry

    @property
    def id(self) -> str:
        """The name of the storage."""
        return self.entry.id

    @property
    def timeout_message(self) -> str:
        """The error message to show if this storage does not answer, or "" to use a generic message."""
        return ""

    @property
    @abstractmethod
    def capabilities(self) -> Capabilities:
        """The capabilities of this storage. They may depend only on ``entry``."""

    async def set_up(self) -> None:
        """Prepare ``entry.base`` for a storage that is being added. Raises ``StorageError``."""
        return

    @abstractmethod
    async def activate(self) -> None:
        """Make the storage usable on this node. Raises ``StorageError`` if it is not available."""

    async def prepare_test(self) -> Callable[[], None]:
        """Returns a blocking function that undoes the coming ``activate``, such as its login to a server.

        It is called if a new storage is not saved after its test. Mounts and ``cache`` need no undoing.
        """
        return lambda: None

    # Only ``OpenVolumes`` calls the next three methods. A kind that keeps files needs none of them.

    async def activate_volume(self, volume: VolumeId) -> None:
        """Make a volume usable at its ``path``, for instance by waiting for its device.

        This is called for each new user, so the volume may be active already. During a migration, the volume
        is also active on another node. A missing volume is no error. Raises ``StorageError``.
        """
        return

    async def deactivate_volume(self, volume: VolumeId) -> None:
        """Undo ``activate_volume`` after the last user has closed the volume. Raises ``StorageError``.

        The volume may be inactive already, or missing.
        """
        return

    async def active_volumes(self) -> tuple[VolumeId, ...]:
        """Returns the volumes that ``deactivate_volume`` would deactivate on this node."""
        return ()

    # A kind whose volumes have no file (``protocol.has_file``) implements the next three methods. The volume
    # must be open, and closing it undoes what they have made on this node.

    async def path_for_guest(self, volume: VolumeId, vmid: int, give: Callable[[Path], None]) -> Path:
        """Returns the path at which a guest's QEMU opens a volume. Raises ``StorageError``.

        ``give`` blocks, and makes the guest's user the owner of a file.
        """
        await asyncio.to_thread(give, path := self.path(volume))
        return path

    async def take_from_guest(self, volume: VolumeId, vmid: int) -> None:
        """End the access that ``path_for_guest`` has given to another guest than the volume's owner."""
        return

    async def open_file(self, volume: VolumeId, vmid: int) -> tuple[Path, int]:
        """Returns a file with a guest's volume, and the pid of the process that serves the file, or 0."""
        return self.path(volume), 0

    # A shared storage that can lock a dead node's programs out implements the next two methods.

    async def record_users(self, volumes: Sequence[VolumeId]) -> None:
        """Note who has these volumes open. Call this before a guest uses them. Raises ``StorageError``."""
        return

    async def cut_off_users(self, volumes: Sequence[VolumeId]) -> tuple[str, ...]:
        """Lock out whoever has or had these volumes open, and return their names. Raises ``StorageError``."""
        return ()

    async def run_with_watchdog(self, work: Coroutine[Any, Any, T]) -> T:
        """Await ``work`` and return its result. Use this when an external program accesses the storage.

        If the storage's server stops answering, this method cancels the work and raises ``StorageError``.
        """
        return await work

    async def access(self, function: Callable[..., T], *arguments: object) -> T:
        """Call a blocking function that accesses this storage's files, and pass on the result or exception.

        Define the function at module level, because it may run in another process. Raises ``StorageError`` if
        the storage does not answer.
        """
        return await asyncio.to_thread(function, *arguments)

    def path(self, volume: VolumeId) -> Path:
        """Returns the path that a volume has while it is open. Does no I/O.

        Only this package may call this method. Other code opens the volume (``Volumes``) or calls ``file``.
        Raises ``StorageError`` for an invalid name.
        """
        raise self._no_disks()

    def file(self, volume: VolumeId) -> Path:
        """Returns the path of a volume that is a plain file, such as a snippet or a backup. Does no I/O.

        Raises ``StorageError`` for an invalid name, or if the storage lacks ``Capabilities.files``.
        """
        path = self.path(volume)
        if not self.capabilities.files:
            raise StorageError(f"'{volume}' is not a file, because a {self.type} storage keeps only disks")
        return path

    async def lock_path(self, volume: VolumeId) -> Path:
        """Returns the path through which a volume's locks reach other nodes. Raises ``StorageError``."""
        return self.path(volume)

    def location(self, volume: VolumeId) -> str:
        """Returns a volume's location for display. Unlike ``path``, this also works if it is no file."""
        return str(self.path(volume))

    def identity(self, volume: VolumeId) -> str:
        """Returns a text that is the same for all storages that lead to this volume. Does no I/O."""
        return self.location(volume)

    @abstractmethod
    def format(self, volume: VolumeId) -> str:
        """Returns the image format of a volume, which is derived from the volume's name."""

    async def head(self, volume: VolumeId, holds: Holds) -> Head | None:
        """Returns the beginning of an open volume, or ``None`` if it is missing. Raises ``StorageError``."""
        return await self.access(formats.read_head, self.path(volume), self.format(volume), holds)

    async def check_format(self, volume: VolumeId, holds: Holds = Holds.DISK) -> None:
        """Raise ``UnknownContent`` if no program may write to an open volume; see ``images.formats``."""
        format = self.format(volume)
        if formats.is_examined(format, holds) and (head := await self.head(volume, holds)):
            backing_file = self._backing_file(volume, head.image.backing_file) if head.image else ""
            formats.check(str(volume), head, format, holds, backing_file)

    def _backing_file(self, volume: VolumeId, found: str) -> str:
        """Returns the backing file that a qcow2 image should have. Its header names ``found``."""
        return ""

    # Disks. ``DiskStorage`` implements these methods, and every other kind refuses them.

    def _no_disks(self) -> StorageError:
        return StorageError(f"storage '{self.id}' only keeps backups made by vzdump; choose another storage")

    def volume_for(self, vmid: int, stem: str, format: str) -> VolumeId:
        """Returns the id that ``allocate`` gives to a disk with the name ``stem``. Does no I/O."""
        raise self._no_disks()

    async def exists(self, volume: VolumeId) -> bool:
        """Returns whether a disk exists, even if it is not open. Raises ``StorageError``."""
        raise self._no_disks()

    def check_new(self, format: str | None = None, content: str = "images") -> str:
        """Returns the format for a new image: ``format`` if given, else the storage's default. Does no I/O.

        Raises ``StorageError`` if the storage does not allow ``content``, or does not support the format.
        """
        raise self._no_disks()

    @property
    def is_sparse(self) -> bool:
        """Whether a new disk takes space only for the data that is written to it."""
        preallocation = self.entry.options.get("preallocation", "off")
        return self.capabilities.thin and preallocation in ("off", "metadata")

    def need(self, size_bytes: int, data_bytes: int, *, replaces: bool = False) -> Need:
        """Returns the space for a new disk of ``size_bytes``, which gets ``data_bytes`` of data. Does no I/O.

        ``data_bytes`` is 0 if the amount is unknown. For ``replaces``, see ``Need``.
        """
        return Need(self.id, data_bytes if self.is_sparse else size_bytes, self.is_sparse, replaces)

    async def device_data_bytes(self, volume: VolumeId) -> int:
        """Returns the allocated data of an open volume that is a block device, or 0 if that is unknown."""
        return 0

    async def allocate(
        self,
        vmid: int,
        size_bytes: int,
        format: str | None = None,
        name: str | None = None,
        on_reserve: OnReserve = ignore_reservation,
    ) -> VolumeId:
        """Create an empty volume for a guest.

        If no ``name`` is given, the volume is named with the first free disk number. Raises ``StorageError``
        if the name is in use, and ``NoSpace`` if there is not enough space.
        """
        raise self._no_disks()

    @abstractmethod
    async def free(self, volume: VolumeId) -> bool:
        """Remove a volume and its snapshots. Returns whether the volume existed.

        Raises ``StorageError`` if linked clones depend on the volume, or if a local QEMU is using the volume.
        """

    async def reclaim(self, log: Callable[[str], None]) -> None:  # most kinds need only free()
        """Free the space of removed backups. Raises ``StorageError``.

        This method may take a long time. When removing several backups, call it only once, at the end.
        """

    def reassigned_name(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        """Returns the id that a volume gets when it is reassigned to guest ``vmid``.

        A non-empty ``rest`` replaces the end of the name, such as ``disk-3`` in ``vm-100-disk-3``. Raises
        ``StorageError`` for a template's disk, because a new name could break linked clones.
        """
        raise StorageError(f"storage '{self.id}' can't reassign '{volume}' to another guest")

    async def hand_over(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        """Reassign a volume to another guest, and return the volume's new id (see ``reassigned_name``).

        An interrupted call can be repeated, even if the volume already has its new id. Raises
        ``StorageError`` if the volume is missing, or if another volume has the new id.
        """
        raise StorageError(f"storage '{self.id}' can't reassign '{volume}' to another guest")

    # Snapshots, for the volumes that ``Capabilities.snapshots_of`` allows. An interrupted rollback or removal
    # can be repeated.

    async def snapshot(self, volume: VolumeId, name: str) -> None:
        """Create a snapshot of a volume. If a guest is using the volume, follow the rules in ``SnapshotBy``.

        Raises ``StorageError`` on failure, or if the snapshot already exists.
        """
        raise self._no_snapshots(volume)

    async def check_rollback(self, volume: VolumeId, name: str) -> None:
        """Check that a volume can be rolled back to a snapshot. Raises ``StorageError`` with the reason."""
        if name not in await self.snapshots(volume):
            raise StorageError(f"'{volume}' has no snapshot '{name}'")

    async def rollback(self, volume: VolumeId, name: str) -> None:
        """Restore the content and size of a volume from a snapshot. The snapshot is kept.

        The volume must not be in use. Raises ``StorageError`` in the same cases as ``check_rollback``.
        """
        raise self._no_snapshots(volume)

    async def delete_snapshot(self, volume: VolumeId, name: str) -> bool:
        """Delete a snapshot, and return whether it existed.

        If a guest is using the volume, follow the rules in ``SnapshotBy``.
        """
        raise self._no_snapshots(volume)

    async def snapshots(self, volume: VolumeId) -> frozenset[str]:
        """Returns the names of a volume's snapshots. This works even while the volume is in use."""
        raise self._no_snapshots(volume)

    async def own_claims(self, volume: VolumeId) -> Sequence[Claim]:
        """Returns the reasons to keep a disk that only the storage knows, apart from its linked clones."""
        return ()

    async def is_marked(self, volume: VolumeId) -> bool:
        """Returns whether a disk has the mark that Kvorum gives to the disks that it makes, since 0.4.

        The mark is stored with the disk, and survives a rename and a rollback. Raises ``StorageError``.
        """
        return False

    def _no_snapshots(self, volume: VolumeId) -> StorageError:
        formats = ", ".join(sorted(self.capabilities.snapshots)) or "none"
        return StorageError(
            f"storage '{self.id}' can't create snapshots of '{volume}' (format {self.format(volume)}); "
            f"formats with snapshots there: {formats}"
        )

    # Bases and linked clones, for the formats in ``Capabilities.clones``

    def parent(self, volume: VolumeId) -> VolumeId | None:
        """Returns the base named in a linked clone's id, or ``None`` for other volumes. Does no I/O."""
        return None

    def backing_volume(self, volume: VolumeId) -> VolumeId | None:
        """Returns the base that QEMU opens together with a linked clone, or ``None``. Does no I/O."""
        return self.parent(volume) if self.format(volume) == "qcow2" else None

    def name_as_base(self, volume: VolumeId) -> VolumeId:
        """Returns the id that ``make_base`` gives to a volume. Raises ``StorageError``."""
        raise StorageError(f"storage '{self.id}' can't convert '{volume}' to a template disk")

    async def make_base(self, volume: VolumeId) -> VolumeId:
        """Turn a volume into a base, the read-only disk of a template. Returns its new id.

        The volume must not be in use. If it is already a base, it keeps its id. Raises ``StorageError`` for a
        linked clone.
        """
        raise StorageError(f"storage '{self.id}' can't convert '{volume}' to a template disk")

    async def clone(
        self, volume: VolumeId, snapshot: str | None, vmid: int, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        """Create a linked clone of a base, or of a snapshot if the storage supports that.

        Raises ``StorageError`` if the clone can't be made. After an error or a cancellation, no new volume
        remains.
        """
        raise StorageError(f"storage '{self.id}' can't make linked clones of '{volume}'")

    async def clones(self, volume: VolumeId) -> tuple[VolumeId, ...]:
        """Returns the linked clones that depend on a volume or on one of its snapshots.

        ``free`` refuses to remove a volume that has such clones.
        """
        return ()

    def reading(self, volume: VolumeId, snapshot: str | None = None) -> AbstractAsyncContextManager[Source]:
        """Yields the ``Source`` from which to copy a volume or its snapshot.

        The volume must be open (``Volumes.reading``). To copy the volume itself, the caller must prevent
        writes until the copy ends. Raises ``StorageError``, for example if the image refers to an
        unexpected backing file or data file.
        """
        raise StorageError(f"storage '{self.id}' can't copy '{volume}'")

    async def annotate(self, volume: VolumeId, notes: str | None, protected: bool | None) -> None:
        """Set the notes and the protection of a backup.

        ``None`` leaves an attribute unchanged, and an empty string removes the notes. Raises ``StorageError``
        if the volume is not a backup.
        """
        raise StorageError(f"storage '{self.id}' does not support notes or protection for '{volume}'")

    async def save_verification(self, volume: VolumeId, verification: Verification) -> None:
        """Store the result of a backup's restore test. Raises ``StorageError``."""
        raise StorageError(f"storage '{self.id}' does not support results of restore tests for '{volume}'")

    @abstractmethod
    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        """Returns the storage's volumes, sorted by id. Blocks, so call it in a thread.

        ``vmid`` limits the list to one guest, and ``content`` limits it to the given types of content.
        """

    def owners_blocking(self) -> frozenset[int]:
        """Returns the guest ids that have disks here. Every node calls this often, so it must be cheap."""
        return frozenset()

    async def details(self, listed: Volume) -> Volume:
        """Returns a volume with what its list leaves out, such as long notes. Raises ``StorageError``."""
        return listed

    @abstractmethod
    async def size(self, volume: VolumeId) -> int:
        """Returns the size of a volume as the guest sees it, in bytes.

        Raises ``StorageError`` if the volume does not exist.
        """

    async def grow(self, volume: VolumeId, size_bytes: int) -> None:
        """Enlarge a volume that is not in use.

        Raises ``StorageError`` on failure, or if the volume is already larger than ``size_bytes``.
        """
        raise self._no_disks()

    async def before_growing(self, volume: VolumeId, size_bytes: int) -> None:
        """Prepare a volume that a running QEMU is about to enlarge. Not needed for files."""
        return

    @abstractmethod
    def status_blocking(self) -> StorageStatus:
        """Returns the free and used space. Call it in a thread. Raises ``StorageError`` or ``OSError``."""

    async def import_disk(
        self,
        vmid: int,
        source: Path | Part,
        format: str | None = None,
        progress: Progress = lambda fraction: None,
        on_reserve: OnReserve = ignore_reservation,
        rate_bytes_s: int = 0,
    ) -> VolumeId:
        """Copy a disk image to a new volume of a guest, and return the volume's id.

        ``rate_bytes_s`` limits the speed of the copy; 0 means no limit. If the source is not an importable
        image, raises ``NotADiskImage`` before anything is written. After an error or a cancellation, no new
        volume remains.
        """
        raise self._no_disks()
