"""The API method for /metrics."""

from __future__ import annotations

from kvorum.interface import Context, NoParameters, method
from kvorum.node.methods.index import own_snapshot
from kvorum.node.methods.models import CLUSTER_AUDIT


@method("GET", "/kvorum/metrics", permission=CLUSTER_AUDIT)
async def metrics(ctx: Context, p: NoParameters) -> str:
    """Get this node's metrics in the Prometheus text format.

    https://NODE:8006/metrics returns the same metrics as plain text.
    """
    from kvorum.node.metrics import text  # imported here, since the library is only needed for scraping

    return text(own_snapshot(ctx.store), ctx.store.node)
