"""Tells which nodes are shutting down, and whether the whole cluster is.

Both facts are published values, which expire. So a shutdown that fails half way leaves nothing behind. The
only file is a node's *shutdown record*, which says that the node went off with its disks intact.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from kvorum.core.errors import Conflict
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.model.registry import Registry
from kvorum.ha.fencing.ballots import Ballot, Ballots
from kvorum.store import Store

CLUSTER_KEY, NODE_KEY = "cluster-shutdown", "node-shutdown"
"""The keys of the published values."""
BUSY, DONE, NOTHING = b"busy", b"done", b""
"""The published values. A node is ``DONE`` once its guests are off and replicated."""
TTL_S, REFRESH_S = 30.0, 2.0


def cluster_closers(store: Store) -> list[str]:
    """Returns the nodes whose task is shutting the whole cluster down."""
    return sorted(node for node, value in store.published(CLUSTER_KEY).items() if value)


def waits_to_go_off(store: Store, node: str) -> bool:
    """Returns whether another node's shutdown waits only until this node's guests have left sync with it."""
    states = store.published(NODE_KEY)
    return states.get(node) == DONE and not states.get(store.node)


def must_wait_for(
    node: str, states: Mapping[str, bytes], online: Collection[str], sources: Collection[str], ballot: Ballot
) -> list[str]:
    """Returns the nodes that are shutting down too, and still need ``node`` as a target or for quorum.

    ``states`` has the values of ``NODE_KEY``, and ``sources`` are the nodes that replicate to ``node``. A
    node waits only when it is ``DONE`` itself, so two nodes never wait for each other.
    """
    others = [name for name in online if name != node]
    has_quorum = Ballots([ballot]).majority([name for name in others if not states.get(name)])
    return sorted(name for name in others if states.get(name) == BUSY and (name in sources or not has_quorum))


class Closing(Participant):
    """Knows whether this node is shutting down, and then keeps new backups and starts out."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.state = NOTHING
        """This node's value for ``NODE_KEY``."""

    @property
    def is_under_way(self) -> bool:
        """Whether this node shuts down, alone or with the whole cluster."""
        return bool(self.state or cluster_closers(self._store))

    def check(self, operation: Operation) -> None:
        """Refuse what would delay the shutdown."""
        starts = operation.kind is Kind.START and operation.origin not in (Origin.HA, Origin.RECOVERY)
        if (starts or operation.kind is Kind.BACKUP) and self.is_under_way:
            action = "start" if starts else "back up"
            label = Registry(self._store).label(operation.vmid)
            raise Conflict(f"Can't {action} {label}, because node '{self._store.node}' is shutting down.")
