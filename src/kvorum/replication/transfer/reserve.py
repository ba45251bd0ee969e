"""Ends a session before its writes fill a storage, which would pause this node's own guests."""

from __future__ import annotations

import logging
from functools import partial

from kvorum.core.reconciler import Reconciler
from kvorum.replication.transfer.session_host import SessionHost
from kvorum.storage.space import Space, shortage

log = logging.getLogger(__name__)

SHORTEST_PAUSE_S, LONGEST_PAUSE_S = 0.1, 10.0
_FASTEST_BYTES_S = 4 << 30
"""The pause between two looks is too short to fill a storage at this speed."""


def watch_reserve(sessions: SessionHost, space: Space) -> Reconciler:
    """Returns the reconciler that looks at the storages of the sessions, while there are any."""
    return Reconciler("space of replicas", partial(_look, sessions, space), on=[sessions.has_begun.watch])


async def _look(sessions: SessionHost, space: Space) -> float | None:
    """Returns the seconds until the next look."""
    if not sessions.attached():
        return None
    by_job = sessions.storages()
    statuses = await space.look(name for names in by_job.values() for name in names)
    for job, names in by_job.items():
        is_turning = await sessions.is_turning(job)  # the migration may free a raw disk at its end
        for name in names & statuses.keys():
            if reason := shortage(statuses[name], 0, storage=name, node=space.node(), replaces=is_turning):
                log.warning("replication job %s: the guest must leave sync, because %s", job, reason)
                await sessions.interrupt(job)
    safe_s = [each.avail / _FASTEST_BYTES_S for each in statuses.values() if each.total]
    return max(SHORTEST_PAUSE_S, min([LONGEST_PAUSE_S, *safe_s]))
