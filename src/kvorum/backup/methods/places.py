"""The method with which one node lists a guest's backups for another."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import (
    Context,
    NodeName,
    NodeOnly,
    Parameters,
    Peers,
    StorageName,
    Vmid,
    Where,
    method,
)
from kvorum.backup.place import Place
from kvorum.backup.pruning.lister import PATH, Lister
from kvorum.storage import Storages, Volume


class CopiesQuestion(Parameters):
    node: NodeName
    storage: StorageName
    vmid: Vmid | None = Field(None, description="The guest. Default: all guests.")
    first: StorageName = Field(description="The storage to which the job writes first.")


@method("GET", PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def list_copies(ctx: Context, p: CopiesQuestion) -> list[Volume]:
    """List the backups of a guest on a storage to which a job's retention applies."""
    lister = Lister(ctx.store, ctx.service(Storages), ctx.service(Peers))
    return await lister.listed(Place(p.storage, ctx.store.node), p.vmid, p.first)
