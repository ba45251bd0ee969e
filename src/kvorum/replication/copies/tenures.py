"""Notes on this node's own disk which primaries it has, because the store can forget that.

``pvecm adopt`` on another node may undo a failover or a migration. The note then tells the returning node
that its volumes have writes of their own, and ``LastStates`` keeps them.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.intents import SUFFIX, Intent, read_all
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.guests.config.drives import is_foreign
from kvorum.guests.fit import local_disks
from kvorum.guests.gate import Kind
from kvorum.lifecycle.manager import GuestManager
from kvorum.replication.records import primary
from kvorum.replication.records.contents import read_shared_storages, uuid_of
from kvorum.replication.records.states import History
from kvorum.storage import identities

log = logging.getLogger(__name__)


class Tenure(msgspec.Struct, frozen=True, kw_only=True):
    """Says that a guest may write to volumes of this node. It is stored, so fields may only be added."""

    vmid: int
    volumes: Mapping[str, str]
    """The volume of each replicated disk, by key."""
    history: History
    """The ancestors of these volumes."""
    config: str
    uuid: str
    identity: str


class Tenures:
    """Keeps a ``Tenure`` for each guest with a record of copies whose primary is on this node."""

    def __init__(self, manager: GuestManager, folder: Path) -> None:
        self._manager, self._store, self._folder = manager, manager.store, folder
        self._locks = KeyedLocks[int]()
        self._notes: dict[int, Tenure] | None = None

    async def all(self) -> dict[int, Tenure]:
        """Returns the notes by guest."""
        if self._notes is None:
            found = await asyncio.to_thread(read_all, self._folder, Tenure)
            notes = {note.vmid: note for _, note in found if isinstance(note, Tenure)}
            self._notes = notes if self._notes is None else self._notes
        return self._notes

    async def note(self, vmid: int) -> bool:
        """Update the note of a guest that is here with its primary. Returns ``False`` if that has to wait.

        A migration has no note, because it looks after the disks that it leaves behind. Raises
        ``KvorumError``.
        """
        store, registry, notes = self._store, self._manager.registry, await self.all()
        async with self._locks[vmid]:
            record = primary.stored(store, vmid)
            if record is None or record.primary != store.node or not registry.exists(vmid):
                return True
            busy = self._manager.gate.busy(vmid)
            if registry.lock(vmid) == "migrate" or (busy is not None and busy.kind is Kind.MIGRATE):
                return False
            if (old := notes.get(vmid)) is not None and record.history.revives(old.history):
                await primary.doubt(store, vmid)  # the store has forgotten that these disks have gone back
            try:
                new = self._present(vmid, primary.history(store, vmid))
                if old is None or msgspec.structs.replace(old, config=new.config) != new:
                    await durable.in_thread(self._intent(vmid).write, new)
                    notes[vmid] = new
            except (KvorumError, OSError) as error:  # the guest must be able to start all the same
                log.warning("can't note that this node has the disks of guest %d: %s", vmid, error)
            return True

    async def end(self, vmid: int) -> None:
        """Remove a guest's note. Raises ``KvorumError``."""
        notes = await self.all()
        async with self._locks[vmid]:
            if vmid in notes:
                try:
                    await durable.in_thread(self._intent(vmid).remove)
                except OSError as error:
                    raise KvorumError(
                        f"can't remove '{self._intent(vmid).path}': {error.strerror}"
                    ) from error
                del notes[vmid]

    def _present(self, vmid: int, history: History) -> Tenure:
        store, registry = self._store, self._manager.registry
        config = registry.config(vmid)
        volumes = {
            key: disk.file
            for key, disk in local_disks(config, read_shared_storages(store)).items()
            if disk.flag("replicate", True) and not is_foreign(vmid, disk)
        }
        return Tenure(
            vmid=vmid, volumes=volumes, history=history, config=registry.file(vmid).text,
            uuid=uuid_of(config), identity=identities.token_of(store, vmid),
        )  # fmt: skip

    def _intent(self, vmid: int) -> Intent[Tenure]:
        return Intent(self._folder / f"{vmid}{SUFFIX}", Tenure)
