"""Remembers which job has made each of this node's archives, and reports those of removed jobs.

An archive names its job only inside its encryption. So without this file, the check would have to read every
archive on every storage. If the file is lost, the next jobs that prune fill it again.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection, Mapping
from pathlib import Path

import msgspec

from kvorum.backup.jobs import owners
from kvorum.core import durable, lenient
from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.storage import Storages
from kvorum.storage.model import APPEND_ONLY
from kvorum.store import Store

log = logging.getLogger(__name__)

FILE = "settings-archives.json"
CHECK = "settings-archives"
LOOK_S = 3600.0
_LIST_S = 15.0
_NAMED = 5
_Known = dict[str, dict[str, str | None]]
"""``Run.owner`` of the archives, by storage and name."""

SETTINGS_WITHOUT_JOB = ProblemType(
    "settings-without-job",
    Severity.NOTICE,
    values="node storage name",
    message="No job prunes these backups of the cluster's settings on storage {storage}: {name}.",
    remedy="When you no longer need them, run 'pvecm settings delete ARCHIVE --storage {storage}' on {node}.",
    view=View(datacenter="backups"),
    manual="lost-cluster.md",
    note="They are of a removed job.",
)


class OwnArchives:
    """The owners of the archives that this node has written. ``folder`` has the node's records."""

    def __init__(self, store: Store, storages: Storages, folder: Path) -> None:
        self._store, self._storages, self._path = store, storages, folder / FILE

    async def owners(self, storage: str) -> dict[str, str | None]:
        """Returns the owner of each archive on a storage. Some of them may be gone."""
        return (await self._read()).get(storage, {})

    async def note(self, storage: str, found: Mapping[str, str | None]) -> None:
        """Replace what is known about a storage. The caller lets one task at a time do that."""
        data = msgspec.json.encode({**await self._read(), storage: found})
        try:
            await durable.in_thread(durable.write, self._path, data)
        except OSError as error:
            log.warning("can't write '%s': %s", self._path, error.strerror)

    async def problems(self) -> list[Problem]:
        """Returns a notice for each storage with archives of a removed job. It lists no other storage."""
        known = await self._read()
        kept = {None, "", *owners.of_jobs(self._store).values()} if known else set()
        left = {id: {name for name, owner in each.items() if owner not in kept} for id, each in known.items()}
        found = await asyncio.gather(*(self._notice(id, names) for id, names in left.items() if names))
        return [each for each in found if each is not None]

    async def _notice(self, storage: str, names: Collection[str]) -> Problem | None:
        from kvorum.workflows.config_backup import shelves  # most nodes never need this code

        present, node = list[str](), self._store.node
        with contextlib.suppress(KvorumError, TimeoutError):  # such a storage has its own entry
            if (kind := self._storages.get(storage)).entry.flag(APPEND_ONLY):
                return None  # no job prunes there, and no command deletes
            async with asyncio.timeout(_LIST_S):
                listed = await shelves.shelf_of(kind).names()
            present = sorted(name for name in map(str, listed) if name in names)
        if not present:
            return None
        name = ", ".join(present[:_NAMED]) + f" (+{len(present) - _NAMED})" * (len(present) > _NAMED)
        return SETTINGS_WITHOUT_JOB.at(Object.node(node), node=node, storage=storage, name=name)

    async def _read(self) -> _Known:
        return await asyncio.to_thread(lenient.from_json_file, self._path, _Known) or {}
