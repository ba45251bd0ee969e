"""The API method that lists the datastores of a Proxmox Backup Server."""

from __future__ import annotations

from typing import NotRequired, TypedDict

import msgspec
from pydantic import Field

from kvorum.api.declaration import Command, Context, NodeName, Parameters, Privilege, Where, method
from kvorum.core.errors import ParameterError
from kvorum.storage.kinds.pbs import settings
from kvorum.storage.kinds.pbs.datastore import in_own_thread
from kvorum.storage.kinds.pbs.server import PORT, Action, Client
from kvorum.storage.kinds.registry import entry_of


class PbsParameters(Parameters):
    node: NodeName
    server: str = Field(description="The host name or IP address of the backup server.")
    username: str = Field(description="A user, such as backup@pbs, or a token, such as backup@pbs!kvorum.")
    password: str = Field(description="The user's password, or the token's secret.")
    fingerprint: str | None = Field(None, description="The SHA-256 fingerprint of the server's certificate.")
    port: int = Field(PORT, ge=1, le=65535, description="The port of the backup server.")


class FoundDatastore(TypedDict):
    """A datastore that the user may see."""

    store: str
    comment: NotRequired[str]


class _Row(msgspec.Struct):
    store: str
    comment: str | None = None


@method(
    "GET",
    "/nodes/{node}/scan/pbs",
    permission=Privilege("/storage", "Datastore.Allocate"),
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm scan pbs", "server", "username", aliases=("pvesm pbsscan",)),),
)
async def datastores(ctx: Context, p: PbsParameters) -> list[FoundDatastore]:
    """List the datastores of a Proxmox Backup Server."""
    options = {
        "server": p.server, "port": str(p.port), "username": p.username, "fingerprint": p.fingerprint or "",
    }  # fmt: skip
    if invalid := settings.invalid_setting(entry_of("pbs", "scan", {**options, "datastore": "any"})):
        raise ParameterError({invalid.key: f"{invalid.cause}; allowed: {invalid.allowed}"})
    client, action = Client(settings.server_of(options, p.password)), Action("list the datastores")
    rows: list[_Row] = await in_own_thread(
        lambda: client.call("GET", "/admin/datastore", {}, action, list[_Row])
    )
    return [
        FoundDatastore(store=row.store, comment=row.comment)
        if row.comment
        else FoundDatastore(store=row.store)
        for row in rows
    ]
