"""Reads and changes a guest's snapshots in its configuration. Does no I/O.

Each snapshot has its own section, with a copy of the guest's settings from when the snapshot was taken. The
section also contains ``parent`` (the preceding snapshot), ``snaptime``, and the snapshot's notes as comments.
A snapshot with memory adds ``vmstate``, ``runningmachine`` and ``runningcpu``.

An operation on a snapshot sets ``snapstate`` in the section before it changes anything else. After an
interruption, this value tells the daemon what to do: ``prepare`` (taking the snapshot) is undone, while
``delete`` and ``rollback`` are completed.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import NotRequired, TypedDict

from kvorum.core import plain_text
from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import GuestConfigError, GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.keep.permit import Thing
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.document import RawLine
from kvorum.guests.model.config.drives import is_disk_key, is_foreign, owned, parse_drives
from kvorum.guests.model.config.pending import SECTION, Pending
from kvorum.guests.model.config.reading import read
from kvorum.guests.model.vm_config import Machine
from kvorum.guests.model.vm_config.cloud import INSTANCE_KEY
from kvorum.storage.model import snapshot_name
from kvorum.storage.names import is_lun

_HIBERNATION = frozenset({"vmstate", "runningmachine", "runningcpu", "running-nets-host-mtu"})


class Row(TypedDict):
    """A snapshot, or the present state with ``digest`` and ``running``."""

    name: str
    description: str
    vmstate: NotRequired[bool]
    snaptime: NotRequired[int]
    parent: NotRequired[str]
    snapstate: NotRequired[str]
    digest: NotRequired[str]
    running: NotRequired[int]


CURRENT = "current"
EXPIRY = "snapexpiry"
"""The key by which a snapshot goes by itself: ``NAME,until=UNIX_SECONDS`` or ``NAME,job=ID``.

The value names its snapshot, so a key that was copied into another snapshot has no effect there.
"""
_STORED_WORDS = "Restore point"
POINT_PREFIX = "replica-"
"""The beginning of the name of a restore point's snapshot. The point's id follows."""
_SCOPE = "snapscope"
"""Has the value ``disks`` during a rollback that leaves the guest's settings as they are.

The snapshot's keys whose volumes must stay as they are follow: ``disks,-scsi1``.
"""
COVERED = "snapdisks"
"""Lists the keys of the disks whose storage has the snapshot, or is ``none``.

By default, those are the guest's own writable disks.
"""
IDS = "snapids"
"""Has the ids (``disk_ids``) that a restore point's disks had when it was made: ``KEY=ID,...``."""
_SNAPSHOT_KEYS = frozenset({
    "description", "parent", "runningcpu", "runningmachine", "running-nets-host-mtu", "snapstate", "snaptime",
    "vmstate", COVERED, EXPIRY, IDS, _SCOPE,
})  # fmt: skip
"""The keys in a snapshot's section that describe the snapshot itself instead of the guest."""
_NOT_COPIED = _SNAPSHOT_KEYS | {"lock", "template"}


class Step(Enum):
    """An operation on a snapshot. Its value is a pair: the snapshot's ``snapstate`` and the guest's lock."""

    TAKE = ("prepare", "snapshot")
    ROLL_BACK = ("rollback", "rollback")
    DELETE = ("delete", "snapshot-delete")

    @property
    def state(self) -> str:
        """The value of ``snapstate``."""
        return self.value[0]

    @property
    def lock(self) -> str:
        """The guest's lock during the operation."""
        return self.value[1]


@dataclass(frozen=True, slots=True)
class Snapshot:
    """One snapshot."""

    vmid: int
    """The guest's id."""
    name: str
    settings: Mapping[str, str]
    description: str
    raw: tuple[RawLine, ...] = field(default=(), compare=False)
    """A container's ``lxc.*`` lines."""

    @property
    def parent(self) -> str:
        """The name of the parent snapshot; empty if there is none."""
        return self.settings.get("parent", "")

    @property
    def taken_at(self) -> int:
        """When the snapshot was taken, in Unix seconds; 0 if that is unknown."""
        text = self.settings.get("snaptime", "")
        return int(text) if text.isdigit() else 0

    @property
    def until(self) -> int:
        """When a snapshot that undoes going back expires, in Unix seconds; 0 for any other snapshot."""
        text = self._expiry("until")
        return int(text) if text.isdecimal() else 0

    @property
    def job(self) -> str:
        """The id of the snapshot job whose retention applies, or ""."""
        return self._expiry("job")

    @property
    def ids(self) -> dict[str, str]:
        """The id of each disk of a restore point, by key. See ``IDS``."""
        pairs = (each.partition("=") for each in self.settings.get(IDS, "").split(","))
        return {key: id for key, _, id in pairs if id}

    def _expiry(self, field: str) -> str:
        start, _, value = self.settings.get(EXPIRY, "").partition("=")
        return value if start == f"{self.name},{field}" else ""

    @property
    def point(self) -> str:
        """The id of the restore point that a failover or a migration has turned into this snapshot, or ""."""
        is_point = is_restore_point(self) or (self.until and self.name.startswith(POINT_PREFIX))
        return self.name.removeprefix(POINT_PREFIX) if is_point else ""

    @property
    def step(self) -> Step | None:
        """The operation that is under way or was interrupted."""
        state = self.settings.get("snapstate")
        return next((step for step in Step if step.state == state), None)

    @property
    def memory(self) -> VolumeId | None:
        """The volume with the saved memory; ``None`` if ``vmstate`` is missing or can't be parsed."""
        try:
            return VolumeId.parse(self.settings["vmstate"]) if "vmstate" in self.settings else None
        except ValueError:
            return None

    @property
    def resumes_guest(self) -> bool:
        """Whether the guest resumes running after a rollback to this snapshot.

        It does if the snapshot includes all drives, and memory that Kvorum has saved.
        """
        return self.memory is not None and not self.excluded_disks and not self.has_foreign_memory

    @property
    def has_foreign_memory(self) -> bool:
        """Whether the snapshot includes memory that Proxmox VE has saved."""
        return self.memory is not None and Machine.is_of_proxmox(self.settings.get("runningmachine", ""))

    @property
    def disks(self) -> dict[str, Disk]:
        """The drives whose storage has the snapshot, by key. See ``COVERED``."""
        if COVERED not in self.settings:
            return _disks(self.vmid, self.settings, foreign=False)
        keys = self.settings[COVERED].split(",")
        drives = _drives_and_unused(self.settings).items()
        return {key: disk for key, disk in drives if key in keys and not is_foreign(self.vmid, disk)}

    @property
    def whole_disks(self) -> dict[str, Disk]:
        """The writable drives that have the snapshot's state as their present content.

        A rollback attaches them, so the snapshot ends with it.
        """
        writable = _disks(self.vmid, self.settings, foreign=False) if COVERED in self.settings else {}
        return {key: disk for key, disk in writable.items() if key not in self.disks}

    @property
    def read_only_disks(self) -> dict[str, Disk]:
        """The drives that were read-only. A rollback attaches them again, with their present content."""
        return {key: disk for key, disk in parse_drives(self.settings).items() if is_never_written(key, disk)}

    @property
    def excluded_disks(self) -> dict[str, Disk]:
        """The drives whose volumes the guest does not own. The snapshot does not include their content."""
        return _disks(self.vmid, self.settings, foreign=True)


def disks(config: GuestConfig) -> dict[str, Disk]:
    """Returns the drives that a snapshot of the guest includes."""
    return _disks(config.vmid, config.settings, foreign=False)


def left_out(config: GuestConfig) -> dict[str, Disk]:
    """Returns the drives that no snapshot includes: others' volumes, and paths with ``backup=0``."""
    return _disks(config.vmid, config.settings, foreign=True)


def beyond_reach(config: GuestConfig) -> dict[str, Disk]:
    """Returns the LUNs and paths that rule out a snapshot, because the user wants their data in backups."""
    return {
        key: disk
        for key, disk in (disks(config) | left_out(config)).items()
        if (disk.volume is None or is_lun(disk.volume)) and disk.flag("backup", True)
    }


def check_reach(config: GuestConfig) -> None:
    """Raise ``GuestError`` if a snapshot would lack a disk without the user's consent."""
    for key, disk in beyond_reach(config).items():
        what = "path" if disk.volume is None else "LUN"
        raise GuestError(
            f"{config.label}: can't create a snapshot: {key} is the {what} '{disk.file}', which has no "
            "snapshots; move it to a storage that has them, or give it backup=0 to leave it out of "
            "snapshots and backups"
        )


def bind_mounts(config: GuestConfig) -> dict[str, Disk]:
    """Returns a container's mount points that show a folder or a device of the node. No copy has them."""
    return {key: disk for key, disk in config.disks.items() if _is_bind_mount(key, disk)}


def _is_bind_mount(key: str, disk: Disk) -> bool:
    return key.startswith("mp") and disk.volume is None


def is_never_written(key: str, disk: Disk) -> bool:
    """Returns whether a drive is a VM's read-only disk. The node opens a container's volume for writing."""
    return disk.flag("ro") and not (key == "rootfs" or key.startswith("mp"))


def raw_lines(config: GuestConfig, name: str = "") -> tuple[RawLine, ...]:
    """Returns a container's ``lxc.*`` lines in the snapshot ``name``, or else the present ones."""
    sections = ((name,) if name else ("", SECTION)) if config.schema.has_raw_lines else ()
    return tuple(line for section in sections for line in config.document.raw_lines(section))


def with_raw_lines[C: GuestConfig](config: C, raw: Iterable[RawLine], name: str = "") -> C:
    """Returns a container's configuration with these ``lxc.*`` lines, in its main part or in a snapshot."""
    if not config.schema.has_raw_lines:
        return config
    return config.with_document(config.document.with_raw_lines(tuple(raw), name))


def snapshots(config: GuestConfig) -> dict[str, Snapshot]:
    """Returns a guest's snapshots by name."""
    return {name: _read(config, name) for name in names_of(config)}


def names_of(config: GuestConfig) -> list[str]:
    """Returns the names of a guest's snapshots, without reading their sections."""
    return [name for name in config.document.sections if name != SECTION and ":" not in name]


def states(config: GuestConfig) -> set[Thing]:
    """Returns a guest's snapshots, as a permit names them."""
    return {Thing.of_state(config.vmid, name) for name in names_of(config)}


def _read(config: GuestConfig, name: str) -> Snapshot:
    settings, notes = config.document.values(name), config.document.section_description(name)
    return Snapshot(config.vmid, name, settings, notes, raw_lines(config, name))


def with_snapshot[C: GuestConfig](config: C, added: Snapshot) -> C:
    """Returns the configuration with a snapshot that comes from a replica."""
    document = config.document.with_section(added.name, added.settings, added.description)
    return with_raw_lines(config.with_document(document), added.raw, added.name)


def restore_points(config: GuestConfig) -> dict[str, Snapshot]:
    """Returns the snapshots that a failover or a migration has made from a replica's restore points.

    Unlike a user's snapshots, they never keep the guest from migrating.
    """
    found = (_read(config, name) for name in names_of(config) if name.startswith("replica-"))
    return {each.name: each for each in found if is_restore_point(each)}


def is_point_name(name: str) -> bool:
    """Returns whether a snapshot's name is that of a restore point."""
    return re.fullmatch("replica-[0-9a-f]{16}", name) is not None


def is_restore_point(snapshot: Snapshot) -> bool:
    """Returns whether a snapshot has a restore point's name and note. With another note, it is the user's."""
    if not is_point_name(snapshot.name):
        return False
    note = snapshot.description.strip()
    job = re.search(r"(?<!\d)\d+-\d+", note)
    return job is not None and note in (point_note(job[0], expires=each) for each in (False, True))


def point_job(snapshot: Snapshot) -> str:
    """Returns the id of the job by whose rules a restore point expires, or "" if it does not."""
    note = snapshot.description.strip()
    job = re.search(r"(?<!\d)\d+-\d+", note)
    return job[0] if job is not None and note == point_note(job[0], expires=True) else ""


def point_note(job: str, *, expires: bool) -> str:
    """Returns the note of a restore point. Stored snapshots are recognized by it, so never change it."""
    note = f"{_STORED_WORDS} of replication job {job}"
    return f"{note}. It expires, unless you change this note." if expires else note


def unsettled(config: GuestConfig) -> bool:
    """Returns whether an operation on one of the guest's snapshots is under way or was interrupted.

    The daemon calls this for every guest when it starts. To be fast, it only searches the lines for
    ``snapstate`` and parses no sections.
    """
    candidates = (line for line in config.document.lines if "snapstate" in line)
    return any(plain_text.stripped(line.partition(":")[0]) == "snapstate" for line in candidates)


def may_have_undo(config: GuestConfig) -> bool:
    """Returns whether a guest seems to have a snapshot that undoes going back. Parses no sections."""
    return any(",until=" in line for line in config.document.lines)


def snapshot(config: GuestConfig, name: str) -> Snapshot:
    """Returns one snapshot. Raises ``GuestError`` if there is none with this name."""
    if name not in names_of(config):
        names = ", ".join(sorted(names_of(config))) or "none"
        raise GuestError(f"snapshot '{name}' does not exist; {config.label} has: {names}")
    return _read(config, name)


def check_name(config: GuestConfig, name: str) -> None:
    """Raise ``GuestError`` if a new snapshot can't have this name."""
    try:
        snapshot_name(name)
    except ValueError as error:
        raise GuestError(str(error)) from None
    if name.lower() in (CURRENT, SECTION.lower()):
        raise GuestError(
            f"a snapshot can't be called '{name}', because the name is reserved; choose another name"
        )
    if name in names_of(config):
        raise GuestError(f"snapshot name '{name}' already used").because(ErrorCode.NAME_TAKEN, name=name)


def rows(config: GuestConfig, digest: str, running: bool) -> list[Row]:
    """Returns the snapshots for the API, oldest first. The last row is the guest's present state."""
    result: list[Row] = []
    for entry in sorted(snapshots(config).values(), key=lambda s: (s.taken_at, s.name)):
        row: Row = {"name": entry.name, "description": entry.description, "vmstate": entry.memory is not None}
        if is_restore_point(entry):
            row["description"] = entry.description.replace(_STORED_WORDS, "Earlier replica")
        if "snaptime" in entry.settings:
            row["snaptime"] = entry.taken_at
        for key in ("parent", "snapstate"):
            if key in entry.settings:
                row[key] = entry.settings[key]
        result.append(row)
    current: Row = {
        "name": CURRENT,
        "description": "You are here!",
        "digest": digest,
        "running": int(running),
    }
    if parent := config.text("parent"):
        current["parent"] = parent
    return [*result, current]


# The configuration after each step


def begun[C: GuestConfig](
    config: C, name: str, taken_at: int, description: str, extra: Mapping[str, str] | None = None
) -> C:
    """Returns the configuration for starting a new snapshot.

    The guest is locked, and the snapshot gets a section with ``snapstate: prepare``. ``extra`` adds settings
    to that section, such as ``expiry(...)``.
    """
    settings = {
        key: value
        for key, value in {**config.ignored, **config.settings}.items()
        if key not in _NOT_COPIED and not _is_unused(key)
    }
    if parent := config.text("parent"):
        settings["parent"] = parent
    settings |= {**(extra or {}), "snapstate": Step.TAKE.state, "snaptime": str(taken_at)}
    after = with_raw_lines(_with_section(config, name, settings, description), raw_lines(config), name)
    return after.edit({"lock": Step.TAKE.lock})


def taken[C: GuestConfig](config: C, name: str, memory: Mapping[str, str]) -> C:
    """Returns the configuration with the snapshot marked as complete, and without the lock.

    ``memory`` contains the settings that describe the saved memory, such as ``vmstate``. It is empty for a
    snapshot without memory.
    """
    settings = {key: value for key, value in snapshot(config, name).settings.items() if key != "snapstate"}
    completed = _with_section(config, name, {**settings, **memory}, snapshot(config, name).description)
    return completed.edit({"parent": name}, _lock_keys(completed, Step.TAKE))


def without_incomplete[C: GuestConfig](config: C, name: str) -> C:
    """Returns the configuration without an incomplete snapshot, and without the lock."""
    return _with_section(config, name, {}, "").edit({}, _lock_keys(config, Step.TAKE))


def marked[C: GuestConfig](
    config: C, name: str, step: Step, *, disks_only: bool = False, spared: Iterable[str] = ()
) -> C:
    """Returns the configuration with the guest locked and the snapshot's ``snapstate`` set.

    ``step`` is the operation that is about to begin: a deletion or a rollback. A rollback with ``disks_only``
    keeps the guest's settings, and the volumes that the snapshot has under the ``spared`` keys.
    """
    target = snapshot(config, name)
    scope = {_SCOPE: ",-".join(("disks", *sorted(spared)))} if disks_only else {}
    settings = {**_settled(target), "snapstate": step.state} | scope
    return _with_section(config, name, settings, target.description).edit({"lock": step.lock})


def _settled(target: Snapshot) -> dict[str, str]:
    """Returns a snapshot's settings without those of an operation on it."""
    return {key: value for key, value in target.settings.items() if key not in ("snapstate", _SCOPE)}


def unmarked[C: GuestConfig](config: C, name: str) -> C:
    """Returns the configuration in which no operation on a snapshot has begun."""
    target = snapshot(config, name)
    settings = _settled(target)
    return (
        config if settings == target.settings else _with_section(config, name, settings, target.description)
    )


def unlocked[C: GuestConfig](config: C) -> C:
    """Returns the configuration without the lock of a snapshot operation. ``snapstate`` is kept."""
    return config.edit({}, _lock_keys(config, *Step))


def awake[C: GuestConfig](config: C) -> C:
    """Returns the configuration without the lock and the other settings of a hibernation."""
    return config.edit({}, (_HIBERNATION & config.settings.keys()) | {"lock"})


def rolled_back[C: GuestConfig](config: C, name: str, generation: str) -> C:
    """Returns the configuration after a rollback, with the settings of the snapshot.

    Volumes that were added after the snapshot become ``unused``. The guest's notes, its unused volumes and
    ``protection`` stay as they are.

    If the guest has a ``vmgenid``, it is set to ``generation``. The new value tells the guest's operating
    system that it was rolled back. Raises ``GuestConfigError`` if the snapshot's section has errors.
    """
    target = snapshot(config, name)
    if _SCOPE in target.settings:
        return _with_disks_rolled_back(config, target, generation)
    if blocker := next(
        (fault for fault in read(config.schema, config.document, name).faults if fault.essential), None
    ):
        raise GuestConfigError(
            f"{config.label} can't be rolled back to '{name}': {blocker}; correct it in the file"
        )
    if "rootfs" in config.settings and "rootfs" not in target.settings:
        raise GuestConfigError(
            f"{config.label} can't be rolled back to '{name}', because that snapshot has lost its rootfs"
        )
    omitted = _NOT_COPIED | {"protection", *filter(_is_unused, target.settings)}
    settings = {key: value for key, value in target.settings.items() if key not in omitted}
    if len(settings.get("vmgenid", "")) > 1:
        settings["vmgenid"] = generation
    settings["parent"] = name
    if INSTANCE_KEY in config.settings:  # a snapshot from Proxmox VE is older than this setting
        settings.setdefault(INSTANCE_KEY, config.settings[INSTANCE_KEY])
    unused = dict(config.unused)
    removed_keys = frozenset(config.settings) - frozenset(settings) - frozenset(unused) - {"protection"}
    after = (
        _with_section(config, name, _settled(target), target.description)
        .with_pending(Pending())
        .edit(settings, removed_keys)
    )
    after = with_raw_lines(after, raw_lines(config, name))
    attached = {disk.file for disk in after.disks.values()}
    after = after.edit({}, frozenset(key for key, disk in unused.items() if disk.file in attached))
    pending_disks = [Disk.parse(v) for k, v in config.pending.changes.items() if is_disk_key(k)]
    return _with_unused(after, [*config.disks.values(), *pending_disks])


def disks_to_roll_back(config: GuestConfig, target: Snapshot) -> dict[str, Disk]:
    """Returns the disks that a recorded rollback changes."""
    spared = target.settings.get(_SCOPE, "").split(",-")[1:]
    return overwritten(config, target.name, disks_only=_SCOPE in target.settings, spared=spared)


def overwritten(
    config: GuestConfig, name: str, *, disks_only: bool, spared: Collection[str] = ()
) -> dict[str, Disk]:
    """Returns the disks that a rollback changes. One that keeps the settings leaves detached disks alone."""
    attached = {disk.file for disk in disks(config).values()}
    then = snapshot(config, name).disks.items()
    return {k: d for k, d in then if (d.file in attached and k not in spared) or not disks_only}


def _with_disks_rolled_back[C: GuestConfig](config: C, target: Snapshot, generation: str) -> C:
    """Returns the configuration in which only the sizes of the disks are those of the snapshot."""
    written = disks_to_roll_back(config, target).values()
    sizes = {disk.file: disk.options["size"] for disk in written if "size" in disk.options}
    changes = {"parent": target.name}
    for key, disk in disks(config).items():
        if sizes.get(disk.file) not in (None, disk.options.get("size")):
            changes[key] = str(Disk(disk.file, {**disk.options, "size": sizes[disk.file]}))
    if len(config.text("vmgenid")) > 1:
        changes["vmgenid"] = generation
    settled = _with_section(config, target.name, _settled(target), target.description)
    return settled.edit(changes, frozenset({"lock"}))


def surviving(config: GuestConfig, missing: Collection[str]) -> dict[str, Snapshot]:
    """Returns the snapshots without the drives whose volumes are ``missing``. One that loses all is gone."""
    found = {}
    for name, each in snapshots(config).items():
        lost = {key for key, disk in _drives_and_unused(each.settings).items() if disk.file in missing}
        rest = replace(each, settings={key: value for key, value in each.settings.items() if key not in lost})
        if not lost or rest.disks or rest.whole_disks:
            found[name] = rest
    return found


def with_snapshots_of[C: GuestConfig](
    before: GuestConfig, after: C, *, keeps_notes: bool, missing: Collection[str]
) -> C:
    """Returns a restored guest's configuration with the snapshots of the disks that it had before.

    With ``keeps_notes``, the guest keeps its notes too, because no snapshot could bring them back. The
    snapshots lose the drives whose volumes are ``missing``, because a later volume may get such a name.
    """
    if keeps_notes and (notes := before.document.description):
        after = after.edit({"description": notes})
    rest = surviving(before, missing)
    for each in rest.values():
        settings = {key: value for key, value in each.settings.items() if key != "parent" or value in rest}
        after = with_snapshot(after, replace(each, settings=settings))
    return after


def check_attaching(config: GuestConfig, changes: Mapping[str, str]) -> None:
    """Raise ``GuestError`` if new settings let any guest write to a disk that a snapshot keeps as it is."""
    drives = {k: d for k, d in parse_drives(changes).items() if not is_never_written(k, d)}
    if not drives or not any(COVERED in line for line in config.document.lines):
        return
    in_use = {disk.file for disk in (disks(config) | config.unused).values()}
    for each in snapshots(config).values():
        kept = {disk.file for disk in each.whole_disks.values()} - in_use
        for key in sorted(key for key, disk in drives.items() if disk.file in kept):
            raise GuestError(
                f"{key}: '{drives[key].file}' is the only copy of snapshot '{each.name}', which a write "
                f"would change; go back to that snapshot, or run '{config.type.timeline(config.vmid)} "
                f"--clone {each.name}'"
            )


def without_snapshots[C: GuestConfig](config: C) -> C:
    """Returns the configuration without the sections of its snapshots."""
    for name in names_of(config):
        config = _with_section(config, name, {}, "")
    return config


def deleted[C: GuestConfig](config: C, name: str, *, keeps_volumes: bool = True) -> C:
    """Returns the configuration after the snapshot ``name`` is deleted.

    The snapshot's parent inherits the snapshot's children. Volumes that only this snapshot used become
    ``unused`` if ``keeps_volumes``, unless the snapshot has only kept them to undo a restore.
    """
    target = snapshot(config, name)
    others = {other: config.document.values(other) for other in names_of(config) if other != name}
    children = {other: {"parent": target.parent} for other in others if others[other].get("parent") == name}
    after = config.with_document(config.document.with_values(children).with_section(name, {}))
    parent = {"parent": target.parent} if target.parent and config.text("parent") == name else {}
    removed_keys = frozenset({"parent"} if config.text("parent") == name and not parent else ())
    after = after.edit(parent, removed_keys | _lock_keys(config, Step.DELETE))
    if target.until or not keeps_volumes:
        return after
    distinct = {setting for settings in others.values() for setting in settings.items()}
    drives = ({key: value} for key, value in distinct if is_disk_key(key))
    referenced = {disk.file for each in drives for disk in _disks(config.vmid, each, foreign=False).values()}
    own = (target.disks | target.whole_disks).values()
    return _with_unused(after, [disk for disk in own if disk.file not in referenced])


def with_volumes_renamed[C: GuestConfig](config: C, names: Mapping[str, str]) -> C:
    """Returns the configuration with other volumes in its snapshots. ``names`` maps old ids to new ones."""
    changes: dict[str, dict[str, str]] = {}
    for each in snapshots(config).values():
        settings = changes[each.name] = {}
        for key, disk in _drives_and_unused(each.settings).items():
            if names.get(disk.file, disk.file) != disk.file:
                options = {name: value for name, value in disk.options.items() if name != "format"}
                settings[key] = str(Disk(names[disk.file], options))
        if (memory := each.settings.get("vmstate", "")) in names:
            settings["vmstate"] = names[memory]
    return config.with_document(config.document.with_values(changes))


def described[C: GuestConfig](config: C, name: str, description: str) -> C:
    """Returns the configuration with new notes for a snapshot. With other notes, it no longer expires."""
    before = snapshot(config, name)
    settings = dict(before.settings)
    if description.strip() != before.description.strip():
        settings.pop(EXPIRY, None)
    return _with_section(config, name, settings, description)


def expiry(name: str, *, until: int = 0, job: str = "") -> dict[str, str]:
    """Returns the setting for the section of a snapshot that expires at a time, or by a job's retention."""
    return {EXPIRY: f"{name},job={job}" if job else f"{name},until={until}"}


def covering(config: GuestConfig, wanted: Mapping[str, Disk]) -> dict[str, str]:
    """Returns the settings for the section of a snapshot that only the storages of these disks have."""
    if wanted.keys() == disks(config).keys():
        return {}
    unused = {key: disk.file for key, disk in wanted.items() if _is_unused(key)}
    return {COVERED: ",".join(sorted(wanted)) or "none", **unused}


def _is_unused(key: str) -> bool:
    return re.fullmatch(r"unused\d+", key) is not None


def _drives_and_unused(settings: Mapping[str, str]) -> dict[str, Disk]:
    return parse_drives(settings) | {key: Disk(file, {}) for key, file in settings.items() if _is_unused(key)}


def _disks(vmid: int, settings: Mapping[str, str], *, foreign: bool) -> dict[str, Disk]:
    writable = {
        k: d
        for k, d in parse_drives(settings).items()
        if not (d.is_cdrom or is_never_written(k, d)) and d.file != "none" and not _is_bind_mount(k, d)
    }
    return {key: disk for key, disk in writable.items() if _is_left_out(vmid, disk) == foreign}


def _is_left_out(vmid: int, disk: Disk) -> bool:
    return is_foreign(vmid, disk) or (disk.volume is None and not disk.flag("backup", True))


def _with_section[C: GuestConfig](config: C, name: str, settings: Mapping[str, str], description: str) -> C:
    return config.with_document(
        config.document.with_section(name, dict(sorted(settings.items())), description)
    )


def _lock_keys(config: GuestConfig, *steps: Step) -> frozenset[str]:
    """Returns ``{"lock"}`` if the guest is locked by one of the operations in ``steps``, else an empty set.

    The caller deletes the returned keys to unlock the guest. This way, an operation that is completed late
    never removes the lock of a newer operation.
    """
    return frozenset({"lock"} if config.lock in {step.lock for step in steps} else ())


def _with_unused[C: GuestConfig](config: C, drives: Iterable[Disk]) -> C:
    """Returns the configuration with an ``unusedN`` entry for the volume of each of these drives.

    Skips a volume if the guest does not own it, or if a setting already names it.
    """
    pending_disks = [Disk.parse(v) for k, v in config.pending.changes.items() if is_disk_key(k)]
    referenced = {disk.file for disk in (*config.disks.values(), *config.unused.values(), *pending_disks)}
    for disk in drives:
        if disk.file not in referenced and owned(config.vmid, disk) is not None:
            config = config.with_unused(disk)
            referenced.add(disk.file)
    return config
