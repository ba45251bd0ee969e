"""Warns about a cluster with more nodes than Kvorum supports."""

from __future__ import annotations

from kvorum.core.problems import Object, Problem, Severity
from kvorum.store import Store

SUPPORTED_NODES = 16


async def size_problems(store: Store) -> list[Problem]:
    """Returns the problem ``cluster-too-large``, if it exists."""
    if (count := len(store.membership.members)) <= SUPPORTED_NODES:
        return []
    return [
        Problem(
            "cluster-too-large",
            Severity.WARNING,
            Object.cluster(),
            f"The cluster has {count} nodes, and Kvorum supports {SUPPORTED_NODES}. Each further node "
            "lengthens the pause after a node's failure.",
            "Put further nodes into a second cluster.",
            {"count": count, "supported": SUPPORTED_NODES},
        )
    ]
