"""Finds every volume that a guest's configuration names.

These are the volumes of its drives, of pending changes, of its snapshots, and of its saved memory. Every
operation that walks through a guest's volumes gets them from here::

    for each in named(config):
        if each.foreign:
            ...  # it belongs to somebody else: neither move, rename nor remove it
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace

from kvorum.core.ids import VolumeId
from kvorum.guests.config import Disk, GuestConfig
from kvorum.guests.config.drives import is_cloudinit, is_disk_key, is_foreign, is_own, owned, owner
from kvorum.guests.config.pending import SECTION
from kvorum.guests.errors import GuestError

_MEMORY = "vmstate"


@dataclass(frozen=True, slots=True)
class Named:
    """A place where a guest's configuration names a volume."""

    vmid: int
    key: str
    """The setting: ``scsi1``, ``unused0``, ``vmstate``."""
    disk: Disk
    volume: VolumeId
    section: str = ""
    """Empty for the present settings, ``PENDING`` for pending changes, else the snapshot's name."""

    @property
    def pending(self) -> bool:
        """Whether the setting is a pending change, which waits for the guest's next start."""
        return self.section == SECTION

    @property
    def snapshot(self) -> str:
        """The name of the snapshot whose section contains this setting; empty outside of snapshots."""
        return "" if self.pending else self.section

    @property
    def disc(self) -> bool:
        """Whether the drive is a CD, which guests may share. Cloud-init drives do not count as CDs here."""
        return self.disk.is_cdrom and not is_cloudinit(self.disk)

    @property
    def foreign(self) -> bool:
        """Whether the volume belongs to another VM id, or to no VM at all."""
        return is_foreign(self.vmid, self.disk)

    @property
    def own(self) -> bool:
        """Whether the volume certainly belongs to the guest, and is removed with it."""
        if self.key == _MEMORY:
            return is_own(self.vmid, self.volume)
        return owned(self.vmid, self.disk) is not None

    @property
    def place(self) -> str:
        """The setting that names the volume, for an error message, such as ``scsi0 of snapshot 'a'``."""
        return f"{self.key} of snapshot '{self.snapshot}'" if self.snapshot else self.key

    @property
    def remedy(self) -> str:
        """The advice on how to remove this reference to the volume, for use in error messages."""
        if self.snapshot:
            return f"delete the snapshot (qm delsnapshot {self.vmid} {self.snapshot})"
        if self.pending:
            return f"revert the pending change (qm set {self.vmid} --revert {self.key})"
        return f"detach it (qm disk unlink {self.vmid} --idlist {self.key})"


def named(config: GuestConfig) -> list[Named]:
    """Returns every place where a guest's configuration names a volume. A volume may occur several times.

    Skips lines of snapshots that can't be read.
    """
    found = [*_named(config.vmid, config.settings, "")]
    for section in config.document.sections:
        if ":" not in section:
            settings = {key: each.value for key, each in config.document.settings(section).items()}
            found += _named(config.vmid, settings, section)
    return found


def own_volumes(config: GuestConfig) -> list[VolumeId]:
    """Returns the volumes that certainly belong to the guest, each once. They are destroyed with it."""
    return list(dict.fromkeys(each.volume for each in named(config) if each.own))


def check_own(config: GuestConfig, what: str, concerned: Callable[[Named], bool]) -> None:
    """Raise ``GuestError`` if ``concerned`` is true for a volume that the guest does not own.

    ``what`` begins the error message, for example "can't migrate VM 100".
    """
    for each in named(config):
        if each.foreign and concerned(each):
            vmid = owner(each.volume)
            whose = "is not the disk of a VM" if vmid is None else f"belongs to another VM ({vmid})"
            raise GuestError(f"{what}: {each.place} is '{each.volume}', which {whose}; {each.remedy} first")


def renamed(config: GuestConfig, names: Mapping[str, str]) -> GuestConfig:
    """Rename volumes in the present settings and in pending changes. ``names`` maps old names to new ones."""
    return _with_drives(config, lambda key, disk: Disk(names.get(disk.file, disk.file), disk.options))


def replaced(config: GuestConfig, old: VolumeId, new: VolumeId, size_bytes: int) -> GuestConfig:
    """Replace a volume by another one, or change its size, in the present settings and in pending changes."""

    def on_new(key: str, disk: Disk) -> Disk:
        if disk.file != str(old):
            return disk
        return Disk(str(new), {}) if key.startswith("unused") else disk.with_volume(new, size_bytes)

    return _with_drives(config, on_new)


def _named(vmid: int, settings: Mapping[str, str], section: str) -> Iterator[Named]:
    for key, value in sorted(settings.items()):
        if key != _MEMORY and not _is_drive(key):
            continue
        with contextlib.suppress(ValueError):
            disk = Disk.parse(value)
            if disk.volume is not None:
                yield Named(vmid, key, disk, disk.volume, section)


def _is_drive(key: str) -> bool:
    return is_disk_key(key) or re.fullmatch(r"unused\d+", key) is not None


def _with_drives(config: GuestConfig, change: Callable[[str, Disk], Disk]) -> GuestConfig:
    """Change all drives and unused volumes, in the present settings and in pending changes."""

    def changed(settings: Mapping[str, str]) -> dict[str, str]:
        drives = {key: Disk.parse(value) for key, value in settings.items() if _is_drive(key)}
        return {key: str(after) for key, disk in drives.items() if (after := change(key, disk)) != disk}

    after, pending = config.edit(changed(config.settings)), config.pending
    if waiting := changed(pending.changes):
        after = after.with_pending(replace(pending, changes={**pending.changes, **waiting}))
    return after
