"""Stops Corosync if this node was removed from the cluster while offline.

A node without quorum asks the other nodes whether it was removed. The question is repeated after each
membership change, and every ``RETRY_S`` seconds.
"""

from __future__ import annotations

import asyncio
import logging

from kvorum.cluster.join.create_join import Cluster
from kvorum.cluster.leave.ask import ask_if_removed, removal_message

RETRY_S = 15.0
_logger = logging.getLogger(__name__)


async def watch_for_removal(cluster: Cluster, interval_s: float = RETRY_S) -> None:
    """Watch for this node's removal from the cluster. If it happens, record it and stop Corosync."""
    store, host = cluster.store, cluster.host
    memberships = store.watch_membership()
    changed = asyncio.ensure_future(anext(memberships))
    try:
        while True:
            lacks_quorum = not store.membership.quorate
            await asyncio.wait([changed], timeout=interval_s if lacks_quorum else None)
            if changed.done():
                changed.result()
                changed = asyncio.ensure_future(anext(memberships))
            membership = store.membership
            if membership.cluster is None or membership.quorate or host.removed.exists():
                continue
            if cluster.journal.has_unfinished():
                continue  # a create, join or leave is in progress
            removed = await ask_if_removed(store)
            if removed is not None:
                message = removal_message(removed, membership.cluster)
                _logger.warning("%s", message)
                host.mark_removed(message)
                await host.stop_corosync()
    finally:
        changed.cancel()
