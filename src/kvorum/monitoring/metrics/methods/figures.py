"""The API methods that return figures: /metrics, and the export."""

from __future__ import annotations

import asyncio
import time
from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Context, NoParameters, Parameters, Privilege, method, split_list
from kvorum.core.errors import ParameterError
from kvorum.guests.model.registry import owners
from kvorum.guests.model.status.statistics import read_records as read_guests
from kvorum.monitoring.metrics import export, states
from kvorum.monitoring.metrics.collector import Collector
from kvorum.node import record
from kvorum.storage.statistics import read_records as read_storages

_AUDIT = Privilege("/", "Sys.Audit")


@method("GET", "/kvorum/metrics", permission=_AUDIT)
async def metrics(ctx: Context, p: NoParameters) -> str:
    """Get this node's metrics in the Prometheus text format.

    https://NODE:8006/metrics returns the same metrics as plain text.
    """
    from kvorum.monitoring.metrics.prometheus import (
        text,  # imported here, since only scraping needs the library
    )

    deliveries = states.decode(ctx.store.published(states.KEY).get(ctx.store.node, b""))
    reading = await ctx.service(Collector).read(deliveries, ctx.rights())
    return await asyncio.to_thread(text, reading)


class ExportParameters(Parameters):
    history: Boolean = Field(False, description="Has no effect: only the present values are returned.")
    local_only: Boolean = Field(False, alias="local-only", description="Return only this node's values.")
    node_list: str | None = Field(
        None, alias="node-list", description="Return only the values of these nodes, separated by commas."
    )
    start_time: int = Field(
        0, alias="start-time", description="Return only values that are newer than this Unix time."
    )


class Export(TypedDict):
    """The values of nodes, guests and storages."""

    data: list[export.Point]


@method("GET", "/cluster/metrics/export", permission=_AUDIT)
async def export_metrics(ctx: Context, p: ExportParameters) -> Export:
    """Get the present load of the online nodes, and of the guests and storages that you may audit."""
    store, is_allowed, now = ctx.store, ctx.rights(), int(time.time())
    known = sorted({store.node, *store.membership.nodes})
    nodes = split_list(p.node_list or "") or known
    if unknown := sorted(set(nodes) - set(known)):
        raise ParameterError(
            {"node-list": f"there is no node '{unknown[0]}'; use one of: {', '.join(known)}"}
        )
    wanted = {store.node} if p.local_only else {store.node, *store.membership.online}
    owner_of, points = owners(store.guests()), list[export.Point]()
    for node in sorted(wanted.intersection(nodes)) if now > p.start_time else ():
        if (own := record.decode(store.published(record.KEY).get(node, b""))) is not None:
            points += export.of_node(node, own, now)
        for guest in read_guests(store, node).get(node, ()):
            if owner_of.get(guest.vmid) == node and is_allowed(f"/vms/{guest.vmid}", "VM.Audit"):
                points += export.of_guest(guest, now)
        for storage in read_storages(store, node).get(node, ()):
            if is_allowed(f"/storage/{storage.storage}", "Datastore.Audit"):
                points += export.of_storage(node, storage, now)
    return Export(data=points)
