"""Starts and shuts down guests together with their host, for ``pve-guests.service``."""

from __future__ import annotations

from kvorum.api.declaration import Context, NodeName, Parameters, RootOnly, Where, Work, method
from kvorum.guests.lifecycle.host_boot import HostGuests

_BASE = "/kvorum/nodes/{node}/host"


class OfNode(Parameters):
    node: NodeName


@method("POST", f"{_BASE}/up", permission=RootOnly(), where=Where.NODE, protected=True)
async def up(ctx: Context, p: OfNode) -> str:
    """Start the guests that have `onboot` set, in their start order, as soon as there is quorum.

    A task starts the guests. Returns that task's UPID.
    """
    return ctx.service(HostGuests).start_onboot_guests()


@method("POST", f"{_BASE}/down", permission=RootOnly(), where=Where.NODE, protected=True, task=True)
async def down(ctx: Context, p: OfNode) -> Work:
    """Shut down all guests of the node in reverse start order, even locked ones. Works without quorum."""
    return ctx.service(HostGuests).shutdown_work()
