"""Finds what keeps this node's restore points beyond their promises. ``keep.replicas`` has the rules."""

from __future__ import annotations

from kvorum.core.keep.permit import NOTHING, Permit, Thing
from kvorum.core.keep.replicas import UNDO_S, Holds
from kvorum.core.stopwatches import Stopwatches
from kvorum.replication.records.replica import Replica
from kvorum.store import Store, rescue_marker


def of_cluster(store: Store) -> Holds:
    """Returns the holds that all guests share."""
    rescue = rescue_marker.pending(store)
    return Holds(rescue.time if rescue is not None else None)


class ReplicaHolds:
    """Remembers for each guest what dates can't tell."""

    def __init__(self, store: Store, ages: Stopwatches) -> None:
        self._store = store
        self._ages = ages
        self.given_up: Permit = NOTHING
        """The stray points that their jobs no longer keep. The next run of their replica drops them."""

    async def of(self, replica: Replica) -> Holds:
        """Returns the holds of a replica's points."""
        ages = await self._ages.read(replica.job, (each.snapshot for each in replica.points if each.until))
        young = [Thing.of_state(replica.vmid, name) for name, age_s in ages.items() if age_s < UNDO_S]
        return of_cluster(self._store)._replace(young=young)
