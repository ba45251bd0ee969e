"""Provides an in-process store without disk, socket or cluster, for the unit tests of other packages."""

from __future__ import annotations

import asyncio
import math
import threading
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import islice

from msgspec.structs import replace

from kvorum.core.errors import Conflict, KvorumError, NoQuorum
from kvorum.core.reconciler import Signal
from kvorum.store.api import Change, Expect, File, Member, Membership, Operation, Store, check_value
from kvorum.store.names import check_lease
from kvorum.store.revision import Revision
from kvorum.store.tree import Tree


def refuse_worker_threads() -> None:
    """Raises where the real store's ``published`` would. A synchronous test may still call that."""
    if threading.current_thread() is not threading.main_thread():
        asyncio.get_running_loop()


class MemoryStore(Store):
    """A complete ``Store`` that keeps its files in memory.

    Call ``set_membership`` to simulate a change of the cluster's members or quorum.
    """

    def __init__(self, node: str = "n1", membership: Membership | None = None) -> None:
        self._node = node
        self._tree = Tree()
        self._version = 0
        self._membership = membership or Membership(
            cluster=None,
            members=(Member(name=node, nodeid=0, address="127.0.0.1", online=True),),
            quorate=True,
            version=1,
        )
        self._watchers: dict[asyncio.Queue[Change], str | tuple[str, ...]] = {}
        self._membership_changed = asyncio.Event()
        self.writer = ""
        """The node that the history names for a change, if several nodes share this store."""
        self._revisions: list[tuple[str, Revision]] = []
        self._leases: dict[str, tuple[str, float]] = {}
        self._published: dict[str, dict[str, tuple[bytes, float]]] = {}
        self.value_changed: defaultdict[str, Signal] = defaultdict(Signal)

    @property
    def node(self) -> str:
        return self._node

    @property
    def version(self) -> int:
        return self._version

    @property
    def membership(self) -> Membership:
        return self._membership

    def set_membership(self, membership: Membership) -> None:
        """Simulate a change of membership."""
        self._membership = membership
        self._membership_changed.set()
        self._membership_changed = asyncio.Event()

    def read(self, path: str) -> File | None:
        return self._tree.read(path)

    def names(self, path: str) -> tuple[str, ...]:
        return self._tree.names(path)

    def guests(self) -> Mapping[str, str]:
        return self._tree.guests()

    async def transact(
        self,
        operations: Sequence[Operation],
        expect: Sequence[Expect] = (),
        *,
        who: str = "",
        timeout: float = 20.0,
    ) -> int:
        if not self._membership.quorate:
            raise NoQuorum(self._membership.reason or "no quorum")
        now = time.time()
        changes, before = self._tree.apply(operations, expect, self._version + 1, now)
        self._version += 1
        for change, old in zip(changes, before, strict=True):
            self._add_revision(change, old, who, now)
        for change in changes:
            for queue, prefix in self._watchers.items():
                if change.path.startswith(prefix):
                    queue.put_nowait(change)
        return self._version

    async def watch(self, prefix: str | tuple[str, ...] = "") -> AsyncIterator[Change]:
        queue: asyncio.Queue[Change] = asyncio.Queue()
        self._watchers[queue] = prefix
        try:
            while True:
                yield await queue.get()
        finally:
            del self._watchers[queue]

    async def watch_membership(self) -> AsyncIterator[Membership]:
        while True:
            changed = self._membership_changed
            yield self._membership
            await changed.wait()

    async def history(self, path: str, limit: int = 100) -> tuple[Revision, ...]:
        revisions = [
            replace(revision, before=None, after=None, path="")
            for revision_path, revision in self._revisions
            if revision_path == path
        ]
        return tuple(reversed(revisions))[:limit]

    async def revision(self, path: str, number: int) -> Revision:
        for revision_path, revision in self._revisions:
            if revision_path == path and revision.number == number:
                return revision
        raise KvorumError(f"the history of '{path}' has no revision {number} on this node: it does not exist")

    async def revisions(self, patterns: Sequence[str], below: int = 0) -> tuple[Revision, ...]:
        earlier = reversed(self._revisions[: below - 1 if below else None])
        matching = (each for path, each in earlier if any(fnmatchcase(path, one) for one in patterns))
        return tuple(islice(matching, 3))  # so that transactions span pages

    async def adopt(self, *, without_quorum: bool = False) -> None:
        if (old := self._membership).adoptable or old.forced:
            self.set_membership(replace(old, quorate=True, reason="", adoptable=False, forced=False))

    def _add_revision(self, change: Change, old: File | None, who: str, now: float) -> None:
        if change.file is not None or old is not None:
            number, data = len(self._revisions) + 1, old.data if old else None
            size = None if data is None else len(data)
            node, after = self.writer or self._node, change.file.data if change.file else None
            revision = Revision(number, now, change.version, who, node, size, data, change.path, after)
            self._revisions.append((change.path, revision))

    async def hold(self, name: str, owner: str, seconds: float) -> float:
        check_lease(name, owner, seconds)
        now = time.clock_gettime(time.CLOCK_BOOTTIME)
        lease = self._leases.get(name)
        if lease is not None and lease[0] != owner and lease[1] > now:
            raise Conflict(f"'{name}' is held by {lease[0]}")
        self._leases[name] = owner, now + seconds
        return now + seconds

    async def release_lease(self, name: str, owner: str) -> None:
        if self.holder(name) == owner:
            del self._leases[name]

    def holder(self, name: str) -> str | None:
        lease = self._leases.get(name)
        return lease[0] if lease else None

    async def publish(self, key: str, value: bytes, ttl: float = 30.0) -> None:
        self.publish_for(self._node, key, value, ttl)

    def keep_published(self, key: str, value: bytes | None, ttl: float = 30.0) -> None:
        check_value(key, value or b"")
        self.publish_for(self._node, key, value)

    def publish_for(self, node: str, key: str, value: bytes | None, ttl: float = math.inf) -> None:
        """Simulate a value of any node, or with ``None`` its expiry."""
        if self.published(key).get(node) != value:
            self.value_changed[key].notify()
        until = 0.0 if value is None else time.monotonic() + ttl
        self._published.setdefault(key, {})[node] = (value or b"", until)

    def watch_published(self, key: str) -> AsyncIterator[None]:
        return self.value_changed[key].watch()

    def published(self, key: str) -> Mapping[str, bytes]:
        refuse_worker_threads()
        now = time.monotonic()
        return {node: v for node, (v, until) in self._published.get(key, {}).items() if until > now}
