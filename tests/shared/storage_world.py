"""A node with only its storages, whose API a test calls without a server."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from pathlib import Path

from memory_store import MemoryStore
from stand_ins import Lines

from kvorum.api.declaration import Caller, Identity, NoAudit, Pairs, Router, Services, Upload, Work
from kvorum.core.paths import Paths
from kvorum.storage import Storages
from kvorum.storage.half_made import IncompleteVolumes

ROUTER = Router.generated()
ROOT = Identity("root@pam")
UPLOADER = ("Datastore.AllocateTemplate", "Sys.AccessNetwork")


class Allow:
    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        is_uploader = identity.user == "packer@pve" and privilege in UPLOADER
        return identity.user == "root@pam" or is_uploader

    def groups(self, user: str) -> frozenset[str] | None:
        return frozenset()


class FakeTasks:
    """Stores a task's work instead of starting the task."""

    work: Work | None = None

    def start(self, work: Work, user: str) -> str:
        self.work = work
        return "UPID:kept"


class File(Upload):
    def __init__(self, data: bytes) -> None:
        self._data = data

    async def chunks(self) -> AsyncIterator[bytes]:
        yield self._data


class World:
    """A node with its storage ``local``."""

    def __init__(self, root: Path) -> None:
        self.store, self.services, self.tasks = MemoryStore("n1"), Services(), FakeTasks()
        paths = Paths.under(root)
        self.storage_dir = paths.state / "vz"
        storages = Storages(self.store, paths, ())
        self.services.add(Storages, storages)
        self.half_made = IncompleteVolumes(storages, paths.state / "half-made")
        self.services.add(IncompleteVolumes, self.half_made)
        self.caller = Caller(self.store, self.services, Allow(), self.tasks, NoAudit())

    async def call(
        self, verb: str, path: str, params: Mapping[str, str] | None = None, identity: Identity = ROOT,
        upload: Upload | None = None,
    ) -> object:  # fmt: skip
        pairs: Pairs = list((params or {}).items())
        match = ROUTER.match(verb, path)
        self.caller.authorise(match, identity, pairs)
        return await self.caller.call(match, identity, pairs, upload)

    async def run_task(self) -> list[str]:
        assert self.tasks.work is not None
        log = Lines()
        await self.tasks.work.run(log)
        return log.lines
