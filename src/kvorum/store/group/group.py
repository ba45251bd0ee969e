"""Defines ``Group``, the interface through which the store's nodes exchange messages.

The module also has an implementation for a single node, which needs no Corosync.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Mapping
from typing import Protocol

from kvorum.store.protocol.events import Deliver, Event, MembersChanged


class Group(Protocol):
    """A group of nodes that delivers messages in a total order, and reports changes of its members.

    Events are delivered from the event loop, never from within a call to ``multicast``.
    """

    async def run(self, handler: Callable[[Event], None]) -> None:
        """Join the group and pass its events to ``handler``. Leave the group when cancelled."""
        ...

    def multicast(self, frames: tuple[bytes, ...]) -> None:
        """Send frames in order to all members, this one included. Never blocks."""
        ...

    def send_datagram(self, receivers: tuple[int, ...], frame: bytes) -> None:
        """Send a datagram to these members. Each copy may be lost. Never blocks."""
        ...

    def set_peers(self, peers: Mapping[int, bytes]) -> None:
        """Set where datagrams are sent. ``peers`` maps each node id to an address and an encryption key."""
        ...

    def listen_at(self, address: str) -> bool:
        """Receive datagrams at ``address`` from now on. Returns whether the address has changed."""
        ...

    def withdraw(self) -> None:
        """Leave the group until ``rejoin`` is called. No events are delivered in the meantime."""
        ...

    def rejoin(self) -> None:
        """Join again after ``withdraw``."""
        ...

    def leave(self, reason: str) -> None:
        """Leave the group permanently.

        This is called if this node's disk has failed, or if the node has another cluster's data.
        """
        ...


class LocalGroup:
    """A group of one, for a node without a cluster."""

    def __init__(self, nodeid: int = 0) -> None:
        self._nodeid = nodeid
        self._handler: Callable[[Event], None] | None = None
        self._joins = 0
        self._withdrawn = False
        self._loop = asyncio.get_running_loop()

    async def run(self, handler: Callable[[Event], None]) -> None:
        self._handler = handler
        self._join()
        try:
            await self._loop.create_future()
        finally:
            self._handler = None

    def multicast(self, frames: tuple[bytes, ...]) -> None:
        for frame in frames:
            self._loop.call_soon(self._deliver, frame, self._joins)

    def send_datagram(self, receivers: tuple[int, ...], frame: bytes) -> None:
        """Do nothing: there are no other members."""

    def set_peers(self, peers: Mapping[int, bytes]) -> None:
        """Do nothing: there are no other members."""

    def listen_at(self, address: str) -> bool:
        return False

    def withdraw(self) -> None:
        self._withdrawn = True

    def rejoin(self) -> None:
        self._withdrawn = False
        self._joins += 1
        self._loop.call_soon(self._join)

    def leave(self, reason: str) -> None:
        self._handler = None

    def _join(self) -> None:
        if self._handler is not None and not self._withdrawn:
            members = frozenset({(self._nodeid, os.getpid())})
            self._handler(MembersChanged((self._nodeid, self._joins), members, time.time()))

    def _deliver(self, frame: bytes, joins: int) -> None:
        if self._handler is not None and not self._withdrawn and joins == self._joins:
            self._handler(Deliver(self._nodeid, frame))
