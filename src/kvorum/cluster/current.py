"""Reads the cluster's current configuration and voters."""

from __future__ import annotations

import asyncio

from kvorum.cluster.quorum import Shape, Voter
from kvorum.cluster.status import read_cluster_view
from kvorum.corosync import Configuration, CorosyncError
from kvorum.store import Store

_COROSYNC_TIMEOUT_S = 2.0


def configuration_of(store: Store) -> Configuration | None:
    """Returns the cluster's configuration from the store, or ``None`` if the node is not in a cluster."""
    file = store.read("corosync.conf")
    return Configuration.read(file.text) if file is not None else None


async def present_shape(store: Store) -> tuple[Shape, bool]:
    """Returns the cluster's voters, and whether the cluster has quorum.

    Both come from Corosync. If Corosync does not answer, they come from the store's list of members.
    """
    membership = store.membership
    if membership.cluster is not None:
        try:
            async with asyncio.timeout(_COROSYNC_TIMEOUT_S):
                view = await asyncio.to_thread(read_cluster_view)
                return view.shape, view.local.quorate
        except (CorosyncError, TimeoutError):
            pass  # Corosync does not answer, so the store's state is used
    voters = tuple(Voter(member.name, member.votes, member.online) for member in membership.members)
    return Shape(voters), membership.quorate
