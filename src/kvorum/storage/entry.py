"""One storage in storage.cfg, and what its kind declares about it."""

from __future__ import annotations

import builtins
import contextlib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from kvorum.core import property_string
from kvorum.core.ids import VolumeId
from kvorum.core.sections import Section
from kvorum.storage.model import Secret, Setting

DISK_CONTENT = ("images", "rootdir")


class KindDeclaration:
    """The settings and defaults of a kind of storage. ``StorageKind`` adds the operations.

    This class itself has the defaults for the types that Kvorum does not support.
    """

    title: ClassVar[str] = ""
    """The kind's name for people. The default is its name in storage.cfg."""
    place: ClassVar[str] = ""
    """How a list shows where the data is: ``{server}:{export}``. The default joins the required settings."""
    settings: ClassVar[tuple[Setting, ...]] = ()
    """The settings that this kind of storage has in storage.cfg, besides those common to all kinds."""
    default_content: ClassVar[str] = "images,rootdir"
    """The value of the setting ``content`` if storage.cfg has none."""
    secrets: ClassVar[tuple[Secret, ...]] = ()
    """The secrets that this kind of storage accepts. Each must be in ``passwords.SECRETS``."""
    login_settings: ClassVar[tuple[str, ...]] = ()
    """The settings whose change is tried like a new secret, before it is saved."""
    encrypted: ClassVar[bool] = False
    """Whether the storage encrypts its backups with its password. If so, a password is required."""

    @classmethod
    def takes_password(cls, entry: StorageEntry) -> bool:
        """Returns whether the cluster keeps the password that encrypts a storage's backups."""
        return cls.encrypted

    @classmethod
    def conflict(cls, entry: StorageEntry, other: StorageEntry) -> str:
        """Returns why a new storage can't be added beside ``other``, and what to do; or ""."""
        return ""

    @classmethod
    def needed_programs(cls, entry: StorageEntry) -> Mapping[str, str]:
        """Returns the programs that a storage runs, each with its Debian package."""
        return {}

    @classmethod
    def default_path(cls, entry: StorageEntry) -> str:
        """Returns the default for the setting ``path``, or "" if this kind of storage has no default."""
        return ""

    @classmethod
    def is_on_server(cls, entry: StorageEntry) -> bool:
        """Returns whether the data is on a server. Such a storage is shared, even without ``shared 1``."""
        return False


@dataclass(frozen=True, slots=True)
class StorageEntry:
    """One storage in storage.cfg. ``options`` has all keys except the id and the type."""

    type: str
    id: str
    options: Mapping[str, str]
    kind: builtins.type[KindDeclaration] = field(compare=False, repr=False)
    """The class that implements this type of storage. ``kinds.registry.entry_of`` looks it up."""
    section: Section | None = field(default=None, compare=False, repr=False)
    """The storage's section in storage.cfg, or ``None`` if the storage is not in the file yet."""
    error: str = field(default="", compare=False)
    """The message for an error in the storage's settings, or "" if the settings are valid.

    The message names the file, the line, the key and the allowed values.
    """
    notice: str = field(default="", compare=False)
    """A warning about storage.cfg, or "" if there is none. The storage remains usable.

    Examples are an ignored setting, or an invalid line near the storage's section.
    """

    @property
    def line(self) -> int:
        """The line in storage.cfg where the section begins, or 0 if the storage is not in the file yet."""
        return self.section.line if self.section else 0

    @property
    def path(self) -> str:
        """The storage's directory or mount point, or "" if it has none."""
        return self.options.get("path", self.kind.default_path(self))

    @property
    def base(self) -> VolumeId | None:
        """The volume of another storage that holds this storage, if there is one."""
        with contextlib.suppress(KeyError, ValueError):
            return VolumeId.parse(self.options["base"])
        return None

    @property
    def content(self) -> tuple[str, ...]:
        """The allowed types of content, sorted. Each type of storage has its own default."""
        return tuple(sorted(words(self.options.get("content", self.kind.default_content))))

    @property
    def holds_disks(self) -> bool:
        """Whether the storage may hold VMs' disks or containers' volumes. Their names are alike."""
        return any(content in DISK_CONTENT for content in self.content)

    @property
    def disk_content(self) -> str:
        """The content under which the storage takes a copy of a volume that it has, of either type."""
        return "rootdir" if self.holds_disks and "images" not in self.content else "images"

    @property
    def nodes(self) -> frozenset[str]:
        """The nodes that have this storage. Empty means all nodes."""
        return frozenset(words(self.options.get("nodes", "")))

    @property
    def shared(self) -> bool:
        """Whether all nodes with this storage see the same data."""
        return self.kind.is_on_server(self) or is_on(self.options.get("shared"))

    def flag(self, key: str) -> bool:
        """Returns whether a boolean setting is on."""
        return is_on(self.options.get(key))

    @property
    def disabled(self) -> bool:
        """Whether the administrator has disabled the storage."""
        return is_on(self.options.get("disable"))

    @property
    def new_disk_options(self) -> dict[str, str]:
        """The options that a VM's new disk gets here, unless its request has others."""
        return {"discard": "on"} if is_on(self.options.get("discard")) else {}

    def available_on(self, node: str) -> bool:
        """Returns whether the storage is enabled and intended for ``node``."""
        return not self.disabled and (not self.nodes or node in self.nodes)


def words(text: str) -> list[str]:
    """Returns the items of a text, split at commas, semicolons and whitespace."""
    return [word for word in re.split(r"[,;\s]+", text) if word]


def flag(text: str | None) -> bool:
    """Parses a boolean option. A missing option is false, and a key without a value is true."""
    return False if text is None else text == "" or property_string.boolean(text)


def is_on(text: str | None) -> bool:
    """Returns the value of a boolean option, or ``False`` if the value is invalid.

    This never raises, because ``StorageEntry.error`` already reports invalid values.
    """
    return text == "" or property_string.flag(text, invalid=False)
