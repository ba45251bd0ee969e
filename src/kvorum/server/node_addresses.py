"""Finds the addresses of the cluster's nodes in Corosync's membership, or else in corosync.conf."""

from __future__ import annotations

from kvorum.store import Store
from kvorum.store.corosync import Configuration, DocumentError


def listed_nodes(store: Store) -> dict[str, str]:
    """Maps each node's name to its address.

    While Corosync is stopped on this node, the store lists no members, so corosync.conf is used instead.
    """
    if members := store.membership.members:
        return {member.name: member.address for member in members}
    file = store.read("corosync.conf")
    try:
        nodes = Configuration.read(file.text).nodes if file is not None else ()
    except DocumentError:
        return {}
    return {node.name: node.addresses[min(node.addresses)] for node in nodes if node.addresses}
