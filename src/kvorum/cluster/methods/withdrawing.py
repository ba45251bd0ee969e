"""Removes a node from corosync.conf after its join has failed. Restores quorum first, if necessary."""

from __future__ import annotations

import asyncio

from kvorum.api.declaration import Context, RootOnly, method
from kvorum.cluster.join.create_join import Cluster
from kvorum.cluster.leave.removal import guests_of, own_fingerprint, remove
from kvorum.cluster.methods.models import OneNode, configured
from kvorum.cluster.votes.expected_votes import expect_votes
from kvorum.cluster.votes.quorum_wait import wait_quorate
from kvorum.core.errors import Conflict


async def remove_failed_join(cluster: Cluster, node: str, who: str) -> None:
    """Remove a node whose join has failed. Call this after the node's Corosync has stopped.

    If the cluster has no quorum, the node's votes are first subtracted from the expected votes. Raises
    ``Conflict`` if the node is online. Also raises the errors of ``Store.transact``.
    """
    store = cluster.store
    if store.membership.is_online(node):
        raise Conflict(
            f"node '{node}' is online, so its join can't be withdrawn; remove the node instead (pvecm leave)"
        )
    _, old = configured(store)
    if old.node(node) is None:
        return
    if own_fingerprint(store, node):
        return  # the node's entry comes from an earlier, successful join, and must stay
    if not store.membership.quorate:
        await asyncio.to_thread(expect_votes, old.without_node(node).total_votes)
        await wait_quorate(store)
    await remove(store, cluster.files, node, who, guests_of(store, node))


@method("POST", "/kvorum/cluster/nodes/{node}/withdraw", permission=RootOnly(), protected=True)
async def withdraw(ctx: Context, p: OneNode) -> None:
    """Remove a node whose join failed.

    That node makes this call itself, after it has stopped its Corosync.
    """
    await remove_failed_join(ctx.service(Cluster), p.node, ctx.identity.name)
