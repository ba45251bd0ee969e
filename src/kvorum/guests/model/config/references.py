"""Finds every volume that a guest's configuration names.

A volume can be named by a drive, a pending change, a snapshot, or ``vmstate`` (the guest's saved memory).
Every operation that loops over a guest's volumes gets them from this module::

    for ref in volume_references(config):
        if ref.is_foreign:
            ...  # it belongs to somebody else, so don't move, rename or remove it
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass, replace

from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import PREVIOUS, is_cloudinit, is_disk_key, is_foreign, owned
from kvorum.guests.model.config.pending import SECTION
from kvorum.storage.names import is_own, owner

_MEMORY = "vmstate"


@dataclass(frozen=True, slots=True)
class VolumeReference:
    """One reference to a volume in a guest's configuration."""

    vmid: int
    type: GuestType
    key: str
    """The key of the setting that names the volume, such as ``scsi1``, ``unused0`` or ``vmstate``."""
    disk: Disk
    volume: VolumeId
    section: str = ""
    """The setting's section: a snapshot's name, ``PENDING``, or empty for the configuration's main part."""

    @property
    def pending(self) -> bool:
        """Whether the setting is a pending change, which waits for the guest's next start."""
        return self.section == SECTION

    @property
    def snapshot(self) -> str:
        """The name of the snapshot whose section contains this setting; empty outside of snapshots."""
        return "" if self.pending else self.section

    @property
    def is_cd(self) -> bool:
        """Whether the drive is a CD, which guests may share. Cloud-init drives do not count as CDs here."""
        return self.disk.is_cdrom and not is_cloudinit(self.disk)

    @property
    def is_foreign(self) -> bool:
        """Whether the volume belongs to a guest other than ``vmid``, or to no guest at all."""
        return is_foreign(self.vmid, self.disk)

    @property
    def is_owned(self) -> bool:
        """Whether the volume's name proves that the guest owns it.

        Such a volume is removed with the guest.
        """
        if self.key == _MEMORY:
            return is_own(self.vmid, self.volume)
        return owned(self.vmid, self.disk) is not None

    @property
    def location(self) -> str:
        """The setting that names the volume, for an error message, such as ``scsi0 of snapshot 'a'``."""
        return f"{self.key} of snapshot '{self.snapshot}'" if self.snapshot else self.key

    @property
    def remedy(self) -> str:
        """A hint for error messages that tells the user how to remove this reference to the volume."""
        if self.snapshot:
            return f"delete the snapshot ({self.type.command} delsnapshot {self.vmid} {self.snapshot})"
        if self.pending:
            return f"revert the pending change ({self.type.command} set {self.vmid} --revert {self.key})"
        if self.type is GuestType.CONTAINER:
            return f"detach it (pct set {self.vmid} --delete {self.key})"
        return f"detach it (qm disk unlink {self.vmid} --idlist {self.key})"


def volume_references(config: GuestConfig, *, snapshots: bool = True) -> list[VolumeReference]:
    """Returns every reference to a volume in a guest's configuration. A volume may occur several times.

    Skips any line in a snapshot's section that can't be parsed.
    """
    refs = [*_references(config, config.settings, "")]
    for section in config.document.sections if snapshots else (SECTION,):
        if ":" not in section:
            refs += _references(config, config.document.values(section), section)
    return refs


def distinct_references(config: GuestConfig, whole: Container[str] = ()) -> list[VolumeReference]:
    """Like ``volume_references``, but a setting that several snapshots share counts only for the first one.

    This saves most of the work for a guest with many snapshots. The snapshots in ``whole`` keep all theirs.
    """
    refs, seen = [*_references(config, config.settings, "")], set[tuple[str, str]]()
    for section in (each for each in config.document.sections if ":" not in each):
        settings = config.document.values(section)
        if section != SECTION and section not in whole:
            settings = dict(settings.items() - seen)
            seen.update(settings.items())
        refs += _references(config, settings, section)
    return refs


def own_volumes(config: GuestConfig) -> list[VolumeId]:
    """Returns the volumes that the guest owns, without duplicates. They are destroyed with the guest."""
    return list(dict.fromkeys(ref.volume for ref in distinct_references(config) if ref.is_owned))


def check_own(config: GuestConfig, prefix: str, is_affected: Callable[[VolumeReference], bool]) -> None:
    """Raise ``GuestError`` if an operation would affect a volume that the guest does not own.

    ``is_affected`` returns whether the operation affects a given reference to a volume. ``prefix`` begins the
    error message, for example "can't move a disk of VM 100".
    """
    for ref in volume_references(config):
        if ref.is_foreign and is_affected(ref):
            raise GuestError(f"{prefix}: {foreign_message(ref)}; {ref.remedy} first")


def foreign_message(ref: VolumeReference) -> str:
    """Returns a clause that says where the guest uses a volume that it does not own, and whose it is."""
    vmid = owner(ref.volume)
    ownership = (
        f"is not the disk of a {ref.type.other}"
        if vmid is None
        else f"belongs to another {ref.type.other} ({vmid})"
    )
    return f"{ref.location} is '{ref.volume}', which {ownership}"


def renamed[C: GuestConfig](config: C, names: Mapping[str, str]) -> C:
    """Returns the configuration with volumes renamed. ``names`` maps old names to new ones.

    Changes the current settings and the pending changes, but not the snapshots.
    """
    return _with_drives(config, lambda key, disk: Disk(names.get(disk.file, disk.file), disk.options))


def replaced[C: GuestConfig](config: C, old: VolumeId, new: VolumeId, size_bytes: int) -> C:
    """Returns the configuration with the volume ``old`` replaced by ``new``, of size ``size_bytes``.

    Pass the same volume twice to change only its size. Changes the current settings and the pending changes,
    but not the snapshots.
    """

    def with_new_volume(key: str, disk: Disk) -> Disk:
        if disk.file != str(old):
            return disk
        if key.startswith("unused"):
            return Disk(str(new), {PREVIOUS: "1"} if disk.flag(PREVIOUS) else {})
        return disk.with_volume(new, size_bytes)

    return _with_drives(config, with_new_volume)


def _references(config: GuestConfig, settings: Mapping[str, str], section: str) -> Iterator[VolumeReference]:
    for key, value in sorted(settings.items()):
        if key != _MEMORY and not _is_drive(key):
            continue
        with contextlib.suppress(ValueError):
            disk = Disk.parse(value)
            if disk.volume is not None:
                yield VolumeReference(config.vmid, config.type, key, disk, disk.volume, section)


def _is_drive(key: str) -> bool:
    return is_disk_key(key) or (key.startswith("unused") and key.removeprefix("unused").isdecimal())


def _with_drives[C: GuestConfig](config: C, change: Callable[[str, Disk], Disk]) -> C:
    """Returns the configuration with the function ``change`` applied to each drive and unused volume.

    Drives in pending changes are included.
    """

    def changed(settings: Mapping[str, str]) -> dict[str, str]:
        drives = {key: Disk.parse(value) for key, value in settings.items() if _is_drive(key)}
        return {key: str(after) for key, disk in drives.items() if (after := change(key, disk)) != disk}

    after, pending = config.edit(changed(config.settings)), config.pending
    if pending_changes := changed(pending.changes):
        after = after.with_pending(replace(pending, changes={**pending.changes, **pending_changes}))
    return after
