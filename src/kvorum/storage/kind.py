"""Defines ``StorageKind``, the part of the interface that every kind of storage implements.

The package ``roles`` has the other parts. ``kinds/__init__.py`` says how to add a kind.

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
import contextlib
import secrets
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Coroutine, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Protocol, Self, final

from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.problems import Problem
from kvorum.core.reconciler import until
from kvorum.storage import own_mounts
from kvorum.storage.entry import KindDeclaration, StorageEntry
from kvorum.storage.errors import NoVolume, StorageError
from kvorum.storage.images import formats
from kvorum.storage.images.formats import Head, Holds
from kvorum.storage.model import (
    Capabilities,
    InvalidSetting,
    StorageStatus,
    Volume,
)
from kvorum.storage.mounts import Mounts
from kvorum.storage.opened import OpenVolumes
from kvorum.storage.postponed import PostponedRemovals
from kvorum.storage.space import Need

_TURN_S = 60.0
_RETRY_S = 0.2
type OnReserve = Callable[[VolumeId | None], None]
"""A callback that receives a volume's id just before the volume is created, so the id can be saved.

If another operation creates that volume first, the callback is called again with ``None``. It must then
forget the id. If it raises ``NameInUse``, the storage tries the next number. The callback runs in a thread
and may block.
"""
type CheckMount = Callable[[StorageEntry, Path], None]
"""Raises ``StorageError`` if the mount that holds a storage's local path is missing. It blocks."""


def ignore_reservation(volume: VolumeId | None) -> None:
    """Does nothing. This is the default ``OnReserve`` callback, for callers that keep no record."""


class Leases(Protocol):
    """The methods of the cluster's store with which nodes take turns."""

    @property
    def node(self) -> str: ...
    async def hold(self, name: str, owner: str, seconds: float) -> float: ...
    async def release_lease(self, name: str, owner: str) -> None: ...


@contextlib.asynccontextmanager
async def cluster_turn(leases: Leases, name: str, when_busy: str) -> AsyncIterator[None]:
    """Hold a lease for work of less than a minute. Raises ``KvorumError``, with ``when_busy`` if in vain."""
    owner = f"{leases.node}:{secrets.token_hex(4)}"

    async def acquire() -> float | None:
        with contextlib.suppress(Conflict):
            return await leases.hold(name, owner, _TURN_S)
        return None

    try:
        await until(acquire, every_s=_RETRY_S, within_s=2 * _TURN_S)  # no event signals a free lease
    except TimeoutError:
        raise StorageError(when_busy) from None
    try:
        yield
    finally:
        with contextlib.suppress(KvorumError):  # it expires
            await leases.release_lease(name, owner)


class Probes(Protocol):
    """The methods of ``Storages`` that ask a storage with a deadline."""

    async def status(self, storage: str, deadline_s: float) -> StorageStatus | None: ...
    async def content(self, storage: str, vmid: int | None, content: Sequence[str]) -> list[Volume]: ...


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
    postponed: PostponedRemovals
    guests_dir: Path = Path("/run/qemu-server")
    """A folder in memory that guests' users may enter."""
    text_of: Callable[[str], str] = lambda path: ""
    """Returns the text of a file in /etc/pve, or "" if there is none."""
    names_in: Callable[[str], Sequence[str]] = lambda path: ()
    """Returns the names in a folder of /etc/pve."""
    drives: Callable[[], frozenset[str]] = frozenset
    """Returns the paths of the devices and LUNs that are VMs' drives."""
    check_mount: CheckMount = own_mounts.check_setting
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
    reports_used: ClassVar[bool] = True
    """Whether the listed volumes have ``Volume.used``."""
    command_deadline_s: ClassVar[float] = 0.0
    """How long one of the kind's commands may take on a busy storage. Opening a volume may take as long."""
    check_name: ClassVar[str] = ""
    """The check in ``problems.CHECKS`` that calls ``problems``."""
    cluster_noun: ClassVar[str] = ""
    """What the storage's servers are called, if they may run on the nodes. An update asks ``fragility``."""

    @classmethod
    def of(cls, kind: StorageKind) -> Self:
        """Returns a storage in the role ``cls``. Raises ``StorageError`` if it lacks that role."""
        if not isinstance(kind, cls):
            raise cls.refusal(kind)
        return kind

    @classmethod
    def refusal(cls, kind: StorageKind) -> StorageError:
        """Returns the error for a storage that lacks the role ``cls``."""
        return kind._no_disks()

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

    async def problems(self, node: str, probes: Probes) -> list[Problem]:
        """Returns the entries for the list of problems that only this kind knows. Raises ``KvorumError``."""
        return []

    def write_ports(self) -> tuple[int, ...]:
        """Returns the TCP ports through which all of this node's writes to a shared storage go.

        HA's pause mutes them. Raises ``StorageError`` with a clause if a write might take another way.
        Asks no server. ``test_pause_on_nas.py`` must prove each kind.
        """
        raise StorageError(f"it has the type {self.type}")

    async def fragility(self) -> str:
        """Returns why the storage can't spare one of its servers now, or "". Raises ``KvorumError``."""
        return ""

    async def run_with_watchdog[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Await ``work`` and return its result. Use this when an external program accesses the storage.

        If the storage's server stops answering, this method cancels the work and raises ``StorageError``.
        """
        return await work

    async def access[T](self, function: Callable[..., T], *arguments: object) -> T:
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

    def _no_disks(self) -> StorageError:
        return StorageError(f"storage '{self.id}' only keeps backups made by vzdump; choose another storage")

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

    @final
    async def free(self, volume: VolumeId, permit: Permit) -> bool:
        """Remove a volume and its snapshots. Returns whether the volume existed.

        Raises ``StorageError`` if linked clones depend on the volume, or if a local QEMU is using the volume.
        """
        permit.check(Thing.of_volume(volume))
        return await self._free(volume)

    @abstractmethod
    async def _free(self, volume: VolumeId) -> bool:
        """Implements ``free``. A kind calls this itself only for a volume that it has failed to create."""

    @abstractmethod
    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        """Returns the storage's volumes, sorted by id. Blocks, so call it in a thread.

        ``vmid`` limits the list to one guest, and ``content`` limits it to the given types of content.
        """

    async def snapshot_bytes(self, disks: Sequence[Volume]) -> Mapping[str, int]:
        """Returns how much of each listed disk's ``used`` only its snapshots hold, by the disk's id.

        Leaves out the disks for which that is unknown. Raises ``StorageError``.
        """
        return {}

    async def details(self, listed: Volume) -> Volume:
        """Returns a volume with what its list leaves out, such as long notes. Raises ``StorageError``."""
        return listed

    @abstractmethod
    async def size(self, volume: VolumeId) -> int:
        """Returns the size of a volume as the guest sees it, in bytes.

        Raises ``StorageError`` if the volume does not exist.
        """

    async def exists(self, volume: VolumeId) -> bool:
        """Returns whether a volume exists, even if it is not open. Raises ``StorageError``."""
        try:
            await self.size(volume)
        except NoVolume:
            return False
        return True

    def devices_blocking(self, content: str) -> set[str]:
        """Names the devices of a type of content, as far as they are known (see ``host/backing.py``)."""
        return set()

    @abstractmethod
    def status_blocking(self) -> StorageStatus:
        """Returns the free and used space. Call it in a thread. Raises ``StorageError`` or ``OSError``."""
