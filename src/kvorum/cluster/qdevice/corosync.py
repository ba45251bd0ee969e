"""Checks whether Corosync has begun to use a newly configured QDevice.

The module finds out which nodes have loaded the new corosync.conf, and whether this node has the QDevice's
vote.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from kvorum.cluster.qdevice import status
from kvorum.core.errors import KvorumError
from kvorum.store.corosync import CorosyncError, Flag, Votequorum
from kvorum.store.corosync.connection import connected


class CorosyncVote:
    """Queries this node's Corosync in a thread, because a frozen Corosync would block the event loop."""

    def __init__(self, wait_until_applied: Callable[[int], Awaitable[list[str]]]) -> None:
        self._wait_until_applied = wait_until_applied

    async def wait_for_version(self, version: int) -> list[str]:
        """Wait a limited time for all online nodes to run this version of corosync.conf.

        Returns the nodes that still don't run it.
        """
        return await self._wait_until_applied(version)

    async def has_device_vote(self) -> bool:
        """Returns whether this node has the QDevice's vote now."""
        return await asyncio.to_thread(_has_device_vote)

    async def state(self) -> str:
        """Returns the state of corosync-qdevice's connection."""
        try:
            fields = await status.ask()
        except KvorumError as error:
            return str(error)
        return f"{fields.get('State', 'state unknown')}, QNetd host {fields.get('QNetd host', 'unknown')}"


def _has_device_vote() -> bool:
    try:
        with connected(Votequorum) as votes:
            return Flag.QDEVICE_CAST_VOTE in votes.info().flags
    except CorosyncError:
        return False
