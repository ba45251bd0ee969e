"""Plans how a migration copies a volume with its snapshots. Does no I/O.

The source sends one state after the other, and the target takes a snapshot after each. Only the differences
to a state that the target already has are sent. That state is the step's base.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kvorum.core.guest_errors import GuestError
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.storage.model import Capabilities

PRESENT = tree.CURRENT
"""The name of the volume's present state."""
EMPTY = "(empty)"
"""Stands for the new volume's state. The target keeps it as a snapshot only while a later step needs it."""


@dataclass(frozen=True, slots=True)
class Step:
    """The copy of one state, whose size is ``size`` bytes."""

    state: str
    size: int
    base: str
    rolls_back: bool
    """Whether the target must first return to ``base``."""


def states(config: GuestConfig, volume: str) -> dict[str, str]:
    """Maps each state of a volume to the nearest earlier state from which it descends, or to "".

    A snapshot comes after its parent, and otherwise in the order of time. ``PRESENT`` comes last.
    """
    snapshots = tree.snapshots(config)
    has_volume = {name for name, each in snapshots.items() if volume in (d.file for d in each.disks.values())}

    def ancestors(parent: str) -> list[str]:
        names: list[str] = []
        while parent in snapshots and parent not in names:  # a file that was edited by hand can have a loop
            names.append(parent)
            parent = snapshots[parent].parent
        return names

    def age(name: str) -> tuple[int, int, str]:
        line = ancestors(name)
        return max(snapshots[each].taken_at for each in line), len(line), name  # a clock can go back

    parents = {name: snapshots[name].parent for name in sorted(has_volume, key=age)}
    result: dict[str, str] = {}
    for name, parent in {**parents, PRESENT: config.text("parent")}.items():
        result[name] = next((each for each in ancestors(parent) if each in result), "")
    return result


def steps(origins: Mapping[str, str], sizes: Mapping[str, int], *, any_rollback: bool) -> list[Step]:
    """Returns the steps for the result of ``states``. ``sizes`` has each state's size.

    Without ``any_rollback``, each step builds on the previous one. A volume can't shrink, so this raises
    ``GuestError`` if a state is smaller than the previous one.
    """
    result: list[Step] = []
    for state, origin in origins.items():
        previous = result[-1].state if result else EMPTY
        sent = [step.state for step in reversed(result)]
        candidates = [*filter(None, [origin]), *sent] if any_rollback else sent[:1]
        base = next((name for name in candidates if sizes[name] <= sizes[state]), EMPTY)
        if base != previous and not any_rollback:
            raise GuestError(f"it is larger in snapshot '{previous}' than afterwards")
        result.append(Step(state, sizes[state], base, base != previous))
    return result


def drive_key(config: GuestConfig, volume: str) -> str:
    """Returns the drive as which a snapshot has the volume, such as ``tpmstate0``, or "" if none has it."""
    drives = (item for each in tree.snapshots(config).values() for item in each.disks.items())
    return next((key for key, disk in drives if disk.file == volume), "")


def first_branch(origins: Mapping[str, str]) -> str:
    """Returns the first snapshot from which the volume's present state does not descend, or ""."""
    line, name = set(), PRESENT
    while name:
        line.add(name)
        name = origins[name]
    return next((name for name in origins if name not in line), "")


def format_with_snapshots(key: str, format: str, target: Capabilities) -> str:
    """Returns the format in which a storage keeps a drive with snapshots, or "". Prefers ``format``."""
    formats: Sequence[str] = ("raw",) if key == "tpmstate0" else (format, *target.formats)
    usable = (each for each in formats if target.snapshots_of(each, small=key in STATE_DISKS) is not None)
    return next((each for each in usable if each in target.formats), "")
