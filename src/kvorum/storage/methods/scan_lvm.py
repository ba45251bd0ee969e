"""The API methods that list a node's volume groups and thin pools, to choose from when adding a storage."""

from __future__ import annotations

import asyncio
from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import Command, Context, NodeName, Parameters, Privilege, Where, method
from kvorum.core.errors import ParameterError
from kvorum.storage.host import programs
from kvorum.storage.kinds.lvm import commands, locator
from kvorum.storage.kinds.lvm.base import name_error

_ALLOCATE = Privilege("/storage", "Datastore.Allocate")
_DEADLINE_S = 20.0


class VolumeGroup(TypedDict):
    """A volume group. Sizes are in bytes."""

    vg: str
    size: int
    free: int


class ThinPool(TypedDict):
    """A thin pool."""

    lv: str


class GroupParameters(Parameters):
    node: NodeName


class PoolParameters(GroupParameters):
    vg: str = Field(description="The volume group.")


@method(
    "GET",
    "/nodes/{node}/scan/lvm",
    permission=_ALLOCATE,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm scan lvm", aliases=("pvesm lvmscan",)),),
)
async def groups(ctx: Context, p: GroupParameters) -> list[VolumeGroup]:
    """List the LVM volume groups of a node."""
    try:
        own = await locator.own_options(_run, ctx.store)
        rows = await locator.read_rows(_run, "vg", "vg_name,vg_size,vg_free", *own)
    except programs.ProgramMissing as error:
        ctx.warnings.append(str(error))
        return []
    return [
        VolumeGroup(vg=row["vg_name"], size=int(row["vg_size"]), free=int(row["vg_free"])) for row in rows
    ]


@method(
    "GET",
    "/nodes/{node}/scan/lvmthin",
    permission=_ALLOCATE,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm scan lvmthin", "vg", aliases=("pvesm lvmthinscan",)),),
)
async def thin_pools(ctx: Context, p: PoolParameters) -> list[ThinPool]:
    """List the thin pools of an LVM volume group."""
    if invalid := name_error("vg", p.vg):
        raise ParameterError({"vg": f"{invalid.cause}; allowed: {invalid.allowed}"})
    own = await locator.own_options(_run, ctx.store)
    rows = await locator.read_rows(_run, "lv", "lv_name", *own, "--select", "segtype=thin-pool", p.vg)
    return [ThinPool(lv=row["lv_name"]) for row in rows]


async def _run(*arguments: str) -> str:
    return await asyncio.to_thread(programs.run, ["lvm", *commands.completed(arguments)], _DEADLINE_S)
