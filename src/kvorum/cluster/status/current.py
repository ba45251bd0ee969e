"""Reads the cluster's current configuration and voters."""

from __future__ import annotations

import asyncio
import threading
import time

from kvorum.cluster.quorum import Shape, Voter
from kvorum.cluster.status.reading import read_shape
from kvorum.store import Store
from kvorum.store.corosync import Configuration, CorosyncError

_COROSYNC_TIMEOUT_S = 2.0
_asking: dict[int, float] = {}
"""When each thread that waits for Corosync began to ask. Such a thread can't be cancelled."""


def configuration_of(store: Store) -> Configuration | None:
    """Returns the cluster's configuration from the store, or ``None`` if the node is not in a cluster."""
    file = store.read("corosync.conf")
    return Configuration.read(file.text) if file is not None else None


async def present_shape(store: Store) -> tuple[Shape, bool]:
    """Returns the cluster's voters, and whether the cluster has quorum.

    Both come from Corosync. If Corosync does not answer, they come from the store's list of members. While
    an earlier question hangs, Corosync is not asked again, since that would fill the pool of threads.
    """
    hangs = any(time.monotonic() >= since + _COROSYNC_TIMEOUT_S for since in _asking.copy().values())
    if store.membership.cluster is not None and not hangs:
        try:
            async with asyncio.timeout(_COROSYNC_TIMEOUT_S):
                return await asyncio.to_thread(_ask_corosync)
        except (CorosyncError, TimeoutError):
            pass  # Corosync does not answer, so the store's state is used
    return stored_shape(store)


def stored_shape(store: Store) -> tuple[Shape, bool]:
    """Returns the voters without a QDevice, and whether the cluster has quorum, as the store knows them."""
    membership = store.membership
    voters = tuple(Voter(member.name, member.votes, member.online) for member in membership.members)
    return Shape(voters), membership.quorate


def _ask_corosync() -> tuple[Shape, bool]:
    _asking[threading.get_ident()] = time.monotonic()
    try:
        return read_shape()
    finally:
        del _asking[threading.get_ident()]
