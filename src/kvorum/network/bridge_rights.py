"""Finds the ACL path of what a guest's card names as its bridge."""

from __future__ import annotations

from kvorum.access.objects import BRIDGES
from kvorum.store import Store


def bridge_path(store: Store, bridge: str) -> str:
    """Returns the path of a bridge or a vnet.

    A pending vnet counts as a bridge, or its creator could use a node's bridge by taking that name.
    """
    if store.names("sdn"):
        from kvorum.network.vnets import stored

        if (vnet := stored.applied(store).vnets.get(bridge)) and not vnet.refusal:
            return f"/sdn/zones/{vnet.zone}/{bridge}"
    return f"{BRIDGES}/{bridge}"
