"""Has what the restores of both types of guests share. ``kvorum.backup`` implements the service for VMs."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from kvorum.api.declaration import Context, Work
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import GuestConfig
from kvorum.storage import Storages, identities
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.host import programs
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.kinds.directory.attributes import identity_path
from kvorum.storage.names import content
from kvorum.storage.prune import parse_backup_name
from kvorum.storage.rights import find_backup, require_backup

IDENTITY_DEADLINE_S = 60.0
LIVE_RESTORE = "Start the VM at once from the backup, and restore its disks while it runs."
UNIQUE = (
    "Give the restored guest new MAC addresses, and a VM a new UUID. By default, it gets them if another "
    "guest has the backup's, and then also loses 'onboot' and its fixed IP addresses. 0 keeps everything."
)
ARCHIVE_NODE = "The node that has the backup, if that is on another node's local storage."


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """The options for restoring a guest from a backup."""

    vmid: int
    archive: str
    """The backup's volume id. Root may also give the path of a file."""
    storage: str = ""
    """The storage for all restored disks. If empty, each disk is restored to its original storage."""
    unique: bool | None = None
    """Whether the guest gets new MAC addresses and a new UUID. By default, ``beside.decided`` says."""
    force: bool = False
    """Whether to overwrite an existing guest."""
    start: bool = False
    live: bool = False
    """Whether the guest starts at once and runs while its disks are still being restored."""
    pool: str = ""
    rate_kib_s: int | None = None
    changes: Mapping[str, str] | None = None
    """Settings that replace those of the backup."""
    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The plain text of a ``cipassword`` in ``changes``, by its hash."""
    archive_node: str = ""
    """The node that has the backup. If empty, the restoring node has it."""
    shutdown: bool = False
    """Whether to shut down the guest that is overwritten."""
    keeps_present: bool = False
    """Whether the overwritten guest gets a snapshot that undoes the restore."""
    keeps_snapshots: bool = False
    """Whether the overwritten guest keeps its snapshots. ``keeps_present`` needs that."""
    keeps_disks: bool = False
    """Whether the overwritten guest's disks stay as unused ones, because no snapshot can keep them."""
    is_planned: bool = False
    """Whether a plan has decided these three. Otherwise ``undo.for_restore`` does."""
    skips_damage: bool = False
    """Whether the pieces of a VM's backup that can't be read become zeros."""
    is_beside: bool = False
    """Whether another guest has the backup's addresses."""

    @property
    def frees_disks(self) -> bool:
        """Whether the overwritten guest's disks give their space back if it is short."""
        return not (self.keeps_disks or (self.keeps_present and self.is_planned))

    def gives_template(self, present: GuestConfig | None) -> bool:
        """Returns whether a template's backup becomes a template. ``present`` is the overwritten guest.

        An ordinary guest stays one, because a template can't go back to its snapshots.
        """
        is_refused = self.start or self.live or "template" in (self.changes or {})
        return not is_refused and (present is None or present.template)


class Restoring(ABC):
    """The interface of the service that restores guests from backups."""

    @abstractmethod
    async def work(self, ctx: Context, options: RestoreOptions) -> Work:
        """Check a restore request and the caller's permissions. Returns the task that does the restore.

        Raises ``KvorumError`` for the problems that can be found before the task starts.
        """


async def locate_archive(ctx: Context, archive: str, parameter: str = "archive") -> Path | VolumeId:
    """Returns the path of a backup's file, or its id if its storage has no files.

    First checks that the caller may read the backup, and activates its storage. Raises ``PermissionDenied``
    and ``KvorumError``.
    """
    if archive == "-":
        message = "a backup can't be read from standard input; save it as a file, and enter its path"
        raise ParameterError({parameter: message})
    if archive.startswith("/"):
        if not ctx.identity.is_root:
            raise PermissionDenied(f"only root can use the path '{archive}'")
        return Path(archive)
    try:
        volume = VolumeId.parse(archive)
    except ValueError as error:
        raise ParameterError({parameter: str(error)}) from None
    if content(volume) != "backup":
        raise ParameterError({parameter: f"'{volume}' is not a backup; write STORAGE:backup/FILE"})
    await require_backup(ctx, volume)
    kind = ctx.service(Storages).of(volume)
    if isinstance(kind, BackupStorage):
        return volume
    path = kind.file(volume)
    await kind.activate()
    is_local = len(ctx.store.membership.nodes) > 1 and not kind.entry.shared
    if is_local and not await in_own_thread(path.exists):
        raise GuestError(
            f"node '{ctx.store.node}' has no backup '{volume}'; check its name, or give the node that has it "
            "with --archive-node"
        )
    return path


async def identity_of_backup(ctx: Context, options: RestoreOptions) -> str:
    """Returns the identity of a backup's guest, or "" if that guest had another id than the restored one."""
    archive = options.archive
    parsed = parse_backup_name(f":backup/{Path(archive).name}" if archive.startswith("/") else archive)
    if parsed is None or parsed[1] != options.vmid:
        return ""
    if not archive.startswith("/"):
        backup = await find_backup(ctx, VolumeId.parse(archive))
        return (backup.identity if backup is not None else None) or identities.ORIGINAL
    try:
        command = ("head", "--bytes=64", "--", str(identity_path(Path(archive))))
        text = await asyncio.to_thread(programs.run, command, IDENTITY_DEADLINE_S)
    except programs.ProgramFailed:
        return identities.ORIGINAL
    return identities.token_in(text) or identities.ORIGINAL
