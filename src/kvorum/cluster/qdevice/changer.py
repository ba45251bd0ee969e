"""Provides the shared code for setting up and removing the QDevice. Allows only one change at a time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Protocol

from kvorum.api.declaration import Peers
from kvorum.cluster.saga import Journal
from kvorum.core.errors import Conflict, KvorumError
from kvorum.store import Store

FOLLOW_S = 60.0
Log = Callable[[str], None]


class Vote(Protocol):
    """The state of Corosync and its QDevice on this node."""

    async def wait_for_version(self, version: int) -> list[str]:
        """Wait a limited time for all online nodes to run this version of corosync.conf.

        Returns the nodes that still don't run it.
        """
        ...

    async def has_device_vote(self) -> bool:
        """Returns whether this node has the QDevice's vote now."""
        ...

    async def state(self) -> str:
        """Returns the state of corosync-qdevice's connection, for an error message."""
        ...


@dataclass(frozen=True, slots=True)
class Changer:
    """Holds what this node needs to set up or remove the QDevice, such as the store and the journal."""

    store: Store
    peers: Peers
    journal: Journal
    vote: Vote
    change_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while a setup or removal is carried out, finished or undone."""
    change_ended: asyncio.Event = field(default_factory=asyncio.Event)
    """Triggers ``recovery.recover`` after each change of the QDevice, in case the change is incomplete."""

    @asynccontextmanager
    async def exclusive(self) -> AsyncIterator[None]:
        """Allow only one setup or removal on this node at a time."""
        async with self.change_lock:
            try:
                yield
            finally:
                self.change_ended.set()

    def online_nodes(self) -> list[str]:
        """Returns the nodes that are online."""
        return sorted(self.store.membership.online)

    def check_idle(self) -> None:
        """Raise ``Conflict`` while this node carries out another change of the QDevice."""
        if self.journal.load() is not None:
            raise Conflict(
                "the QDevice is already being set up or removed on this node; wait until that task has "
                "ended (or is undone, after a restart of pvedaemon)"
            )

    async def follow(self) -> None:
        """Make every online node apply the store's QDevice settings."""
        await self.call_on_all_nodes("follow", {}, FOLLOW_S)

    async def call_on_all_nodes(
        self, action: str, parameters: dict[str, object], timeout: float
    ) -> dict[str, object]:
        """Call a QDevice API method on every online node, and return the answers by node name.

        If a call fails, raises the first error, with the node's name in its message.
        """

        async def call_node(node: str) -> object:
            path = f"/kvorum/nodes/{node}/qdevice/{action}"
            try:
                return await self.peers.call(node, "POST", path, parameters, timeout=timeout)
            except KvorumError as error:
                raise KvorumError(f"{node}: {error}") from error

        nodes = self.online_nodes()
        answers = await asyncio.gather(*(call_node(node) for node in nodes), return_exceptions=True)
        for answer in answers:
            if isinstance(answer, BaseException):
                raise answer
        return dict(zip(nodes, answers, strict=True))
