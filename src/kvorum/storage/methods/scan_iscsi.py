"""The API method that lists the targets of an iSCSI portal, to choose from when adding a storage."""

from __future__ import annotations

import asyncio

from pydantic import Field

from kvorum.api.declaration import Command, Context, NodeName, Parameters, Privilege, Where, method
from kvorum.core.errors import ParameterError
from kvorum.storage.kinds.iscsi import initiator
from kvorum.storage.kinds.iscsi.initiator import Target


class IscsiParameters(Parameters):
    node: NodeName
    portal: str = Field(description="The host name or IP address of the iSCSI server, with an optional port.")


@method(
    "GET",
    "/nodes/{node}/scan/iscsi",
    permission=Privilege("/storage", "Datastore.Allocate"),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm scan iscsi", "portal", aliases=("pvesm iscsiscan",)),),
)
async def iscsi(ctx: Context, p: IscsiParameters) -> list[Target]:
    """List the targets that an iSCSI server offers to a node, each with its portals."""
    if invalid := initiator.portal_error(p.portal):
        raise ParameterError({"portal": f"{invalid.cause}; allowed: {invalid.allowed}"})
    return await asyncio.to_thread(initiator.discover, p.portal)
