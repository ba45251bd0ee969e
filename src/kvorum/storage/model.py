"""Defines the values that the methods of ``StorageKind`` take and return."""

from __future__ import annotations

import hashlib
import os
import re
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec


class SnapshotBy(Enum):
    """The component that takes a volume's snapshot while the guest is running."""

    QEMU = "qemu"
    """QEMU takes the snapshot, inside the image.

    ``Snapshots.snapshot`` works only while no QEMU has the volume open.
    """
    STORAGE = "storage"
    """The storage takes the snapshot. The caller must first pause and flush the guest's writes."""


@dataclass(frozen=True, slots=True)
class Capabilities:
    """The capabilities of a storage."""

    shared: bool
    """Whether all nodes see the same data, so that moving a guest copies nothing."""
    formats: tuple[str, ...]
    """The image formats, the default first."""
    snapshots: frozenset[str] = frozenset()
    """The formats for which the storage supports snapshots."""
    snapshots_by: SnapshotBy = SnapshotBy.QEMU
    """Whether QEMU or the storage takes the snapshots of a volume that is in use.

    Rollbacks are always done by the storage, while no QEMU has the volume open.
    """
    any_rollback: bool = True
    """Whether a volume can be rolled back to any snapshot, and not only to the latest."""
    copied_snapshots: frozenset[str] = frozenset()
    """The image formats for which the storage takes a snapshot by copying the volume's file.

    Only small volumes are copied, such as the state of a TPM.
    """
    clones: frozenset[str] = frozenset()
    """The disk formats for which the storage supports linked clones."""
    snapshot_clones: bool = False
    """Whether linked clones can be made from snapshots, as well as from templates' disks."""
    thin: bool = False
    """Whether space is allocated when data is written, and not when the volume is created."""
    zeroes_take_space: bool = False
    """Whether writing zeroes allocates space, although the storage is ``thin``."""
    files: bool = False
    """Whether each volume is a file in a directory, which needs no activation."""
    owners: bool = True
    """Whether the storage's files can be owned by a guest's uid. If not, only root can open them."""
    waits: bool = True
    """False if a short outage of the storage's server makes requests fail, instead of wait."""

    def snapshots_of(self, format: str, *, small: bool = False) -> SnapshotBy | None:
        """Returns who takes the snapshots of a running guest's volume: QEMU or the storage.

        Returns ``None`` if the storage has no snapshots for the volume's ``format``. Set ``small`` if the
        volume is small enough to be snapshotted by copying its file (see ``copied_snapshots``).
        """
        if format in self.snapshots:
            return self.snapshots_by
        return SnapshotBy.STORAGE if small and format in self.copied_snapshots else None

    def lacks_snapshots_of(self, format: str) -> bool:
        """Returns whether a disk that arrives as qcow2 must become raw here to keep having snapshots."""
        return format == "qcow2" and format in self.formats and self.snapshots == {"raw"}

    def format_of_copy(self, format: str, source: Capabilities, *, small: bool = False) -> str:
        """Returns the default format of a disk that comes from the storage ``source`` in ``format``.

        A disk that can have snapshots there gets a format that has them here, if there is one. Otherwise it
        keeps its format if it can.
        """
        choices = [each for each in (format, *self.formats) if each in self.formats]
        if source.snapshots_of(format, small=small) is None:
            return choices[0]
        return next((each for each in choices if self.snapshots_of(each, small=small)), choices[0])


@dataclass(frozen=True, slots=True)
class Source:
    """The path, format and internal snapshot that qemu-img reads in order to copy a volume."""

    path: Path
    format: str
    snapshot: str = ""
    """The name of the internal snapshot to copy, or "" to copy the image's current content."""
    locking: bool = True
    """Whether QEMU may lock the image. ``False`` if a dead node's passed lock would stop it."""


@dataclass(frozen=True, slots=True)
class Part:
    """A file inside an archive, given by its offset and size in bytes."""

    path: Path
    offset: int
    size: int
    name: str

    def __str__(self) -> str:
        return f"{self.path}/{self.name}"


_SNAPSHOT_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_-]{1,39}")


def snapshot_name(text: str) -> str:
    """Checks a snapshot name and returns it. Raises ``ValueError`` if it is invalid."""
    if not _SNAPSHOT_NAME.fullmatch(text):
        raise ValueError(
            f"'{text}' is not a snapshot name; use 2 to 40 letters, digits, '_' and '-', starting with a "
            "letter"
        )
    return text


class StorageStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The space of a storage, in bytes."""

    total: int
    used: int
    avail: int
    max_reserve: int = 4 << 30
    """The most that copies must leave free. It is 0 if a full storage pauses no guest."""
    folder: str = ""
    """Identifies the folder of a storage that is called shared, but lies on a node's own file system."""

    @classmethod
    def of(cls, directory: Path | int) -> StorageStatus:
        """Returns the free and used space of the file system of a directory or a file descriptor.

        This call blocks. Raises ``OSError``.
        """
        info = os.statvfs(directory)
        total, free, avail = (count * info.f_frsize for count in (info.f_blocks, info.f_bfree, info.f_bavail))
        return cls(total=total, used=total - free, avail=avail)


SERVICE_PASSED = "the service passed its check"
"""A test's text has this clause if the guest has done more than boot. **A stored format.**"""


class Verification(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The result of a backup's last restore test, which checks whether the restored guest starts."""

    state: Literal["ok", "failed"]
    time: int
    """The end of the test, in Unix seconds."""
    text: str
    """A text that says what the restore test observed, or why it failed."""
    damaged: str | None = None
    """Set if the backup's data has proved damaged: the piece that can't be read, or else ""."""


class Made(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The record of who has made a backup, and when. It is stored with each copy, so only add fields."""

    order: int
    """A guest's newer backup has a higher one, whatever the clocks say. It is at least ``time``."""
    time: int
    """The start of the backup, in Unix seconds."""
    owner: str = ""
    """Identifies the job whose retention applies. Empty for a backup that was made by hand."""
    rescue: int = 0
    """The time of the rescue whose absent nodes the cluster was waiting for."""
    job: str = ""
    """The job's id. A backup server's list lacks this field and ``disks``."""
    user: str = ""
    """Who has started the run. A backup server's list has only the ``user_digest``."""
    disks: dict[str, str] = {}
    """The id of each disk that has one, by its key."""

    def is_by(self, user: str) -> bool:
        """Returns whether a user has made the backup by hand. A token counts as its user."""
        return bool(user) and not self.owner and user_digest(self.user) == user_digest(user)


def user_digest(user: str) -> str:
    """Returns what stands for a user in a file's name. A digest stays as it is. **A stored format.**"""
    name = user.partition("!")[0]
    return hashlib.sha256(name.encode(errors="replace")).hexdigest()[:32] if "@" in name else name


class Volume(msgspec.Struct, frozen=True, kw_only=True):
    """One volume of a storage.

    ``size`` is the size that the guest sees, and ``used`` is the allocated space. Both are in bytes.
    """

    volid: str
    content: str
    format: str
    size: int
    used: int = 0
    vmid: int | None = None
    ctime: int = 0
    parent: str | None = None
    """The base of a linked clone."""
    notes: str | None = None
    protected: bool | None = None
    """Whether a backup is protected against removal."""
    verification: Verification | None = None
    identity: str | None = None
    """The identity of the VM that a backup is of. VMs that had the same VMID have different identities."""
    earlier: bool | None = None
    """Whether a backup is of an earlier VM, and another VM has that VMID now."""
    encrypted: str | None = None
    """The fingerprint of an encrypted backup's key, or ``1`` if that is unknown."""
    state: str | None = None
    """Whether a VM on an ESXi host is ``off``, ``running`` or ``suspended``."""
    made: Made | None = None
    """Missing if another program or an earlier release has made the backup."""
    unreadable: Literal["record", "place"] | None = None
    """Set if a backup's record can't be read, or if its place can't be listed in full. It is not pruned."""

    @property
    def order(self) -> int:
        """A value that is higher for a guest's newer backup."""
        return self.made.order if self.made else self.ctime

    @property
    def has_failed(self) -> bool:
        """Whether a backup has failed its last test, or has proved damaged."""
        return self.verification is not None and self.verification.state == "failed"


@dataclass(frozen=True, slots=True)
class Scan:
    """The API method ``/nodes/NODE/scan/METHOD``, which lists possible values of a setting."""

    method: str
    field: str
    """The field of the method's rows that has the value."""
    parameters: tuple[tuple[str, str], ...] = ()
    """Each parameter of the method, with the setting or secret that gives its value."""


@dataclass(frozen=True, slots=True)
class StartsWith:
    """The condition that the value of the setting ``key`` has one of some prefixes."""

    key: str
    prefixes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Setting:
    """A setting that a kind of storage has in storage.cfg."""

    key: str
    type: type[str] | type[bool] | type[int] = str
    """The type with which the API returns the value. A ``bool`` is also checked in storage.cfg."""
    fixed: bool = False
    """Whether the setting can't be changed later, because it identifies the storage's data."""
    description: str = ""
    """One or two sentences for the API's description, the help and the page's dialog.

    An optional setting without a description is accepted, but is not listed there.
    """
    required: bool = False
    choices: tuple[str, ...] = ()
    """The values that the help and the dialog offer. ``find_invalid_setting`` checks the value."""
    example: str = ""
    scan: Scan | None = None
    """Where a dialog finds the values to offer."""
    label: str = ""
    """The setting's name in a dialog. The default is the key."""
    advanced: bool = False
    """Whether few people need the setting, so that a dialog folds it away."""
    default: str = ""
    """The value that applies if the setting is missing. This only informs; the kind applies it."""
    suggested: str = ""
    """The value with which the dialog for a new storage starts, if that is not the default."""
    only_if: StartsWith | None = None
    """When a dialog offers the setting. The default is always."""
    ignored: str = ""
    """For a setting of other products that has no effect: a hint for the administrator."""
    is_key: bool = False
    """Whether a request gives a key or ``autogen``, and storage.cfg gets only the key's fingerprint."""


DISCARD = Setting(
    "discard", bool, label="Trims for new disks", advanced=True,
    description="Give a VM's new disk the option discard=on, unless its request says otherwise.",
)  # fmt: skip
"""A setting of every kind of storage that creates disks."""
APPEND_ONLY = "append-only"
"""The option of a storage whose server refuses to delete."""
RESTRICT_DELETION = Setting("restrict-deletion", bool)
"""Holds on every storage. Requests and storage.cfg may still name it, and nodes with 0.6 obey the line."""
MAX_PROTECTED_BACKUPS = Setting("max-protected-backups", int)
"""Limits the protected backups of each guest (``pin_limit``)."""


@dataclass(frozen=True, slots=True)
class Secret:
    """A setting that is kept in /etc/pve/priv, and never in storage.cfg (see ``passwords``)."""

    key: str
    description: str = ""
    label: str = ""
    needs: tuple[str, ...] = ()
    """The settings without which the secret is refused, such as a user name."""
    multiline: bool = False
    """Whether the secret is the text of a file, and may have several lines."""
    bare: bool = False
    """Whether the secret's file has no ``password=``, because other products keep it that way."""


class InvalidSetting(NamedTuple):
    """An error in the settings of a storage."""

    key: str
    cause: str
    allowed: str


class Stamp(msgspec.Struct, frozen=True, kw_only=True):
    """Recognizes a disk's file on another node.

    A directory can be on a file server although its storage is not marked as shared. The volume that has a
    disk's name on the other node is then the disk itself, and must not be moved aside.
    """

    inode: int
    changed_s: int

    def is_of(self, earlier: Stamp) -> bool:
        """Returns whether this may be a later stamp of the same file."""
        return self.inode == earlier.inode and self.changed_s >= earlier.changed_s
