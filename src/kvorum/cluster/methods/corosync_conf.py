"""API methods that return the settings and nodes in corosync.conf."""

from __future__ import annotations

from typing import Annotated

from kvorum.api.declaration import (
    Context,
    Fields,
    NoParameters,
    Privilege,
    method,
)
from kvorum.cluster.status.current import configuration_of
from kvorum.store.corosync import Configuration, ConfiguredNode

AUDIT = Privilege("/", "Sys.Audit")


NODE_FIELDS = {"name": str, "nodeid": int, "quorum_votes": int}
RING_FIELDS = {f"ring{link}_addr": str for link in range(8)}
NodeRow = Annotated[dict[str, object], Fields({"node": str, **NODE_FIELDS}, RING_FIELDS)]
Totem = Annotated[
    dict[str, object],
    Fields({"interface": dict[str, dict[str, str]]}, others=str | dict[str, dict[str, str]]),
]


@method("GET", "/cluster/config/totem", permission=AUDIT)
async def totem(ctx: Context, p: NoParameters) -> dict[str, object] | None:
    """Get the 'totem' section of corosync.conf, with the cluster's name and link settings. Outside a cluster,
    the answer is null.
    """
    configuration = configuration_of(ctx.store)
    return totem_row(configuration) if configuration else None


@method("GET", "/cluster/config/nodes", permission=AUDIT)
async def nodes(ctx: Context, p: NoParameters) -> list[NodeRow]:
    """List the nodes in corosync.conf with their ids, votes and link addresses. Outside a cluster, the list
    is empty.
    """
    configuration = configuration_of(ctx.store)
    return [{"node": n.name, **node_row(n)} for n in configuration.nodes] if configuration else []


def node_row(node: ConfiguredNode) -> dict[str, object]:
    rings = {f"ring{link}_addr": address for link, address in sorted(node.addresses.items())}
    return {"name": node.name, "nodeid": node.nodeid, "quorum_votes": node.votes, **rings}


def totem_row(configuration: Configuration) -> dict[str, object]:
    section = configuration.totem
    interfaces = {i.get("linknumber") or "0": i.values() for i in section.sections("interface")}
    return {**section.values(), "interface": interfaces}
