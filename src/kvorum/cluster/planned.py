"""Tells a planned change of the cluster's nodes from a failure. Every view shows a node by this one state.

    states = node_states(store, ...)     # {"n1": NodeState.ONLINE, "n2": NodeState.REBOOTING}
    if names := awaited(store):          # the cluster is read-only, but only until these nodes are there
        ...

A plan excuses only its own node, and only for a limited time. So a fault beside it shows at once.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Set
from enum import StrEnum

from kvorum.cluster.qdevice import vote
from kvorum.cluster.quorum.explanation import awaits_new_vote
from kvorum.cluster.quorum.shape import is_majority
from kvorum.core.errors import KvorumError
from kvorum.notifications import outages
from kvorum.store import Store, absences
from kvorum.store.absences import Kind

JOINING_KEY = "joining"
JOIN_S = 75.0
"""For so long after its admission, a new node may be missing. It waits at most 60 s for quorum."""
_LACKS_NODES = re.compile(r"no quorum: \d+ of|waiting for ")
"""Matches the reasons for a read-only store that end with a node's arrival. A failed disk is none."""


class NodeState(StrEnum):
    """What a node does. Only ``offline`` is a failure, and ``unknown`` may be one."""

    ONLINE = "online"
    OFFLINE = "offline"
    UNKNOWN = "unknown"
    JOINING = "joining"
    REBOOTING = "rebooting"
    OFF = "off"
    ASLEEP = "asleep"
    RETURNING = "returning"
    MAINTENANCE = "maintenance"


_OF_ABSENCE = {Kind.REBOOT: NodeState.REBOOTING, Kind.OFF: NodeState.OFF, Kind.SLEEP: NodeState.ASLEEP}


async def announce_join(store: Store, node: str) -> None:
    """Tell all nodes that ``node`` is about to be listed in corosync.conf."""
    with contextlib.suppress(KvorumError):  # the join then only looks like a failure for a moment
        await store.publish(JOINING_KEY, node.encode(), JOIN_S)


def joining(store: Store) -> set[str]:
    """Returns the nodes that were just admitted, and have not finished their join.

    A join ends with the node's certificate.
    """
    listed = _admitted(store).intersection(store.membership.nodes)
    return {node for node in listed if store.read(f"nodes/{node}/pve-ssl.pem") is None}


def starting(store: Store) -> set[str]:
    """Returns the online nodes that have just joined or returned, and may still start their services."""
    return outages.starting(store) | _admitted(store).intersection(store.membership.online)


def _admitted(store: Store) -> set[str]:
    return {value.decode(errors="replace") for value in store.published(JOINING_KEY).values()}


def node_states(store: Store, reporting: Set[str], in_maintenance: Set[str]) -> dict[str, NodeState]:
    """Returns the state of each member. ``reporting`` has the nodes whose daemons give signs of life."""
    planned, new, just_back = absences.planned(store), joining(store), starting(store)

    def state_of(node: str, is_online: bool) -> NodeState:
        if node in new:
            return NodeState.JOINING
        if node in planned:
            return _OF_ABSENCE[planned[node].kind]
        if not is_online:
            return NodeState.OFFLINE
        if node not in reporting:
            return NodeState.RETURNING if node in just_back else NodeState.UNKNOWN
        return NodeState.MAINTENANCE if node in in_maintenance else NodeState.ONLINE

    return {member.name: state_of(member.name, member.online) for member in store.membership.members}


def awaited(store: Store) -> list[str]:
    """Returns the joining and rebooting nodes, if the store is read-only just for lack of them."""
    membership = store.membership
    if membership.quorate or not (
        _LACKS_NODES.match(membership.reason) or awaits_new_vote(membership.reason)
    ):
        return []
    rebooting = {node for node, each in absences.planned(store).items() if each.kind is Kind.REBOOT}
    coming = rebooting | joining(store)
    if not coming or absences.lost(store) - coming:
        return []
    shape = vote.known_shape(store, excused=coming)
    if shape.device is not None and not shape.device.present:
        return []
    will_suffice = is_majority(shape, shape.present_nodes | coming, device=shape.device_present)
    return sorted(coming) if will_suffice else []


def indispensable(store: Store, excused: Set[str]) -> set[str]:
    """Returns the nodes without which the others have no majority, even when all of them are online.

    The ``excused`` nodes may not have connected to the QDevice yet.
    """
    shape = vote.known_shape(store, excused)
    nodes = {voter.name for voter in shape.nodes}
    return {node for node in nodes if not is_majority(shape, nodes - {node}, device=shape.device_present)}
