"""Finds the addresses of the cluster's nodes in Corosync's membership, or else in corosync.conf."""

from __future__ import annotations

from kvorum.corosync import Configuration, DocumentError
from kvorum.store import Store


def listed_nodes(store: Store) -> dict[str, str]:
    """Maps each node's name to its address.

    The addresses normally come from the store's list of members. That list is empty while Corosync is not
    running on this node, so they are then read from corosync.conf.
    """
    if members := store.membership.members:
        return {member.name: member.address for member in members}
    file = store.read("corosync.conf")
    try:
        nodes = Configuration.read(file.text).nodes if file is not None else ()
    except DocumentError:
        return {}
    return {node.name: node.addresses[min(node.addresses)] for node in nodes if node.addresses}
