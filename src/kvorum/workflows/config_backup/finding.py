"""Looks for archives, disks and backups, also on storages that this node has not saved. Changes no data."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, cast

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.storage import StorageConfig, StorageEntry, StorageKind, Storages
from kvorum.storage.config import FILE as STORAGES
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.model import Volume
from kvorum.store import Edit, Store
from kvorum.store.tree import Tree
from kvorum.workflows.config_backup import keys, members, runs, saving, shelves
from kvorum.workflows.config_backup.keys import Key, KeyFile
from kvorum.workflows.config_backup.runs import Run
from kvorum.workflows.config_backup.shelves import Name
from kvorum.workflows.config_backup.ways import Found
from kvorum.workflows.pve_import.archive import Archive
from kvorum.workflows.pve_import.plan import Part, Plan

STORAGE_S = 90.0
_NEIGHBOURS_PER_NODE = 4
"""Limits the search for a node that has written no archive."""


@dataclass(frozen=True, slots=True)
class Opened:
    """An archive that is whole."""

    name: Name
    storage: str
    content: Archive
    tar: bytes = field(repr=False)
    doubts: tuple[str, ...]
    """The sentences that say why the archive may be outdated."""
    runs: Mapping[str, Run] = field(default_factory=dict)
    """The end of the archive's run on each former node. Only ``with_runs`` fills it in."""


class _Preview:
    """Reads the store as it would be after an edit."""

    def __init__(self, edit: Edit) -> None:
        self._store, tree = edit.store, Tree()
        tree.patch((), (), saving.files_in(edit.store))
        tree.apply(edit.operations, (), edit.store.version + 1, 0.0)
        self.read, self.names, self.guests = tree.read, tree.names, tree.guests

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)


def storages_after(storages: Storages, edit: Edit) -> contextlib.AbstractAsyncContextManager[Storages]:
    """Opens the storages that this node would have after an edit."""
    return storages.unsaved(cast(Store, _Preview(edit)))


def with_key_file(store: Store, present: StorageConfig, file: KeyFile) -> Edit:
    """Returns the edit that would add a key file's storages. One that this node has stays as it is."""
    edit, config = Edit(store), present
    for entry in StorageConfig.parse(file.files.get(STORAGES, "")).entries:
        if not entry.error and all(each.id != entry.id for each in present.entries):
            config = config.add(entry)
            for path in file.files.keys() & keys.secret_paths(entry.id):
                edit.write(path, file.files[path])
    edit.write(STORAGES, config.render())
    return edit


async def _ask_all[T](
    storages: Storages, content: tuple[str, ...], ask: Callable[[StorageKind], Awaitable[T]], plan: Plan
) -> dict[str, T]:
    """Returns the answer of each storage. The plan names those that have failed."""
    answers = {}

    async def ask_one(entry: StorageEntry) -> None:
        try:
            async with asyncio.timeout(STORAGE_S):
                answers[entry.id] = await ask(storages.open(entry))
        except (KvorumError, OSError) as error:
            cause = str(error) or "it does not answer"
            plan.add(Part.NOTE, cause if f"'{entry.id}'" in cause else f"storage '{entry.id}': {cause}")

    await asyncio.gather(*map(ask_one, storages.with_disks(content)))
    return dict(sorted(answers.items()))


async def archives(storages: Storages, plan: Plan) -> list[tuple[Name, str]]:
    """Returns all archives with their storages, the newest first."""
    lists = await _ask_all(storages, ("backup",), lambda kind: shelves.shelf_of(kind).names(), plan)
    return sorted(((name, storage) for storage, names in lists.items() for name in names), reverse=True)


async def open_archive(storages: Storages, key: Key, wanted: str) -> Opened:
    """Returns the archive ``wanted``, or the key's newest one. Raises ``KvorumError``."""
    listed = await archives(storages, failures := Plan())
    if not (own := [(name, storage) for name, storage in listed if name.key == key.id]):
        if failed := failures.lines(Part.NOTE):
            raise KvorumError(f"no backup of the settings was found: {failed[0]}")
        if listed:
            name, storage = listed[0]
            raise KvorumError(
                f"the backups of the settings on '{storage}' need the key {name.key}, not {key.id}; give the "
                "key file of their cluster"
            )
        raise KvorumError("no storage has a backup of the settings; mount it, or add it with 'pvesm add'")
    if (chosen := next((name for name, _ in own if wanted in ("", str(name))), None)) is None:
        raise ParameterError({"archive": f"'{wanted}' was not found; the newest is {own[0][0]}"})
    try:
        storage, content, tar = await _from_any_storage(storages, key, chosen, own)
    except KvorumError as error:
        older = next((f"take the one before with '--archive {n}'" for n, _ in own if n < chosen), "")
        raise KvorumError(f"{error}; {older or 'add a storage that has another one'}") from None
    return Opened(chosen, storage, content, tar, (*_doubts(chosen, content, listed, failures),))


async def _from_any_storage(
    storages: Storages, key: Key, wanted: Name, listed: list[tuple[Name, str]]
) -> tuple[str, Archive, bytes]:
    failure = KvorumError(f"'{wanted}' was not found")
    for storage in (storage for name, storage in listed if name == wanted):
        try:
            return storage, *await saving.opened(shelves.shelf_of(storages.get(storage)), wanted, key)
        except KvorumError as error:
            failure = error
    raise failure


async def with_runs(storages: Storages, key: Key, opened: Opened) -> Opened:
    """Adds the ``runs``. A node without a whole archive near the chosen one gets the chosen one's time."""
    own, nodes = runs.of(opened.content), members.of(opened.content)[1].keys() | {*opened.content.nodes}
    found, listed = {own.node: own}, await archives(storages, Plan()) if len(nodes) > 1 else []
    near = runs.neighbours(opened.name, (name for name, _ in listed))
    for name in near[: _NEIGHBOURS_PER_NODE * len(nodes)]:
        if nodes <= found.keys():
            break
        with contextlib.suppress(KvorumError):
            run = runs.of((await _from_any_storage(storages, key, name, listed))[1])
            found.setdefault(run.node, run)
    return replace(opened, runs={node: found.get(node, own) for node in nodes})


def _doubts(chosen: Name, content: Archive, listed: list[tuple[Name, str]], failures: Plan) -> Iterator[str]:
    newer, nodes = [name for name, _ in listed if name.time > chosen.time], content.nodes
    if name := next((name for name in newer if name.key != chosen.key and name.node in nodes), None):
        yield f"{name} is newer, but has another key; if it is of this cluster, give the newer key file"
    if any(name.key == chosen.key for name in newer):
        yield "these are not the newest settings; check that each surviving disk is still that of its guest"
    if failed := failures.lines(Part.NOTE):
        yield "a storage that can't be read may have newer settings and backups"
        yield from failed


async def volumes(storages: Storages, plan: Plan) -> Found:
    """Returns the disks and backups that this node can reach."""

    async def listed(kind: StorageKind) -> list[Volume]:
        entry = kind.entry
        if entry.type not in ("dir", "btrfs") or "is_mountpoint" in entry.options:
            await kind.activate()
        elif entry.id != "local" and not await in_own_thread(Path(entry.path).is_dir):
            raise KvorumError(f"'{entry.path}' does not exist; mount its disk, or create it")
        return await in_own_thread(kind.list_blocking)

    found = Found(frozenset(entry.id for entry in storages.config().entries if entry.shared))
    for storage, rows in (await _ask_all(storages, ("images", "rootdir", "backup"), listed, plan)).items():
        found.add(storage, rows)
    return found
