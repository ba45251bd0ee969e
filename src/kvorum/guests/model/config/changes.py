"""Works out a guest's configuration after a request to set, delete or revert settings. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass, field

from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config.devices import Disk
from kvorum.guests.model.config.drives import is_cloudinit, is_disk_key, owned
from kvorum.guests.model.config.model import GuestConfig

ALL_NUMBERED_SETTINGS = 65_536


@dataclass(frozen=True, slots=True)
class ConfigChange:
    """A request to set, delete or revert settings of a guest."""

    changes: Mapping[str, str]
    delete: frozenset[str] = frozenset()
    revert: frozenset[str] = frozenset()
    """Settings whose pending changes are dropped."""
    destroy: bool = False
    """Whether to destroy the volumes of deleted drives."""
    rates_kib_s: Mapping[str, int] = field(default_factory=dict)
    """The rate limits for importing disk images, by drive key. A missing entry or 0 means no limit."""
    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The plain text of a new ``cipassword``."""
    reverts_failed: bool = False
    """Whether a change that the running guest refuses is taken back. Otherwise it stays pending."""

    def check(self) -> None:
        """Raise ``ParameterError`` if the changes contradict each other."""
        errors = {
            key: f"can't delete '{key}' and set it at the same time"
            for key in self.delete & self.changes.keys()
        }
        for key in self.revert & (self.delete | self.changes.keys()):
            errors[key] = f"can't revert '{key}' and change it at the same time"
        if errors:
            raise ParameterError(errors)


def is_pending(config: GuestConfig, key: str) -> bool:
    """Returns whether a new value or the deletion of a setting waits for the next start."""
    return key in config.pending.changes or key in config.pending.delete


def pending_notices(config: GuestConfig, change: ConfigChange) -> list[str]:
    """Returns a sentence if a part of ``change`` still waits in ``config``, which is its result."""
    keys = ", ".join(sorted(key for key in {*change.changes, *change.delete} if is_pending(config, key)))
    reboot = f"{config.type.command} reboot {config.vmid}"
    text = (
        f"the change of {keys} is pending until {config.label} starts again; to apply it now, run '{reboot}'"
    )
    return [CodedWarning(text, ErrorCode.CHANGE_PENDING.cause(keys=keys))] if keys else []


def check_total(new: Mapping[str, str], present: Mapping[str, str]) -> None:
    """Raise ``ParameterError`` if a guest's numbered settings, such as ``mp0``, grow past their limit."""
    before, after = (
        {key: len(value) for key, value in each.items() if key[-1].isdigit()}
        for each in (present, {**present, **new})
    )
    if (total := sum(after.values())) > max(ALL_NUMBERED_SETTINGS, sum(before.values())):
        message = (
            f"the guest's drives, cards and devices would have {total} characters; at most "
            f"{ALL_NUMBERED_SETTINGS} are allowed"
        )
        raise ParameterError({max(sorted(after.keys() & new), key=after.__getitem__): message})


def check_protection(config: GuestConfig, options: ConfigChange) -> None:
    """Raise ``GuestError`` if a change would destroy a disk of a protected guest."""
    if not config.flag("protection"):
        return
    keys = options.delete if options.destroy else options.delete & config.unused.keys()
    disks = config.disks
    drives = {**disks, **config.unused}
    for key in sorted(drives.keys() & keys):
        if owned(config.vmid, drives[key]) and not (key in disks and is_cloudinit(disks[key])):
            raise GuestError(
                f"can't remove {key} of {config.label} - protection mode enabled; run "
                f"'{config.type.command} set {config.vmid} --protection 0' first"
            ).because(ErrorCode.GUEST_PROTECTED, vmid=config.vmid)


def volumes_at(config: GuestConfig, keys: Set[str]) -> list[VolumeId]:
    """Returns the guest's own volumes that are set under ``keys``, such as ``scsi0`` or ``unused0``."""
    drives = {**config.disks, **config.unused}
    volumes = (owned(config.vmid, drives[key]) for key in sorted(drives.keys() & keys))
    return [volume for volume in volumes if volume is not None]


def applied_to_stopped[C: GuestConfig](config: C, options: ConfigChange) -> C:
    """Returns a stopped guest's configuration with ``options`` and all valid pending changes applied."""
    current = reverted(config, options.revert)
    pending = current.pending.stage(options.changes, options.delete)
    base = current.with_pending(pending.only_invalid())
    enables_protection = options.changes.get("protection") == "1"
    destroy = (frozenset() if enables_protection else current.to_destroy) | (
        options.delete if options.destroy else frozenset()
    )
    return with_dropped_as_unused(current, base.changed(pending.changes, frozenset(pending.delete), destroy))


def staged[C: GuestConfig](
    config: C, options: ConfigChange, is_free: Callable[[C, str, str | None], bool]
) -> C:
    """Returns a running guest's configuration with the changes in ``options``.

    ``is_free`` returns whether a key's new value (``None`` to delete it) leaves the running guest as it is.
    Such a change is applied at once. Any other change is recorded as pending.
    """
    current = reverted(config, options.revert)
    immediate = {key: value for key, value in options.changes.items() if is_free(current, key, value)}
    deleted = {key for key in options.delete if key not in current.settings or is_free(current, key, None)}
    pending = current.pending.stage(options.changes, options.delete, force=options.destroy)
    pending = pending.revert({*immediate, *deleted})
    return with_dropped_as_unused(current, current.with_pending(pending).edit(immediate, frozenset(deleted)))


def reverted[C: GuestConfig](config: C, keys: Set[str]) -> C:
    """Returns the configuration without the pending changes of ``keys``.

    Volumes that were created for these changes become ``unused``.
    """
    return with_dropped_as_unused(config, config.with_pending(config.pending.revert(keys)))


def taken_back[C: GuestConfig](config: C, before: GuestConfig, key: str) -> C:
    """Returns the configuration in which ``key`` has only the pending change that it had ``before``."""
    config, value = reverted(config, {key}), before.pending.changes.get(key)
    # An earlier pending disk is listed as unused by now.
    changes = {} if value is None or is_disk_key(key) else {key: value}
    return config.with_pending(config.pending.stage(changes, before.pending.delete.keys() & {key}))


def with_dropped_as_unused[C: GuestConfig](before: C, after: C) -> C:
    """Returns the configuration ``after``, with an ``unused`` entry for each leftover volume.

    A volume is left over if it is pending in ``before`` and missing from ``after``. Only the guest's own
    volumes get an entry.
    """
    old_pending = before.pending.changes
    used_files = {disk.file for disk in (*after.disks.values(), *after.unused.values())}
    used_files |= {Disk.parse(value).file for key, value in after.pending.changes.items() if is_disk_key(key)}
    for disk in (Disk.parse(value) for key, value in sorted(old_pending.items()) if is_disk_key(key)):
        if disk.file not in used_files and owned(before.vmid, disk) is not None:
            after = after.with_unused(disk)
    return after


def promoted[C: GuestConfig](config: C, key: str) -> C:
    """Returns the configuration with the pending change of ``key`` applied."""
    pending = config.pending
    base = config.with_pending(pending.revert({key}))
    if key in pending.delete:
        deleted = frozenset({key})
        return base.changed({}, deleted, deleted & config.to_destroy)
    return base.changed({key: pending.changes[key]}, frozenset())
