"""Stops Corosync if this node was removed from the cluster while offline.

A node without quorum asks the other nodes whether it was removed. The question is repeated after each
membership change, and every ``RETRY_S`` seconds.
"""

from __future__ import annotations

import logging

from kvorum.cluster.join.create_join import Cluster
from kvorum.cluster.leave.ask import ask_if_removed, removal_message
from kvorum.core.reconciler import Reconciler

RETRY_S = 15.0
_logger = logging.getLogger(__name__)


async def watch_for_removal(cluster: Cluster) -> None:
    """Watch for this node's removal from the cluster. If it happens, record it and stop Corosync."""
    store, host = cluster.store, cluster.host

    async def step() -> float | None:
        membership = store.membership
        if membership.cluster is None or membership.quorate or host.removed.exists():
            return None
        is_changing = cluster.journal.has_unfinished()  # by a create, join or leave
        if not is_changing and (removed := await ask_if_removed(store)) is not None:
            message = removal_message(removed, membership.cluster)
            _logger.warning("%s", message)
            host.mark_removed(message)
            await host.stop_corosync()
        return RETRY_S

    await Reconciler("watch for this node's removal", step, on=[store.watch_membership]).run()
