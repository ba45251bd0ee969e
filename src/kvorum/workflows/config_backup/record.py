"""Stores what a restore has not brought back yet, and reminds the user of it and of the key."""

from __future__ import annotations

from urllib.parse import quote, unquote

import msgspec

from kvorum.core import lenient
from kvorum.core.errors import Conflict
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.storage import Storages
from kvorum.store import Edit, Store, Write, restore_marker
from kvorum.workflows.config_backup import keys
from kvorum.workflows.config_backup.runs import Run
from kvorum.workflows.pve_import.hold import RESTORED

FILE = restore_marker.RECORD
FOLDER = "priv/restored"
"""Has the archive's files that wait for a guest, a node or the release."""
CHECK = "settings"

SETTINGS_PAUSED = ProblemType(
    "settings-paused",
    Severity.WARNING,
    message="HA, replication, pruning and starts at boot are paused after the cluster's restore.",
    remedy="Check the guests, then run 'pvecm settings release'.",
    page_remedy="Check the guests, then release the cluster.",
    button="release",
    view=View(datacenter="backups"),
    manual="lost-cluster.md",
)
SETTINGS_READY = ProblemType(
    "settings-ready",
    Severity.WARNING,
    message="All nodes and guests are back, but the jobs and HA's entries of the last ones still wait.",
    remedy="Run 'pvecm settings release'.",
    page_remedy="Release them.",
    button="release",
    view=View(datacenter="backups"),
    manual="lost-cluster.md",
)
SETTINGS_KEY_UNSAVED = ProblemType(
    "settings-key-unsaved",
    Severity.NOTICE,
    message="To restore a lost cluster, you need its current key file.",
    remedy="Run 'pvecm settings key > FILE', and keep that file outside the cluster.",
    page_remedy="Download it, and keep it outside the cluster.",
    button="keyFile",
    view=View(datacenter="backups"),
    manual="lost-cluster.md",
)
SETTINGS_WAITING = ProblemType(
    "settings-waiting",
    Severity.NOTICE,
    values="names",
    message="These nodes and guests are not back after the cluster's restore: {names}.",
    remedy="Join the nodes, and run 'pvecm settings restore' again. To give them up, run 'pvecm settings "
    "release --forget'.",
    page_remedy="Join the nodes and repeat the restore, or give them up.",
    button="giveUp",
    view=View(datacenter="backups"),
    traits=Trait.UNSETTLED,
    manual="lost-cluster.md",
)


class Guest(msgspec.Struct, frozen=True):
    """A guest that is not back yet."""

    path: str
    """Its configuration in the archive."""
    primary: str
    """The former node that had its present disks."""
    is_held: bool = False
    """Whether its move into the former cluster was unconfirmed, so that an old server may still run it."""
    until: Run | None = None
    """The last run from which its backup may be, if the user has chosen an archive."""


class Record(msgspec.Struct, frozen=True):
    """A restore that is not finished. This is stored, so fields may only be added."""

    archive: str
    time: int
    cluster: str
    """The former cluster's name. It is empty for a lone node."""
    authority: str
    """The former cluster's CA certificate."""
    members: dict[str, list[str]]
    """The former nodes with their addresses."""
    guests: dict[int, Guest]


def read(edit: Edit) -> Record | None:
    """Returns the record, if a restore is not finished. Raises ``Conflict`` if it is damaged."""
    if not edit.exists(FILE):
        return None
    if (record := lenient.from_json(edit.text(FILE).encode(errors="replace"), Record)) is None:
        raise Conflict(f"/etc/pve/{FILE} is damaged; 'pvecm config history' has its earlier versions")
    return record


def write(edit: Edit, record: Record) -> None:
    """Replace the record."""
    edit.update(FILE, msgspec.json.encode(record).decode() + "\n")


def waiting(path: str) -> str:
    """Returns where a file of the archive waits."""
    return f"{FOLDER}/{quote(path, safe='')}"


def all_waiting(edit: Edit) -> list[str]:
    """Returns the paths in the archive of the files that wait."""
    paths = {f"{FOLDER}/{name}" for name in edit.store.names(FOLDER)}
    paths |= {e.path for e in edit.operations if isinstance(e, Write) and e.path.startswith(f"{FOLDER}/")}
    return sorted(unquote(path.rpartition("/")[2]) for path in paths if edit.exists(path))


def former_name(edit: Edit, node: str) -> str:
    """Returns the former node whose place a node has taken, or ""."""
    return edit.text(RESTORED.format(node=node)).partition("\n")[0]


def absent_nodes(edit: Edit, record: Record) -> list[str]:
    """Returns the former nodes that no member has replaced."""
    return sorted(record.members.keys() - {former_name(edit, n) or n for n in edit.store.membership.nodes})


async def problems(store: Store, storages: Storages) -> list[Problem]:
    """Returns what the user has left to do about the settings' backups."""
    found, cluster, edit = [], Object.cluster(), Edit(store)
    if restore_marker.is_paused(store):
        found.append(SETTINGS_PAUSED.at(cluster))
        lost, present = record.guests if (record := read(edit)) else {}, store.guests()
        if names := ", ".join(str(vmid) for vmid in sorted(lost) if str(vmid) not in present):
            found.append(_not_back(names))
        return found
    if (record := read(edit)) is not None:
        if names := ", ".join(map(str, (*absent_nodes(edit, record), *sorted(record.guests)))):
            found.append(_not_back(names))
        else:
            found.append(SETTINGS_READY.at(cluster))
    if keys.is_due(store, storages.config()):
        found.append(SETTINGS_KEY_UNSAVED.at(cluster))
    return found


def _not_back(names: str) -> Problem:
    return SETTINGS_WAITING.at(Object.cluster(), names=names)
