"""Looks after what this node has lost when another history replaced its own (``store.set_aside``).

One problem names the files and the disks, and claims keep the disks that no guest has any more. Both last as
long as the folder with the files. A guest that the other side has started too is stopped here.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from kvorum.api.declaration import ROOT, TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import CONFIG_PATH
from kvorum.core.problems import Case, Object, Problem, ProblemType, Severity, View
from kvorum.core.reconciler import Reconciler
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.stray_qemus import StrayQemus
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Origin
from kvorum.guests.model.registry import Registry
from kvorum.replication.records import primary
from kvorum.storage import identities
from kvorum.storage.claims import Claim, Claimant, names_in
from kvorum.store import Store, is_private, set_aside

_PATHS_SHOWN = 4
LOOK_S = 2.0
"""The pause between two looks at a guest that runs here without its configuration."""

FILES_SET_ASIDE = ProblemType(
    "files-set-aside",
    Severity.WARNING,
    values="node folder removed changed added moved disks guests command cause",
    message="The nodes went on separately, and the cluster's configuration has replaced that of node {node} "
    "(removed: {removed}; changed: {changed}; added: {added}). The node has kept its disks (in the "
    "timelines of these guests: {moved}; without a guest: {disks}).{of_guests}",
    remedy="On {node}, {folder} has the node's own files and the full list. Copy what you still need to "
    "/etc/pve. Then delete the folder or move it elsewhere, which ends this entry.",
    page_message="The nodes went on separately, and the cluster's settings have replaced those of node "
    "{node}. That node has kept its disks, and a copy of its own settings.",
    page_remedy="They are in {folder} on {node}. Delete the folder if you miss nothing, which ends this "
    "entry.",
    view=View(node="shell"),
    cases={
        "guests": Case(
            page_message="The cluster went on without node {node}, and lacks these guests of that node: "
            "{guests}. The node has kept their disks and settings.",
            page_remedy="If you don't need them, delete {folder}. To get them back, run this in the shell of "
            "{node}: {command}",
        ),
        "id-taken": Case(
            page_message="The cluster went on without node {node}, and has given the ids of these guests of "
            "that node to others: {guests}. The node has kept their disks: {disks}.",
            page_remedy="Import each disk into a new guest on {node}. The settings are in {folder}. Then "
            "delete that folder, which ends this entry.",
        ),
    },
    manual="quorum.md",
)


@dataclass(frozen=True, slots=True)
class FormerGuest:
    """A guest that this node had, and whose configuration was set aside."""

    vmid: int
    config: str
    path: str
    identity: str | None
    """The identity that the guest had, or ``None`` if the cluster has the same one."""
    has_stayed: bool
    """Whether the other history had the guest on this node too."""

    @property
    def label(self) -> str:
        """The guest's id and name, such as ``VM 100 (web)``."""
        try:
            config = parse_config(self.vmid, self.config, self.path)
        except KvorumError:
            return str(self.vmid)
        return config.label if config.name in ("", config.label) else f"{config.label} ({config.name})"

    def files(self, removed: Iterable[str]) -> list[str]:
        """Returns the paths that bring the guest back, its configuration last. HA's records stay behind."""
        own = (path for path in removed if Path(path).stem == str(self.vmid) and not path.startswith("ha/"))
        return [*(path for path in own if not CONFIG_PATH.fullmatch(path)), self.path]

    def exists(self, store: Store) -> bool:
        """Returns whether the cluster has this guest, and not just another one with its id."""
        identity = identities.token_of(store, self.vmid)
        return bool(identity) and self.identity in (None, identity)

    def has_last_state(self, store: Store) -> bool:
        """Returns whether the guest is elsewhere now, and replication keeps its disks (``tenures``)."""
        return self.exists(store) and primary.node_of(store, self.vmid) not in ("", store.node)

    def left_volumes(self, store: Store) -> list[str]:
        """Returns the guest's volumes that neither a configuration nor a last state accounts for."""
        file = Registry(store).find_file(self.vmid) if self.exists(store) else None
        try:
            former = [
                ref for ref in volume_references(parse_config(self.vmid, self.config, self.path))
                if ref.is_owned
            ]  # fmt: skip
            present = volume_references(parse_config(self.vmid, file.text, file.path)) if file else []
        except KvorumError:
            return sorted(names_in(self.config))  # a broken configuration still protects its disks
        is_here = Registry(store).owner(self.vmid) == store.node
        is_followed = self.has_last_state(store) or is_here
        keys, volumes = {ref.key for ref in present}, {ref.volume for ref in present}
        if is_here and self.has_stayed:  # no last state has a volume that its key no longer names
            keys.clear()
        left = (ref for ref in former if not (is_followed and (ref.key in keys or ref.volume in volumes)))
        return sorted({str(ref.volume) for ref in left})


def _read(node: str, database: Path) -> dict[Path, tuple[set_aside.Differences, list[FormerGuest]]]:
    """Returns the folders beside the store's ``database``, each with its list and its guests. Blocks."""
    folders = set_aside.saved(database).items()
    return {folder: (listed, [*_guests(node, folder, listed)]) for folder, listed in folders}


def _guests(node: str, folder: Path, differences: set_aside.Differences) -> Iterator[FormerGuest]:
    files, saved = folder / set_aside.FILES, (*differences.removed, *differences.changed)
    for path in saved:
        if not (match := CONFIG_PATH.fullmatch(path)) or match["node"] != node:
            continue
        vmid = int(match["vmid"])
        identity = identities.ORIGINAL if identities.path(vmid) in differences.added else None
        with contextlib.suppress(OSError):  # the administrator may have moved the files away
            if identities.path(vmid) in saved:
                identity = (files / identities.path(vmid)).read_text(errors="replace").partition("\n")[0]
            config = (files / path).read_text(errors="replace")
            yield FormerGuest(vmid, config, path, identity, has_stayed=path in differences.changed)


async def find_problems(store: Store, database: Path) -> list[Problem]:
    """Returns an entry for each folder with files that were set aside beside the store's ``database``."""
    folders = await asyncio.to_thread(_read, store.node, database)
    return [_problem(store, folder, *contents) for folder, contents in folders.items()]


def _problem(
    store: Store, folder: Path, differences: set_aside.Differences, former: Sequence[FormerGuest]
) -> Problem:
    node = store.node
    gone = {guest.path for guest in former if not guest.exists(store)}
    lists = differences.removed, differences.changed, differences.added
    removed, changed, added = (_summary(paths, gone) for paths in lists)
    moved = _summary([str(guest.vmid) for guest in former if guest.has_last_state(store)])
    disks = _summary([volume for guest in former for volume in guest.left_volumes(store)])
    cluster = Object.cluster()  # the paths name the guests of all nodes
    lacking = [guest for guest in former if guest.path in gone]
    free = [guest for guest in lacking if str(guest.vmid) not in store.guests()]
    guests = _summary([guest.label for guest in free or lacking]) if lacking else None
    return FILES_SET_ASIDE.at(
        cluster,
        node=node,
        folder=str(folder),
        removed=removed,
        changed=changed,
        added=added,
        moved=moved,
        disks=disks,
        guests=guests,
        of_guests=f" The cluster lacks these guests of {node}: {guests}." if lacking else "",
        cause="guests" if free else "id-taken" if lacking else None,
        command=_bringing_back(folder, differences, free) if free else None,
    )


def _bringing_back(folder: Path, differences: set_aside.Differences, guests: Sequence[FormerGuest]) -> str:
    """Returns the command that brings the first few guests back. The entry then names the next ones."""
    paths = [path for guest in guests[:_PATHS_SHOWN] for path in guest.files(differences.removed)]
    return f"cd {shlex.quote(str(folder / set_aside.FILES))} && cp --parents {shlex.join(paths)} /etc/pve"


def _summary(paths: Sequence[str], gone: Collection[str] = ()) -> str:
    """Returns the first paths in a form that needs no translation. Hides private names.

    The guests that are ``gone`` from the cluster come first, and then the other guests.
    """
    ordered = sorted(paths, key=lambda p: (p not in gone, not CONFIG_PATH.fullmatch(p), is_private(p)))
    names = ["priv/…" if is_private(path) else path[:100] for path in ordered[:_PATHS_SHOWN]]
    more = f" (+{len(paths) - _PATHS_SHOWN})" if len(paths) > _PATHS_SHOWN else ""
    return ", ".join(names) + more if names else "-"


class SetAsideClaims(Claimant):
    """Keeps the disks that only a configuration in such a folder names."""

    label = "set-aside"

    def __init__(self, store: Store, database: Path) -> None:
        self._store, self._database = store, database

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        folders = await asyncio.to_thread(_read, self._store.node, self._database)
        return [
            Claim(
                name=volume,
                type=self.label,
                holder=str(folder),
                reason=f"guest {guest.vmid} had it before its configuration was set aside",
                remedy=f"copy that back from '{folder}', or delete the folder",
            )
            for folder, (_, former) in folders.items()
            for guest in former
            for volume in guest.left_volumes(self._store)
        ]


def second_runs(manager: GuestManager, tasks: TaskRunner, database: Path) -> Reconciler:
    """Returns the reconciler that stops a guest which runs here, and also on the node that now has it.

    That happens if this node starts without its network after a rescue. The guest's disks stay.
    """
    store, others = manager.store, StrayQemus(manager.store)

    async def step() -> float | None:
        owner = manager.registry.owner
        strays = {vmid for vmid in manager.running_here() if owner(vmid) not in (None, store.node)}
        if not strays:
            return None
        folders = await asyncio.to_thread(_read, store.node, database)
        former = {each.vmid for _, guests in folders.values() for each in guests if each.exists(store)}
        for vmid in sorted(strays & former):
            node = others.node_of(vmid)
            if node and node == owner(vmid) and store.membership.quorate and manager.gate.busy(vmid) is None:
                tasks.start(_stop(manager, vmid, node), ROOT)
        return LOOK_S  # the folder and the other node's report may come later

    return Reconciler("second runs", step, on=[store.watch_membership, manager.changes], pause_s=LOOK_S)


def _stop(manager: GuestManager, vmid: int, node: str) -> Work:
    async def run(log: TaskLog) -> None:
        log.line(f"{manager.label(vmid)} belongs to node '{node}' and runs there, so it is stopped here")
        await manager.stop(vmid, origin=Origin.REPLICATION, log_line=log.line)

    return Work(f"{manager.type_of(vmid).tasks}stop", str(vmid), run)
