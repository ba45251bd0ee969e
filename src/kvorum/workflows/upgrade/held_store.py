"""Keeps the daemon's services from acting on a store that still has old forms.

The store can be migrated only with quorum, and the daemon must start without. When quorum comes, all services
would wake at the same moment as the migration, and misread the old forms. So they get their quorum later.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from msgspec.structs import replace

from kvorum.core.errors import NoQuorum
from kvorum.core.memo import Memo
from kvorum.core.reconciler import Signal, until
from kvorum.store import File, Membership, Store
from kvorum.workflows.upgrade import zone_peers

_REASON = "the settings of an earlier release are not migrated yet; if this lasts, see pvedaemon's log"


class HeldStore:
    """Stands in for a ``Store``, but has no quorum until ``release``."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._is_held = True
        self._released = Signal()
        self._networks = Memo[tuple[File | None, object], File | None](
            lambda given: zone_peers.as_migrated(store, given[0])
        )

    def release(self) -> None:
        """Show the store as it is from now on."""
        self._is_held = False
        self._released.notify()

    def read(self, path: str) -> File | None:
        """See ``Store.read``. The networks have today's form, because they are set up without quorum too."""
        file = self._store.read(path)
        if self._is_held and path == zone_peers.FILE:
            return self._networks.of((file, self._store.membership.members))
        return file

    @property
    def membership(self) -> Membership:
        """See ``Store.membership``."""
        membership = self._store.membership
        if self._is_held and membership.quorate:
            return replace(membership, quorate=False, settled=False, reason=_REASON)
        return membership

    async def watch_membership(self) -> AsyncIterator[Membership]:
        """See ``Store.watch_membership``."""
        while self._is_held:
            yield (shown := self.membership)
            await self._until_other_than(shown)
        async for membership in self._store.watch_membership():
            yield membership

    async def _until_other_than(self, shown: Membership) -> None:
        sources = [self._store.watch_membership, self._released.watch]
        await until(lambda: not self._is_held or self.membership != shown, on=sources)

    async def transact(self, *arguments: Any, **options: Any) -> int:
        """See ``Store.transact``."""
        if self._is_held:
            raise NoQuorum(self.membership.reason)
        return await self._store.transact(*arguments, **options)

    write = Store.write

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)
