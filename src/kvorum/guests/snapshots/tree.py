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
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import Enum

from kvorum.core.ids import VolumeId
from kvorum.guests.config import Disk, GuestConfig
from kvorum.guests.config.drives import is_disk_key, is_foreign, owned, parse_drives
from kvorum.guests.config.pending import SECTION, Pending
from kvorum.guests.config.reading import read
from kvorum.guests.errors import GuestConfigError, GuestError
from kvorum.storage import snapshot_name

Row = dict[str, object]
CURRENT = "current"
_OWN = frozenset({
    "description", "parent", "runningcpu", "runningmachine", "running-nets-host-mtu", "snapstate", "snaptime",
    "vmstate",
})  # fmt: skip
"""The keys in a snapshot's section that describe the snapshot itself instead of the guest."""
_LEFT_OUT = _OWN | {"lock", "template"}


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
    def wakes(self) -> bool:
        """Whether the guest resumes running after a rollback to this snapshot.

        It does if the snapshot includes saved memory and all drives.
        """
        return self.memory is not None and not self.left_out

    @property
    def disks(self) -> dict[str, Disk]:
        """The drives that the snapshot includes, by key. These are the guest's own writable drives."""
        return _disks(self.vmid, self.settings, foreign=False)

    @property
    def left_out(self) -> dict[str, Disk]:
        """The drives whose volumes the guest does not own. The snapshot does not include their content."""
        return _disks(self.vmid, self.settings, foreign=True)


def disks(config: GuestConfig) -> dict[str, Disk]:
    """Returns the drives that a snapshot of the guest includes."""
    return _disks(config.vmid, config.settings, foreign=False)


def left_out(config: GuestConfig) -> dict[str, Disk]:
    """Returns the drives whose volumes the guest does not own. A snapshot does not include them."""
    return _disks(config.vmid, config.settings, foreign=True)


def snapshots(config: GuestConfig) -> dict[str, Snapshot]:
    """Returns a guest's snapshots by name."""
    found = {}
    for name in config.document.sections:
        if name != SECTION and ":" not in name:
            settings = {key: each.value for key, each in config.document.settings(name).items()}
            found[name] = Snapshot(config.vmid, name, settings, config.document.section_description(name))
    return found


def unsettled(config: GuestConfig) -> bool:
    """Returns whether an operation on one of the guest's snapshots is under way or was interrupted.

    The daemon calls this for every guest when it starts. To be fast, it only searches the lines for
    ``snapstate`` and parses no sections.
    """
    return any("snapstate" in line for line in config.document.lines)


def snapshot(config: GuestConfig, name: str) -> Snapshot:
    """Returns one snapshot. Raises ``GuestError`` if there is none with this name."""
    found = snapshots(config)
    if name not in found:
        there = ", ".join(sorted(found)) or "none"
        raise GuestError(f"snapshot '{name}' does not exist; VM {config.vmid} has: {there}")
    return found[name]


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
    if name in snapshots(config):
        raise GuestError(f"snapshot name '{name}' already used")


def rows(config: GuestConfig, digest: str, running: bool) -> list[Row]:
    """Returns the snapshots for the API, oldest first. The last row is the guest's present state."""
    found: list[Row] = []
    for each in sorted(snapshots(config).values(), key=lambda s: (s.taken_at, s.name)):
        row: Row = {"name": each.name, "description": each.description, "vmstate": each.memory is not None}
        if "snaptime" in each.settings:
            row["snaptime"] = each.taken_at
        for key in ("parent", "snapstate"):
            if key in each.settings:
                row[key] = each.settings[key]
        found.append(row)
    here: Row = {"name": CURRENT, "description": "You are here!", "digest": digest, "running": int(running)}
    if parent := config.text("parent"):
        here["parent"] = parent
    return [*found, here]


# The configuration after each step


def begun(config: GuestConfig, name: str, taken_at: int, description: str) -> GuestConfig:
    """Returns the configuration for starting a new snapshot.

    The guest is locked, and the snapshot gets a section with ``snapstate: prepare``.
    """
    settings = {
        key: value
        for key, value in {**config.unread, **config.settings}.items()
        if key not in _LEFT_OUT and not re.fullmatch(r"unused\d+", key)
    }
    if parent := config.text("parent"):
        settings["parent"] = parent
    settings |= {"snapstate": Step.TAKE.state, "snaptime": str(taken_at)}
    return _with(config, name, settings, description).edit({"lock": Step.TAKE.lock})


def taken(config: GuestConfig, name: str, memory: Mapping[str, str]) -> GuestConfig:
    """Returns the configuration with the snapshot marked as complete, and without the lock.

    ``memory`` contains the settings that describe the saved memory, such as ``vmstate``. It is empty for a
    snapshot without memory.
    """
    kept = {key: value for key, value in snapshot(config, name).settings.items() if key != "snapstate"}
    whole = _with(config, name, {**kept, **memory}, snapshot(config, name).description)
    return whole.edit({"parent": name}, _locked(whole, Step.TAKE))


def without_incomplete(config: GuestConfig, name: str) -> GuestConfig:
    """Returns the configuration without an incomplete snapshot, and without the lock."""
    return _with(config, name, {}, "").edit({}, _locked(config, Step.TAKE))


def marked(config: GuestConfig, name: str, step: Step) -> GuestConfig:
    """Returns the configuration for starting to delete a snapshot or to roll back to it.

    The operation ``step`` is recorded in the snapshot's ``snapstate`` and in the guest's lock.
    """
    found = snapshot(config, name)
    return _with(config, name, {**found.settings, "snapstate": step.state}, found.description).edit(
        {"lock": step.lock}
    )


def unlocked(config: GuestConfig) -> GuestConfig:
    """Returns the configuration without the lock of a snapshot operation. ``snapstate`` is kept."""
    return config.edit({}, _locked(config, *Step))


def rolled_back(config: GuestConfig, name: str, generation: str) -> GuestConfig:
    """Returns the configuration after a rollback, with the settings of the snapshot.

    Volumes that were added after the snapshot become ``unused``. The guest's notes, its unused volumes and
    ``protection`` stay as they are.

    If the guest has a ``vmgenid``, it is set to ``generation``. The new value tells the guest's operating
    system that it was rolled back. Raises ``GuestConfigError`` if the snapshot's section has errors.
    """
    found = snapshot(config, name)
    if wrong := next((fault for fault in read(config.document, name).faults if fault.essential), None):
        raise GuestConfigError(
            f"VM {config.vmid} can't be rolled back to '{name}': {wrong}; correct it in the file"
        )
    settings = {k: v for k, v in found.settings.items() if k not in _LEFT_OUT | {"protection"}}
    if len(settings.get("vmgenid", "")) > 1:
        settings["vmgenid"] = generation
    settings["parent"] = name
    kept = dict(config.unused)
    going = frozenset(config.settings) - frozenset(settings) - frozenset(kept) - {"protection"}
    section = {key: value for key, value in found.settings.items() if key != "snapstate"}
    after = _with(config, name, section, found.description).with_pending(Pending()).edit(settings, going)
    there = {disk.file for disk in after.disks.values()}
    after = after.edit({}, frozenset(key for key, disk in kept.items() if disk.file in there))
    waiting = [Disk.parse(v) for k, v in config.pending.changes.items() if is_disk_key(k)]
    return _with_unused(after, [*config.disks.values(), *waiting])


def deleted(config: GuestConfig, name: str) -> GuestConfig:
    """Returns the configuration after the snapshot ``name`` is deleted.

    Its child snapshots are attached to its parent. Volumes that appeared only in this snapshot become
    ``unused``.
    """
    found = snapshot(config, name)
    after = _with(config, name, {}, "")
    for each in snapshots(after).values():
        if each.parent == name:
            after = _with(after, each.name, _child_of(each.settings, found.parent), each.description)
    parent = {"parent": found.parent} if found.parent and config.text("parent") == name else {}
    orphan = frozenset({"parent"} if config.text("parent") == name and not parent else ())
    after = after.edit(parent, orphan | _locked(config, Step.DELETE))
    others = [disk for each in snapshots(after).values() for disk in each.disks.values()]
    named = {disk.file for disk in others}
    return _with_unused(after, [disk for disk in found.disks.values() if disk.file not in named])


def described(config: GuestConfig, name: str, description: str) -> GuestConfig:
    """Returns the configuration with new notes for a snapshot."""
    return _with(config, name, snapshot(config, name).settings, description)


def _disks(vmid: int, settings: Mapping[str, str], *, foreign: bool) -> dict[str, Disk]:
    written = {
        k: d
        for k, d in parse_drives(settings).items()
        if not (d.is_cdrom or d.flag("ro")) and d.file != "none"
    }
    return {key: disk for key, disk in written.items() if is_foreign(vmid, disk) == foreign}


def _with(config: GuestConfig, name: str, settings: Mapping[str, str], description: str) -> GuestConfig:
    return config.with_document(
        config.document.with_section(name, dict(sorted(settings.items())), description)
    )


def _locked(config: GuestConfig, *steps: Step) -> frozenset[str]:
    """Returns ``{"lock"}`` if the guest is locked by one of the operations in ``steps``, else an empty set.

    The caller deletes the returned keys to unlock the guest. This way, an operation that is completed late
    never removes the lock of a newer operation.
    """
    return frozenset({"lock"} if config.lock in {step.lock for step in steps} else ())


def _child_of(settings: Mapping[str, str], parent: str) -> dict[str, str]:
    rest = {key: value for key, value in settings.items() if key != "parent"}
    return {**rest, "parent": parent} if parent else rest


def _with_unused(config: GuestConfig, drives: Iterable[Disk]) -> GuestConfig:
    """Returns the configuration with an ``unusedN`` entry for the volume of each of these drives.

    Skips a volume if the guest does not own it, or if a setting already names it.
    """
    waiting = [Disk.parse(v) for k, v in config.pending.changes.items() if is_disk_key(k)]
    named = {disk.file for disk in (*config.disks.values(), *config.unused.values(), *waiting)}
    for disk in drives:
        if disk.file not in named and owned(config.vmid, disk) is not None:
            config = config.with_unused(disk)
            named.add(disk.file)
    return config
