"""The API methods that list the cluster's nodes, guests and storages, and find the next free VM id."""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

from pydantic import Field

from kvorum.api.declaration import Context, Encoded, LoggedIn, NoParameters, Parameters, Vmid, method, to_json
from kvorum.core.errors import ParameterError
from kvorum.node import free_ids, pools, record, resources
from kvorum.node.record import NodeRecord
from kvorum.node.resource_rows import ResourceRows
from kvorum.node.resources import GuestRow, NodeRow, PoolRow, Snapshot, StorageRow
from kvorum.storage import stray_ids
from kvorum.store import Store


class ResourceFilter(Parameters):
    type: Literal["vm", "storage", "node", "sdn"] | None = Field(
        None, description="List only guests ('vm'), storages or nodes. With 'sdn', the list is always empty."
    )


class NextId(Parameters):
    vmid: Vmid | None = Field(
        None,
        description="Check this VMID instead of searching: it is returned if free, and refused if in use.",
    )


@method("GET", "/nodes", permission=LoggedIn())
async def list_nodes(ctx: Context, p: NoParameters) -> list[NodeRow]:
    """List the nodes of the cluster with their status, usage and certificate fingerprint.

    The usage of a node is only included if you have Sys.Audit on it.
    """
    is_allowed = ctx.rights()
    rows = [
        row if is_allowed(f"/nodes/{row['node']}", "Sys.Audit") else resources.bare_node_row(row)
        for row in resources.node_rows(Snapshot(ctx.store.membership, _nodes(ctx.store), {}, {}))
    ]
    from kvorum.cluster.keys.node_files import node_fingerprint  # the page never needs X.509

    for row in rows:
        if fingerprint := node_fingerprint(ctx.store, str(row["node"])):
            row["ssl_fingerprint"] = fingerprint
    return rows


@method("GET", "/cluster/resources", permission=LoggedIn())
async def cluster_resources(
    ctx: Context, p: ResourceFilter
) -> Encoded[list[GuestRow | NodeRow | StorageRow | PoolRow]]:
    """List the guests, nodes, storages and pools of the cluster that you may see."""
    cache, is_allowed, rows = ctx.service(ResourceRows), ctx.rights(), list[bytes]()
    if p.type in (None, "vm"):
        rows += [row for vmid, row in cache.guests().items() if is_allowed(f"/vms/{vmid}", "VM.Audit")]
    if p.type in (None, "node"):
        bare = cache.bare_nodes()
        rows += [
            row if is_allowed(f"/nodes/{name}", "Sys.Audit") else bare[name]
            for name, row in cache.nodes().items()
        ]
    if p.type in (None, "storage"):
        rows += [row for (_, name), row in cache.storages().items() if may_see_storage(is_allowed, name)]
    if p.type is None:
        rows += map(to_json, pools.pool_rows(cache.pools(), lambda path: is_allowed(path, "Pool.Audit")))
    return Encoded.rows(rows)


@method("GET", "/cluster/nextid", permission=LoggedIn(), protected=True)
async def cluster_nextid(ctx: Context, p: NextId) -> str:
    """Get the lowest free VMID in the cluster's 'next-id' range, or check a given VMID.

    An id is not free if a VM or a container has it, or if an online node sees volumes with that id.
    The search also skips guests that wait for the cluster's restore.
    The VMID is not reserved, so another caller may take it first.
    """
    if p.vmid is None:
        return str(free_ids.lowest(ctx.store))
    if p.vmid in free_ids.of_guests(ctx.store):
        raise ParameterError({"vmid": f"VM {p.vmid} already exists"})
    if node := stray_ids.read(ctx.store).get(p.vmid):  # clients look for the words "VM … already exists"
        raise ParameterError(
            {"vmid": f"a volume of VM {p.vmid} already exists on node '{node}'; choose another id"}
        )
    return str(p.vmid)


def _nodes(store: Store) -> dict[str, NodeRecord]:
    published = store.published(record.KEY).items()
    return {name: decoded for name, data in published if (decoded := record.decode(data)) is not None}


def may_see_storage(is_allowed: Callable[[str, str], bool], storage: str) -> bool:
    """Returns whether the caller may see a storage. ``is_allowed`` is the result of ``Context.rights``."""
    path = f"/storage/{storage}"
    return is_allowed(path, "Datastore.Audit") or is_allowed(path, "Datastore.AllocateSpace")
