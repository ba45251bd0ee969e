"""Finds what keeps this node's restore points beyond their promises. ``keep.replicas`` has the rules."""

from __future__ import annotations

import time

from kvorum.core import clock
from kvorum.keep.permit import NOTHING, Permit, Thing
from kvorum.keep.replicas import UNDO_S, Holds
from kvorum.replication.records.replica import Replica
from kvorum.store import Store, rescue_marker


def of_cluster(store: Store) -> Holds:
    """Returns the holds that all guests share."""
    rescue = rescue_marker.pending(store)
    return Holds(rescue.time if rescue is not None else None)


class ReplicaHolds:
    """Remembers for each guest what dates can't tell."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._deadlines: dict[Thing, float] = {}
        """When the day of each undo point ends, on the monotonic clock."""
        self.given_up: Permit = NOTHING
        """The stray points that their jobs no longer keep. The next run of their replica drops them."""

    def of(self, replica: Replica) -> Holds:
        """Returns the holds of a replica's points."""
        now, young = clock.now(), []
        for point in (each for each in replica.points if each.until):
            state, left_s = Thing.of_state(replica.vmid, point.snapshot), point.until - time.time()
            if now < self._deadlines.setdefault(state, now + min(left_s, UNDO_S)):
                young.append(state)
        return of_cluster(self._store)._replace(young=young)

    def keep_only(self, states: set[Thing]) -> None:
        """Forget the points that have gone."""
        self._deadlines = {state: end for state, end in self._deadlines.items() if state in states}
