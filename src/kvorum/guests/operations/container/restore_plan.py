"""Plans the restore of a container: its settings, and where the archive's files go. Does no I/O.

A backup is untrusted. So the new configuration is written afresh from the values that have passed their
checks, and it names no volume that the backup names.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from decimal import Decimal

from kvorum.core.errors import Failure, ParameterError
from kvorum.core.guest_errors import GuestConfigError, GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.container_config import ContainerConfig, Mount, Source
from kvorum.guests.model.container_config.mounts import ROOT
from kvorum.guests.operations import beside
from kvorum.guests.operations.restoring import RestoreOptions

DEFAULT_STORAGE = "local"
_MAX_FAULTS = 20
_OMITTED = ("description", "lock", "parent", "snapstate", "snaptime", "template")


@dataclass(frozen=True, slots=True)
class Restored:
    """A container that is yet to be restored."""

    config: ContainerConfig
    """Its new volumes have the form ``STORAGE:GIB``."""
    untouched: Mapping[str, str]
    """The paths of the mount points that get no files, by key: bind mounts, devices and existing volumes."""
    warnings: tuple[str, ...]
    qcow2: frozenset[str]
    """The keys of the volumes that were qcow2 images."""
    empty: frozenset[str]
    """The paths of the volumes that the backup has left out. The backup has only the old files that those
    volumes were hiding, which must not come back as their data."""
    absent: frozenset[str]
    """The keys of the backup's mount points whose files it lacks."""


def plan_of(
    text: str,
    options: RestoreOptions,
    present: ContainerConfig | None,
    has_storage: Callable[[str], bool],
    newer: Collection[str] = (),
    missing: Collection[str] = (),
) -> Restored:
    """Returns the plan for a backup whose configuration is ``text``. Raises ``KvorumError``.

    ``present`` is the container that the restore overwrites. As in Proxmox VE, a ``rootfs`` among the changes
    replaces all of the backup's mount points. ``newer`` are the keys that have got another volume since,
    and ``missing`` the present container's volumes that no longer exist.
    """
    changes = dict(options.changes or {})
    if present is not None and options.keeps_snapshots:
        present = tree.without_snapshots(present)  # they stay, and keep their own volumes
        drives = (present.disks | present.unused).items()
        present = present.edit({}, frozenset(key for key, disk in drives if disk.file in missing))
        newer = present.mounts.keys() if options.keeps_disks else newer
    saved = ContainerConfig.parse(options.vmid, text, "pct.conf")
    dropped = frozenset(
        key for key in (*saved.settings, *saved.ignored) if ROOT in changes and is_disk_key(key)
    )
    merged = saved.edit(changes, dropped - changes.keys())
    try:
        merged.check_complete()
    except GuestConfigError:
        faults = sorted(merged.faults, key=lambda fault: not fault.essential)
        raise GuestError(
            f"the backup's configuration is invalid: {faults[0] if faults else 'it has no rootfs'}; give the "
            "right value as an option of the restore"
        ).meaning(Failure.NEVER) from None
    warnings = [f"in the backup, {fault}; the restore leaves that out" for fault in merged.faults]
    if len(warnings) > _MAX_FAULTS:
        warnings[_MAX_FAULTS:] = [f"the restore leaves out {len(warnings) - _MAX_FAULTS} more invalid lines"]
    settings = {k: v for k, v in merged.settings.items() if k not in _OMITTED and not k.startswith("unused")}
    for key, mount in merged.mounts.items():
        if key not in changes:
            settings[key], warning = _from_backup(mount, merged.settings[key], options, present, has_storage)
            warnings += [f"{key}: {warning}"] if warning else []
    if options.is_beside:
        settings = beside.of_copy(settings) | {key: settings[key] for key in settings.keys() & changes.keys()}
    if options.unique:
        cards = {key: card for key, card in merged.cards.items() if key not in changes}
        settings |= {key: _without_mac(settings[key]) for key in cards}
    if merged.template and ("template" in changes or options.gives_template(present)):
        settings["template"] = "1"
    raw = "".join(f"{line.key}: {line.value}".rstrip() + "\n" for line in saved.document.raw_lines())
    notes = {"description": notes} if (notes := merged.document.description) else {}
    settings_text = ContainerConfig.parse(options.vmid, "").edit(settings | notes).document.render()
    config = ContainerConfig.parse(options.vmid, settings_text + raw)
    untouched = {key: mount.path for key, mount in config.mounts.items() if mount.disk.new_size_gib is None}
    if ROOT in untouched:
        raise ParameterError({ROOT: "a restore needs a new root volume; write STORAGE:GIB, such as local:8"})
    backed_up = {mount.path for mount in saved.mounts.values() if mount.is_archived}
    for key, top in untouched.items():
        for path in sorted(path for path in backed_up if f"{path}/".startswith(f"{top}/")):
            warnings.append(f"{key}: the backup's files in {path} are not restored, as this is no new volume")
            backed_up.remove(path)
    for volume in _kept_volumes(present, config, backed_up, newer) if present else ():
        warnings.append(
            f"the backup lacks the present data of '{volume}', so it stays as {config.free_unused}"
        )
        config = config.with_unused(Disk(str(volume), {}))
    qcow2 = frozenset(key for key, mount in saved.mounts.items() if mount.disk.file.endswith(".qcow2"))
    absent = frozenset(key for key, mount in saved.mounts.items() if not mount.is_archived)
    return Restored(config, untouched, tuple(warnings), qcow2, _left_empty(saved, config, backed_up), absent)


def _left_empty(saved: ContainerConfig, new: ContainerConfig, backed_up: set[str]) -> frozenset[str]:
    """Leaves out a folder that has a volume with a backup below it."""
    paths = {mount.path for mount in saved.mounts.values() if mount.volume and not mount.is_archived}
    paths &= {mount.path for mount in new.mounts.values()}
    return frozenset(top for top in paths if not any(f"{path}/".startswith(f"{top}/") for path in backed_up))


def _as_new(disk: Disk, storage: str, size_bytes: int) -> Disk:
    """Returns a mount point with the same options that asks for a new volume."""
    options = {key: value for key, value in disk.options.items() if key != "size"}
    return Disk(f"{storage}:{Decimal(size_bytes) / (1 << 30):f}", options)


def _from_backup(
    mount: Mount,
    setting: str,
    options: RestoreOptions,
    present: ContainerConfig | None,
    has_storage: Callable[[str], bool],
) -> tuple[str, str]:
    """Returns the setting for one of the backup's mount points, and a warning if it gets no files."""
    if mount.source is not Source.VOLUME and mount.key != ROOT:
        return str(mount.disk), ""
    for old in present.mounts.values() if present and mount.key != ROOT and not mount.is_archived else ():
        if old.path == mount.path and old.volume is not None:
            return str(old.disk), f"{mount.path} is not in the backup, so the container keeps '{old.volume}'"
    if not (size_bytes := mount.disk.size_bytes):
        example = f"--{mount.key} STORAGE:GIB" + ("" if mount.key == ROOT else f",mp={mount.path}")
        raise GuestError(f"{mount.key}: the backup does not say how large the volume is; add {example}")
    original = mount.volume.storage if mount.volume is not None else ""
    storage = options.storage or (original if has_storage(original) else DEFAULT_STORAGE)
    is_empty = mount.key != ROOT and not mount.is_archived
    warning = f"{mount.path} is not in the backup, so its volume is empty" if is_empty else ""
    return str(_as_new(mount.unarchived(setting), storage, size_bytes)), warning


def _without_mac(card: str) -> str:
    return ",".join(part for part in card.split(",") if part.partition("=")[0].strip() != "hwaddr")


def _kept_volumes(
    present: ContainerConfig, new: ContainerConfig, backed_up: set[str], newer: Collection[str]
) -> list[VolumeId]:
    """Returns the overwritten container's volumes that are the last copy of their files, and not in use."""
    covered = [
        mount for key, mount in present.mounts.items() if key not in (*present.left_out_of_backups, *newer)
    ]
    replaced = {mount.volume for mount in covered if mount.path in {"/", *backed_up}}
    attached = {mount.volume for mount in new.mounts.values()}
    return [volume for volume in own_volumes(present) if volume not in replaced | attached]
