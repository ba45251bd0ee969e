"""Calls the target of a migration, and notices when it goes offline.

The API methods that handle these calls on the target are in ``guests.methods.incoming``.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Mapping

from kvorum.core.waiting import until_first
from kvorum.guests.errors import MigrationFailed
from kvorum.interface import Peers
from kvorum.store import Store

CALL_DEADLINE_S = 60.0


class TargetNode:
    """The target of one migration, as the source sees it."""

    def __init__(self, store: Store, peers: Peers, vmid: int, node: str, token: str) -> None:
        self._store = store
        self._peers = peers
        self._vmid = vmid
        self._node = node
        self._token = token

    async def call(
        self, what: str, parameters: Mapping[str, object], deadline_s: float = CALL_DEADLINE_S
    ) -> object:
        """Call the target's API method ``what``. If ``parameters`` is empty, sends the migration's token."""
        path = f"/kvorum/nodes/{self._node}/incoming/{self._vmid}/{what}"
        values = parameters or {"token": self._token}
        return await self._peers.call(self._node, "POST", path, values, timeout=deadline_s)

    async def while_online(self, work: Coroutine[object, object, None]) -> None:
        """Run ``work``, but cancel it if the target goes offline, even if ``work`` is waiting for QEMU.

        Raises ``MigrationFailed`` in that case. Exceptions from ``work`` pass through.
        """

        async def until_left() -> None:
            async for _ in self._store.watch_membership():
                self.check_online()

        working, leaving = asyncio.create_task(work), asyncio.create_task(until_left())
        done = await until_first(working, leaving)
        (leaving if working not in done else working).result()

    @property
    def is_online(self) -> bool:
        """Whether the target is online."""
        return self._store.membership.is_online(self._node)

    def check_online(self) -> None:
        """Raise ``MigrationFailed`` if the target is offline."""
        if not self.is_online:
            raise MigrationFailed(f"node '{self._node}' is offline")
