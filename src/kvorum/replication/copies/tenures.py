"""Notes on this node's own disk which primaries it has, because the store can forget that.

``pvecm adopt`` on another node may undo a failover or a migration. The note then tells the returning node
that its volumes have writes of their own, and ``LastStates`` keeps them. It also says which volumes the guest
has really used, and whose they are, because the other node may have slept through a change.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Mapping
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.intents import SUFFIX, Intent, read_all
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.reconciler import Reconciler
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.drives import is_foreign
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import local_disks
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.registry import config_file
from kvorum.replication.records import primary
from kvorum.replication.records.contents import read_shared_storages, uuid_of
from kvorum.replication.records.states import History
from kvorum.storage import identities
from kvorum.storage.claims import names_in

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

    def really_used(
        self, listed: Mapping[str, str], guest: GuestConfig | None, shared: Collection[str]
    ) -> dict[str, str]:
        """Returns a failover's volumes, with those of this note for the disks that its ``guest`` has now.

        A volume that was no such disk any more stays listed, under a key that is no disk's. A disk that the
        failover has never heard of joins the list.
        """
        disks = local_disks(parse_config(self.vmid, self.config), shared)
        noted = {key: disk.file for key, disk in disks.items() if not is_foreign(self.vmid, disk)}
        keys = listed.keys() & (guest.disks if guest is not None else noted)
        volumes = {key: noted[key] for key in listed if key in keys and key in noted}
        rest = {key: name for key, name in listed.items() if name not in volumes.values()}
        volumes |= {f"former-{key}" if key in keys else key: name for key, name in rest.items()}
        return volumes | self.unheard_of(volumes)

    def unheard_of(self, listed: Mapping[str, str]) -> dict[str, str]:
        """Returns the disks of which a failover lists neither the key nor the volume."""
        return {
            k: name for k, name in self.volumes.items() if k not in listed and name not in listed.values()
        }

    def differs(self, other: Tenure) -> bool:
        """Returns whether another note is worth a write. Settings that name no volume are not."""
        is_alike = msgspec.structs.replace(self, config=other.config) == other
        return not is_alike or (self != other and names_in(self.config) != names_in(other.config))


class Tenures:
    """Keeps a ``Tenure`` for each guest with a record of copies whose primary is on this node.

    While a node is absent, a note outlasts its record, and passes to the next guest with its id.
    """

    def __init__(self, manager: GuestManager, folder: Path) -> None:
        self._manager, self._store, self._folder = manager, manager.store, folder
        self._locks = KeyedLocks[int]()
        self._notes: dict[int, Tenure] | None = None
        self._versions: dict[int, int] = {}
        """The version of each guest's configuration at the last ``refresh``."""
        guests = self._store.on_files(f"nodes/{self._store.node}/")
        self.reconciler = Reconciler("notes of this node's disks", self.refresh, on=[guests])

    async def all(self) -> dict[int, Tenure]:
        """Returns the notes by guest."""
        if self._notes is None:
            found = await asyncio.to_thread(read_all, self._folder, Tenure)
            notes = {note.vmid: note for _, note in found if isinstance(note, Tenure)}
            self._notes = notes if self._notes is None else self._notes
        return self._notes

    async def refresh(self) -> None:
        """Update the notes of the guests whose configurations have changed. Raises ``KvorumError``."""
        store, known, self._versions = self._store, self._versions, {}
        for vmid in list(await self.all()):
            file = config_file(store, store.node, vmid)
            if file is not None and (known.get(vmid) == file.version or await self.note(vmid)):
                self._versions[vmid] = file.version

    async def note(self, vmid: int) -> bool:
        """Update the note of a guest that is here with its primary. Returns ``False`` if that has to wait.

        A migration has no note, because it looks after the disks that it leaves behind. Raises
        ``KvorumError``.
        """
        store, registry, notes = self._store, self._manager.registry, await self.all()
        async with self._locks[vmid]:
            record, old = primary.stored(store, vmid), notes.get(vmid)
            if (record or old) is None or not registry.exists(vmid):
                return True
            if primary.node_of(store, vmid) not in ("", store.node):
                return True
            busy = self._manager.gate.busy(vmid)
            if registry.lock(vmid) == "migrate" or (busy is not None and busy.kind is Kind.MIGRATE):
                return False
            if record is not None and old is not None and self._contradicts(old, record.history):
                await primary.doubt(store, vmid)
            try:
                new = self._present(vmid, primary.history(store, vmid))
                if old is None or old.differs(new):
                    await durable.in_thread(self._intent(vmid).write, new)
                    notes[vmid] = new
            except (KvorumError, OSError) as error:  # the guest must be able to start all the same
                log.warning("can't note that this node has the disks of guest %d: %s", vmid, error)
            return True

    def _contradicts(self, note: Tenure, history: History) -> bool:
        """Returns whether the store has forgotten that the disks have gone back, or are another guest's."""
        if note.identity != identities.token_of(self._store, note.vmid):
            return bool(history.timelines)
        return history.revives(note.history)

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
