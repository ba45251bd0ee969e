"""Provides a guest's configuration as typed values."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import ClassVar, Self

from kvorum.core import property_string
from kvorum.core.errors import Failure
from kvorum.core.guest_errors import GuestConfigError
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import reading
from kvorum.guests.model.config.devices import Disk
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.config.drives import (
    free_key,
    is_disk_key,
    is_foreign,
    kept_volumes,
    reattached_unused_keys,
)
from kvorum.guests.model.config.pending import SECTION, Pending
from kvorum.guests.model.config.reading import Fault
from kvorum.guests.model.config.schema import Schema
from kvorum.guests.model.config.values import Startup


@dataclass(frozen=True, slots=True)
class GuestConfig(ABC):
    """One guest's configuration. Each type of guest has a subclass.

    ``settings`` contains the valid, normalized settings of the file's main part, which is the text before the
    first section.
    """

    schema: ClassVar[Schema]

    vmid: int
    document: Document
    settings: Mapping[str, str]
    ignored: Mapping[str, str] = field(default_factory=dict)
    """The invalid settings before the file's first section, with their original values. They have no effect.
    """
    faults: tuple[Fault, ...] = ()
    """The errors in the guest's current settings and in its pending changes."""
    version: int | None = field(default=None, compare=False)
    """The version that the file had in the cluster's store when it was read. Edited copies inherit it."""
    _disks: dict[str, Disk] | None = field(default=None, init=False, compare=False, repr=False)

    @classmethod
    def parse(cls, vmid: int, text: str, file: str = "", version: int | None = None) -> Self:
        """Parse a configuration file. Never raises: invalid settings are ignored and listed in ``faults``."""
        return cls._of(vmid, Document.parse(text, file or f"{vmid}.conf"), version)

    @classmethod
    def _of(cls, vmid: int, document: Document, version: int | None) -> Self:
        main, pending = reading.read(cls.schema, document), reading.read(cls.schema, document, SECTION)
        pending_faults = (
            replace(fault, essential=False)  # a pending change is not in effect yet
            for fault in pending.faults
            if fault.key != "delete"
        )
        return cls(vmid, document, main.settings, main.ignored, (*main.faults, *pending_faults), version)

    def edit(self, changes: Mapping[str, str], delete: frozenset[str] = frozenset()) -> Self:
        """Returns a copy with ``changes`` set and the keys in ``delete`` removed. Other lines are kept.

        The values must already be normalized with ``Schema.normalize``.
        """
        return self.with_document(self.document.edit(changes, delete))

    def with_tags(self, tags: str) -> Self:
        """Returns a copy with these tags, or without the setting."""
        return self.edit({"tags": tags}) if tags else self.edit({}, frozenset({"tags"}))

    def with_document(self, document: Document) -> Self:
        """Returns a new configuration for this guest, with the settings from ``document``."""
        if document == self.document:
            return replace(self)
        return self._of(self.vmid, document, self.version)

    @property
    def type(self) -> GuestType:
        """The guest's type."""
        return self.schema.type

    @property
    def label(self) -> str:
        """The guest's name in messages, such as ``VM 100``."""
        return self.type.label(self.vmid)

    @property
    def fault_summary(self) -> str:
        """The messages of all ``faults``, joined with semicolons; empty if there are none."""
        return "; ".join(map(str, self.faults))

    def check_complete(self) -> None:
        """Raise ``GuestConfigError`` if a setting that is essential for starting the guest is invalid."""
        for fault in self.faults:
            if self._prevents_start(fault):
                message = f"{self.label} can't start: {fault}; {fault.remedy(self.type.command, self.vmid)}"
                raise GuestConfigError(message).meaning(Failure.NEVER)

    def _prevents_start(self, fault: Fault) -> bool:
        return fault.essential

    @property
    def pending(self) -> Pending:
        """The changes that wait for the guest's next start."""
        return Pending.of(self.schema, self.document)

    def with_pending(self, pending: Pending) -> Self:
        """Replace all pending changes."""
        return self.with_document(pending.put(self.document))

    def changed(
        self, changes: Mapping[str, str], delete: frozenset[str], destroy: frozenset[str] = frozenset()
    ) -> Self:
        """Returns an edited copy, as ``edit`` does. The volumes of removed drives are kept as ``unused``.

        The drives whose keys are in ``destroy`` get no ``unused`` entry.
        """
        if not (changes or delete):
            return self
        foreign = {key for key, disk in self.disks.items() if is_foreign(self.vmid, disk)}
        own_settings = {key: value for key, value in self.settings.items() if key not in foreign}
        unused = kept_volumes(own_settings, delete - destroy, changes, self.ignored)
        return self.edit({**changes, **unused}, delete | reattached_unused_keys(self.settings, changes))

    def with_unused(self, disk: Disk) -> Self:
        """Returns a copy that lists the drive's volume under the first free ``unusedN`` key."""
        return self.edit({self.free_unused: disk.file})

    @property
    def free_unused(self) -> str:
        """The first free ``unusedN`` key.

        A key with an invalid value counts as taken, because that value may still name a volume.
        """
        return free_key("unused", {*self.settings, *self.ignored})

    def applied(self) -> Self:
        """Returns the configuration with its pending changes applied.

        The volumes of deleted drives become ``unused``, even those that are marked for destruction.
        """
        pending = self.pending
        return self.with_pending(pending.only_invalid()).changed(pending.changes, frozenset(pending.delete))

    @property
    def to_destroy(self) -> frozenset[str]:
        """The keys of the drives whose volumes will be destroyed when the pending changes are applied.

        Empty if the guest is protected (``protection``).
        """
        return frozenset() if self.flag("protection") else self.pending.forced

    def text(self, key: str, default: str = "") -> str:
        """Returns a setting as text."""
        return self.settings.get(key, default)

    def number(self, key: str, default: int) -> int:
        """Returns a setting as a whole number."""
        return int(self.settings[key]) if key in self.settings else default

    def flag(self, key: str, default: bool = False) -> bool:
        """Returns a setting as a boolean."""
        return property_string.boolean(self.settings[key]) if key in self.settings else default

    @property
    @abstractmethod
    def name(self) -> str:
        """The guest's name in lists."""

    @property
    @abstractmethod
    def memory_mib(self) -> int:
        """The guest's memory."""

    @property
    @abstractmethod
    def cpus(self) -> int:
        """The number of processors that the guest may use."""

    @property
    @abstractmethod
    def boot_disk_bytes(self) -> int:
        """The size of the disk that the guest boots from; 0 if there is none."""

    @property
    @abstractmethod
    def bridges(self) -> dict[str, str]:
        """The bridge of each network card that has one, by the card's key."""

    @property
    def has_agent(self) -> bool:
        """Whether the guest is set up for an agent, which can freeze and trim its file systems."""
        return False

    @property
    def uuid(self) -> str:
        """The UUID of the guest's machine in lower case, or "" if it has none."""
        return ""

    @property
    def swap_mib(self) -> int:
        """The node's swap space that the guest may use beside its memory."""
        return 0

    @property
    def lock(self) -> str | None:
        """The operation that has locked the guest, such as ``backup``; ``None`` if it is not locked."""
        return self.settings.get("lock")

    @property
    def template(self) -> bool:
        """Whether this is a template, which never runs."""
        return self.flag("template")

    @property
    def disks(self) -> dict[str, Disk]:
        """All drives by key, sorted by bus and number. Includes CD drives, ``efidisk0`` and ``tpmstate0``."""
        if (disks := self._disks) is None:
            keys = sorted(filter(is_disk_key, self.settings), key=sort_key)
            disks = {key: Disk.parse(self.settings[key]) for key in keys}
            object.__setattr__(self, "_disks", disks)
        return dict(disks)

    @property
    def left_out_of_backups(self) -> list[str]:
        """The keys of the disks whose option ``backup`` is off. A restore never destroys their volumes."""
        return [
            key for key, disk in self.disks.items() if not disk.is_cdrom and not disk.flag("backup", True)
        ]

    @property
    def unused(self) -> dict[str, Disk]:
        """Volumes that belong to the guest but are not attached."""
        return {k: Disk.parse(v) for k, v in self.settings.items() if re.fullmatch(r"unused\d+", k)}

    @property
    def startup(self) -> Startup:
        """The guest's place in the start order of its node."""
        return (
            Startup.parse(self.settings["startup"])
            if "startup" in self.settings
            else Startup(None, None, None)
        )


def sort_key(key: str) -> tuple[str, int]:
    """Returns the place of a numbered setting, so that ``net10`` follows ``net9``."""
    family = key.rstrip("0123456789")
    return family, int(key[len(family) :] or 0)
