"""The API methods that return the usage history of nodes, guests and storages, as data or as graphs."""

from __future__ import annotations

import base64
from typing import Annotated, Literal, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Context,
    Download,
    Fields,
    NodeName,
    NodeOnly,
    Parameters,
    Privilege,
    StorageName,
    TextList,
    Vmid,
    Where,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.node.history import GUEST, NODE, STORAGE, Recorder, Schema, handover
from kvorum.node.methods.models import AUDIT, Row

_STORAGE = Privilege("/storage/{storage}", "Datastore.Audit", "Datastore.AllocateSpace", any_of=True)
_GUEST = Privilege("/vms/{vmid}", "VM.Audit")


class _RrdQuery(Parameters):
    node: NodeName
    cf: Literal["AVERAGE", "MAX"] | None = Field(
        None,
        description=(
            "Whether each point in time shows the average or the maximum of its interval. Default: AVERAGE."
        ),
    )


class NodeRrdQuery(_RrdQuery):
    timeframe: Literal["hour", "day", "week", "month", "year", "decade"] = Field(
        description="The period to show, up to now."
    )


class GuestRrdQuery(_RrdQuery):
    vmid: Vmid
    timeframe: Literal["hour", "day", "week", "month", "year"] = Field(
        description="The period to show, up to now."
    )


class StorageRrdQuery(_RrdQuery):
    storage: StorageName
    timeframe: Literal["hour", "day", "week", "month", "year"] = Field(
        description="The period to show, up to now."
    )


_DS = Field(
    min_length=1,
    description="The values to draw, separated by commas. Use the field names that 'rrddata' returns.",
)


class NodePicture(NodeRrdQuery):
    ds: TextList = _DS


class GuestPicture(GuestRrdQuery):
    ds: TextList = _DS


class StoragePicture(StorageRrdQuery):
    ds: TextList = _DS


class GuestHistory(Parameters):
    node: NodeName
    vmid: Vmid
    identity: str = Field(max_length=64, description="The identity of the guest that the history is of.")
    database: str = Field(max_length=256 * 1024, description="The round-robin database, in URL-safe base64.")


class Picture(TypedDict):
    """The JSON answer to a request for a graph: the path of the image file on the node.

    A request under ``/api2/png`` gets the image itself.
    """

    filename: str


NodeSample = Annotated[Row, Fields({"time": int}, dict.fromkeys(NODE.columns, float))]
_WHOLE = ("maxcpu", "maxmem", "disk", "maxdisk")
"""The columns of a guest in which clients refuse a number with a point."""
GuestSample = Annotated[
    Row, Fields({"time": int}, dict.fromkeys(GUEST.columns, float), dict.fromkeys(_WHOLE, int))
]
StorageSample = Annotated[Row, Fields({"time": int}, dict.fromkeys(STORAGE.columns, float))]


@method("GET", "/nodes/{node}/rrddata", permission=AUDIT, where=Where.NODE, protected=True)
async def node(ctx: Context, p: NodeRrdQuery) -> list[NodeSample]:
    """Get the history of a node's CPU, memory, root file system and network usage."""
    return await ctx.service(Recorder).rows(NODE, p.node, p.timeframe, p.cf)


@method("GET", "/nodes/{node}/qemu/{vmid}/rrddata", permission=_GUEST, where=Where.NODE, protected=True)
async def guest(ctx: Context, p: GuestRrdQuery) -> list[GuestSample]:
    """Get the history of a VM's CPU, memory, disk and network usage."""
    return await _guest_samples(ctx, p)


@method("GET", "/nodes/{node}/lxc/{vmid}/rrddata", permission=_GUEST, where=Where.NODE, protected=True)
async def container(ctx: Context, p: GuestRrdQuery) -> list[GuestSample]:
    """Get the history of a container's CPU, memory, disk and network usage."""
    return await _guest_samples(ctx, p)


@method(
    "GET", "/nodes/{node}/storage/{storage}/rrddata", permission=_STORAGE, where=Where.NODE, protected=True
)
async def storage(ctx: Context, p: StorageRrdQuery) -> list[StorageSample]:
    """Get the history of a storage's total and used bytes, as seen by one node."""
    return await ctx.service(Recorder).rows(STORAGE, f"{p.node}/{p.storage}", p.timeframe, p.cf)


@method("GET", "/nodes/{node}/rrd", permission=AUDIT, where=Where.NODE, protected=True)
async def node_picture(ctx: Context, p: NodePicture) -> Download[Picture]:
    """Draw the history of a node's usage as a graph in PNG format."""
    return await _picture(ctx, NODE, p.node, p)


@method("GET", "/nodes/{node}/qemu/{vmid}/rrd", permission=_GUEST, where=Where.NODE, protected=True)
async def guest_picture(ctx: Context, p: GuestPicture) -> Download[Picture]:
    """Draw the history of a VM's usage as a graph in PNG format."""
    return await _picture(ctx, GUEST, str(p.vmid), p)


@method("GET", "/nodes/{node}/lxc/{vmid}/rrd", permission=_GUEST, where=Where.NODE, protected=True)
async def container_picture(ctx: Context, p: GuestPicture) -> Download[Picture]:
    """Draw the history of a container's usage as a graph in PNG format."""
    return await _picture(ctx, GUEST, str(p.vmid), p)


@method("GET", "/nodes/{node}/storage/{storage}/rrd", permission=_STORAGE, where=Where.NODE, protected=True)
async def storage_picture(ctx: Context, p: StoragePicture) -> Download[Picture]:
    """Draw the history of a storage's total or used bytes as a graph in PNG format."""
    return await _picture(ctx, STORAGE, f"{p.node}/{p.storage}", p)


@method("POST", handover.PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def take_over(ctx: Context, p: GuestHistory) -> None:
    """Add the usage history that a guest's former node has recorded."""
    try:
        data = base64.urlsafe_b64decode(p.database)
    except ValueError:
        raise ParameterError({"database": "is not in base64"}) from None
    await ctx.service(Recorder).merge(str(p.vmid), p.identity, data)


async def _guest_samples(ctx: Context, p: GuestRrdQuery) -> list[GuestSample]:
    rows = await ctx.service(Recorder).rows(GUEST, str(p.vmid), p.timeframe, p.cf)
    return [
        row | {name: round(value) for name in _WHOLE if isinstance(value := row.get(name), float)}
        for row in rows
    ]


async def _picture(
    ctx: Context, schema: Schema, name: str, p: NodePicture | GuestPicture | StoragePicture
) -> Download[Picture]:
    if unknown := [column for column in p.ds if column not in schema.columns]:
        raise ParameterError({"ds": f"'{unknown[0]}' is not recorded; known: {', '.join(schema.columns)}"})
    columns = tuple(dict.fromkeys(p.ds))
    file = await ctx.service(Recorder).picture(schema, name, p.timeframe, p.cf, columns)
    return Download(file, "image/png", file.name, Picture(filename=str(file)))
