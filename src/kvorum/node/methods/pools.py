"""The API methods that read pools and their members.

The methods that change pools are in the package ``api.access``.
"""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import json
from pydantic import Field

from kvorum.api.access import Pool, read_users
from kvorum.api.access.files.names import PoolName
from kvorum.api.declaration import Command, Context, Fields, LoggedIn, Parameters, Privilege, method
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.node import pools
from kvorum.node.methods.index import may_see_storage
from kvorum.node.pools import Row
from kvorum.node.resource_rows import ResourceRows
from kvorum.node.resources import GuestRow, StorageRow

Kind = Literal["qemu", "lxc", "storage"]


class PoolFilter(Parameters):
    poolid: PoolName | None = Field(None, description="List only this pool, and include its members.")
    type: Kind | None = Field(
        None,
        description=(
            "Include only VMs ('qemu'), containers ('lxc') or storages as members. It needs 'poolid'."
        ),
    )


class PoolPath(Parameters):
    poolid: PoolName = Field(description="The name of the pool.")
    type: Kind | None = Field(
        None, description="Include only VMs ('qemu'), containers ('lxc') or storages as members."
    )


PoolDetails = Annotated[
    dict[str, object],
    Fields({"poolid": str, "comment": str | None, "members": list[GuestRow | StorageRow] | None}),
]
"""A pool. It has ``members`` if the request names the pool."""


@method("GET", "/pools", permission=LoggedIn(), commands=(Command("pveum pool list"),))
async def list_pools(ctx: Context, p: PoolFilter) -> list[Marked[PoolDetails]]:
    """List the pools that you may see, or one pool with its guests and storages."""
    if p.type is not None and p.poolid is None:
        raise ParameterError({"type": "needs 'poolid'"})
    all_pools = read_users(ctx.store).pools
    if p.poolid is None:
        return [
            {"poolid": name, **_comment(pool)}
            for name, pool in sorted(all_pools.items())
            if _may_see(ctx, name)
        ]
    if not _may_see(ctx, p.poolid):
        return []
    pool = _require_pool(all_pools.get(p.poolid), p.poolid)
    return [{"poolid": p.poolid, **_comment(pool), "members": _members(ctx, pool, p.type)}]


@method("GET", "/pools/{poolid}", permission=Privilege("/pool/{poolid}", "Pool.Audit"))
async def read_pool(ctx: Context, p: PoolPath) -> Row:
    """Get a pool's comment and members. Only the guests and storages that you may see are listed.

    For a nested pool, use GET /pools with 'poolid' instead.
    """
    pool = _require_pool(read_users(ctx.store).pools.get(p.poolid), p.poolid)
    return {**_comment(pool), "members": _members(ctx, pool, p.type)}


def _require_pool(pool: Pool | None, name: str) -> Pool:
    if pool is None:
        raise KvorumError(f"pool '{name}' does not exist")
    return pool


def _comment(pool: Pool) -> Row:
    return {"comment": pool.comment} if pool.comment else {}


def _may_see(ctx: Context, name: str) -> bool:
    return ctx.allowed(f"/pool/{name}", "Pool.Audit")


def _members(ctx: Context, pool: Pool, kind: str | None) -> list[Row]:
    rows, is_allowed = ctx.service(ResourceRows), ctx.rights()
    guests = [
        json.decode(row)
        for vmid, row in rows.guests().items()
        if vmid in pool.vms and is_allowed(f"/vms/{vmid}", "VM.Audit")
    ]
    storages = [
        json.decode(row)
        for (_, name), row in rows.storages().items()
        if name in pool.storages and may_see_storage(is_allowed, name)
    ]
    return pools.members(pool, guests, storages, ctx.store.node, kind)
