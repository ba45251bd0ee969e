"""Calls the API methods of storages on one node."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from file_server import FileServer
from memory_store import MemoryStore

from kvorum.api.declaration import Caller, Identity, NoAudit, NoTasks, Router, Services
from kvorum.core.paths import Paths
from kvorum.storage import Storages
from kvorum.storage.mounts import Mounts

ROUTER = Router.generated()


class AllowAll:
    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return True

    def groups(self, user: str) -> frozenset[str] | None:
        return frozenset()


class World:
    """A node that can call the storage methods, but can't run tasks."""

    def __init__(self, root: Path, mounts: Mounts | None = None) -> None:
        self.store, services, self.server = MemoryStore("n1"), Services(), FileServer(root)
        mounts = mounts or Mounts(
            root / "notes", lambda storage: "", table=self.server.table, run=self.server.run
        )
        self.storages = Storages(self.store, Paths.under(root), (), mounts)
        services.add(Storages, self.storages)
        self.caller = Caller(self.store, services, AllowAll(), NoTasks(), NoAudit())  # type: ignore[arg-type]

    async def call(self, verb: str, path: str, parameters: Mapping[str, str] | None = None) -> object:
        pairs = list((parameters or {}).items())
        match = ROUTER.match(verb, path)
        self.caller.authorise(match, Identity("root@pam"), pairs)
        return await self.caller.call(match, Identity("root@pam"), pairs)

    def text(self, path: str) -> str | None:
        file = self.store.read(path)
        return file.text if file else None
