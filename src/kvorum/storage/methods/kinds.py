"""The API method that describes the kinds of storage, so that a client can build its dialogs."""

from __future__ import annotations

from kvorum.api.declaration import Context, LoggedIn, Parameters, method
from kvorum.storage.descriptions import KindDescription, describe
from kvorum.storage.kinds.registry import KINDS


@method("GET", "/kvorum/storage-kinds", permission=LoggedIn())
async def index(ctx: Context, p: Parameters) -> list[KindDescription]:
    """List the kinds of storage, with their settings, their types of content and their capabilities."""
    return [describe(kind) for _, kind in sorted(KINDS.items())]
