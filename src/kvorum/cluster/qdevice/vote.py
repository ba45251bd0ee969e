"""Tells all nodes and all open pages whether the QDevice votes. Corosync has no event for that."""

from __future__ import annotations

from collections.abc import Set

from kvorum.cluster.quorum import Device, Shape, Voter
from kvorum.cluster.status.current import configuration_of, present_shape
from kvorum.core import clock
from kvorum.core.reconciler import Reconciler
from kvorum.store import Store, viewers

KEY = "ha-qdevice"
"""The key under which a node publishes whether it has the QDevice's vote, as ``1`` or ``0``."""
LOOK_S, VIEWED_LOOK_S = 5.0, 1.0
MISSING_S = 2.0
"""The QDevice withholds its vote for a moment whenever a node comes or goes. Only a longer gap counts."""
_TTL_S = 15.0


def lacking(store: Store) -> set[str]:
    """Returns the online nodes that lack the vote of the cluster's QDevice."""
    online = store.membership.online
    return {node for node, value in store.published(KEY).items() if value == b"0" and node in online}


def known_shape(store: Store, excused: Set[str] = frozenset()) -> Shape:
    """Returns the voters as the store knows them.

    The QDevice is present unless a node says otherwise, and that node is not ``excused``.
    """
    voters = tuple(Voter(member.name, member.votes, member.online) for member in store.membership.members)
    if (configuration := configuration_of(store)) is None:
        return Shape(voters)
    # The list of members follows a change of corosync.conf with a delay.
    listed = {node.name for node in configuration.nodes}
    voters = tuple(voter for voter in voters if voter.name in listed)
    if (device := configuration.device) is None:
        return Shape(voters)
    is_present = lacking(store) <= excused
    return Shape(voters, Device(device.votes, is_present, "ffsplit" if device.votes == 1 else "lms"))


class VoteWatch:
    """Publishes whether this node has the QDevice's vote, while the cluster has a QDevice."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._missing_since: float | None = None
        on = [store.on_files("corosync.conf")]
        self.reconciler = Reconciler("the QDevice's vote", self.look, on=on)

    async def look(self) -> float | None:
        """Ask Corosync once. Returns the seconds until the next look."""
        store, configuration = self._store, configuration_of(self._store)
        if configuration is None or configuration.device is None:
            self._missing_since = None
            store.keep_published(KEY, None)
            return None
        shape, _ = await present_shape(store)
        if shape.device is None or shape.device.present:
            self._missing_since = None
            # Without a device in the shape, Corosync has not answered, or has not loaded the file yet.
            store.keep_published(KEY, None if shape.device is None else b"1", _TTL_S)
        elif self._missing_since is None:
            self._missing_since = clock.now()
            return MISSING_S
        elif clock.now() >= self._missing_since + MISSING_S:
            store.keep_published(KEY, b"0", _TTL_S)
        return VIEWED_LOOK_S if viewers.exist(store) else LOOK_S
