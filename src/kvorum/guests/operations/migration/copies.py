"""Defines the interface through which a migration uses replicated disks.

If replication has already copied a guest's disks to the target, the migration sends only the changes.
``kvorum.replication`` implements the service ``Copies``.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import GuestError
from kvorum.core.keep.permit import NOTHING, Permit
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.disk_ids import Ids
from kvorum.guests.model.snapshot_tree import Snapshot
from kvorum.guests.operations.migration.request import Request, Seeds
from kvorum.guests.operations.volumes.unfinished import Departure
from kvorum.guests.qemu.sync_nodes import Endpoint
from kvorum.store import Edit, File


@dataclass(frozen=True, slots=True)
class Copy:
    """The replica of a guest's disks that already exists on the target node of a migration."""

    job: str
    """The replication job that maintains the copies."""
    volumes: Mapping[str, str]
    """Maps the key of each replicated disk to the id of its volume on the target."""
    record: str
    """The name of the dirty bitmap that records the guest's writes since the replica was last updated."""
    use_count: int
    """The number of operations that had used the guest's disks by the time the replica was last updated.

    Before a stopped guest migrates, ``Copies.is_current`` compares this number with the current count. The
    migration itself is one more use. Any further use may have changed the disks.
    """


@dataclass(frozen=True, slots=True)
class Protection:
    """What a migration to a job's target does with the guest's old disks and its restore points.

    The job's restore points are snapshots inside volumes, so they stay on their nodes. Those on the target
    become snapshots of the guest. Those that the guest has as snapshots become restore points again.
    """

    job: str
    """Is empty if no job gets the old disks. They then stay only for the points in ``staying``."""
    ids: Mapping[str, str] = field(default_factory=dict)
    """The id of each replicated disk (``disk_ids``), by key."""
    arriving: Sequence[Snapshot] = ()
    """The restore points that become snapshots. They name the guest's disks on the source."""
    seeds: Seeds = field(default_factory=dict)
    """The states of the EFI disk and the TPM that ``arriving`` needs."""
    staying: Sequence[str] = ()
    """The snapshots that become restore points, the oldest first."""
    permit: Permit = NOTHING
    """Covers the snapshots that leave the guest's configuration: those ``staying``, and the expired ones."""
    extra: bool = False
    """As in ``Departure``."""
    point: str = ""
    """The id of the restore point that the old disks get."""
    bitmap: str = ""
    """The name of the dirty bitmap with which a run can build on that restore point."""
    unseeded: Sequence[Snapshot] = ()
    """Replaces ``arriving`` if the target can't copy the ``seeds``. It names their volumes in the replica."""


class LeavesSync(GuestError):
    """A migration can't keep its guest in sync. The message is a clause that says why."""


class Turn(ABC):
    """The source's part of a live migration to a replica that is in sync, and that stays in sync.

    The guest's disks on the source become the new replica. The methods are called in the order below, and
    raise ``KvorumError``.
    """

    copy: Copy
    """The replica, which needs nothing."""

    @abstractmethod
    async def serve(
        self, config: GuestConfig, sizes: Mapping[str, int], key: str
    ) -> tuple[Endpoint, list[str]]:
        """Serve the new replica of the disks in ``sizes`` with the TLS key ``key``. It takes no write yet.

        Also returns the disks that can't have restore points. Their exports are new, empty volumes, which the
        caller must fill.
        """

    @abstractmethod
    def check(self) -> None:
        """Raise ``LeavesSync`` if the guest has left sync, so that the commit would fail."""

    @abstractmethod
    async def end_copies(self) -> None:
        """Let the new volumes, which are complete, take no more writes."""

    @abstractmethod
    def promote(
        self, edit: Edit, file: File, moved: GuestConfig, ids: Ids | None, epoch: int | None, permit: Permit
    ) -> None:
        """Like ``Copies.promote``. The commit also records that the new replica is in sync."""

    @abstractmethod
    async def keep(self, left: Departure) -> None:
        """Give the new replica its record and a restore point, after the commit."""

    @abstractmethod
    async def activate(self) -> None:
        """Let the new replica take writes. This fails while the guest's old QEMU has locked an image."""

    @abstractmethod
    async def undo(self) -> None:
        """Remove what ``serve`` has made. The commit must be impossible."""


class Copies(ABC):
    """The service that lets a migration use the replicas of a guest's disks on other nodes."""

    @abstractmethod
    async def turn(self, vmid: int, target: str, log: TaskLog) -> Turn | None:
        """Plan a live migration in sync. Returns ``None`` if no synchronous job leads to ``target``.

        A guest that is not in sync first gets a run. Raises ``LeavesSync`` if it can't migrate in sync.
        """

    @abstractmethod
    async def hand_to_guest(self, vmid: int) -> None:
        """On the target, after the commit of a ``Turn``: close the replica, whose volumes the guest gets.

        The call can be repeated. Raises ``KvorumError``.
        """

    @abstractmethod
    async def renew(self, vmid: int, target: str, log: TaskLog) -> Copy | None:
        """Replicate the guest's latest changes to the node ``target``, and return the updated copy.

        Returns ``None`` if that node has no copy of the guest, or if the update fails.
        """

    @abstractmethod
    async def is_current(self, vmid: int, copy: Copy) -> bool:
        """Returns whether the migration can build on ``copy`` instead of sending whole disks.

        That depends on what has happened since ``renew`` returned ``copy``. If the guest is running, the
        dirty bitmap ``copy.record`` must cover every change since then. If the guest is stopped, the
        migration must be the only operation that has used the disks since then.

        The caller must hold the guest (``Gate.hold``).
        """

    @abstractmethod
    async def with_snapshots(self, config: GuestConfig, copy: Copy) -> dict[str, str]:
        """Maps each volume whose snapshots are all on the target to its copy. Raises ``KvorumError``."""

    @abstractmethod
    async def name(
        self, config: GuestConfig, copy: Copy, keys: Collection[str], log: TaskLog
    ) -> dict[str, str]:
        """Give the copies of the disks ``keys`` the names of these disks, and return their volumes by key.

        The guest must have the lock ``migrate``. If the migration fails, the target takes the names back.
        Raises ``KvorumError``.
        """

    @abstractmethod
    async def begin(self, vmid: int, target: str, copy: Copy | None) -> int | None:
        """Stop all replication runs of a guest that is about to move, and return the epoch for ``promote``.

        Raises ``KvorumError``.
        """

    @abstractmethod
    def promote(
        self,
        edit: Edit,
        file: File,
        moved: GuestConfig,
        target: str,
        ids: Ids | None,
        epoch: int | None,
        permit: Permit,
    ) -> None:
        """Add a migration's commit to ``edit``. Raises ``KvorumError`` if the guest must stay.

        The commit replaces the configuration ``file`` with ``moved`` on the target, and makes the disks there
        the guest's primary copy. They get these ``ids``. ``permit`` must cover the snapshots that go.
        """

    @abstractmethod
    def staying(self, config: GuestConfig, target: str) -> Collection[str]:
        """Returns the restore points in a guest's disks that stay on this node, in the new replica."""

    @abstractmethod
    async def protection(
        self, config: GuestConfig, request: Request, target: str, log: TaskLog
    ) -> Protection | None:
        """Plan how a migration keeps the guest protected, and log which restore points it can't keep.

        Returns ``None`` if no job replicates the guest to ``target``. The caller must hold the guest.
        Raises ``KvorumError``.
        """

    @abstractmethod
    async def keep(self, vmid: int, target: str, left: Departure) -> str:
        """Keep the old disks of a guest that has migrated to ``target`` as its replica, with its snapshots.

        Returns "" if it did, or else why no such replica is needed. Raises ``KvorumError``. After an error or
        a power cut, the call can be repeated.
        """

    @abstractmethod
    async def doubt(self, vmid: int) -> str:
        """Returns why old disks may be a guest's last copy, or "" if its node confirms its own disks."""
