"""The API method that reports the API's version."""

from __future__ import annotations

from kvorum.interface import Context, LoggedIn, NoParameters, method
from kvorum.node.version import VERSION, Version
from kvorum.store.options import cluster_option


@method("GET", "/version", permission=LoggedIn())
async def api_version(ctx: Context, p: NoParameters) -> Version:
    """Get the API version that Kvorum is compatible with, and the default console viewer.
    'version' is not Kvorum's own version. 'console' is present only if datacenter.cfg sets it.
    """
    console = cluster_option(ctx.store, "console")
    return Version(**VERSION, console=console) if console else VERSION
