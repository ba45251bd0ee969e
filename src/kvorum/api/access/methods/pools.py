"""Provides the API methods that change pools.

A request names the pool either in its URL path or in a parameter. The methods that read pools are in the
package ``kvorum.node``.
"""

from __future__ import annotations

from pydantic import Field

from kvorum.api.access import edits, objects
from kvorum.api.access.changes import Draft, change
from kvorum.api.access.edits import require_pool
from kvorum.api.access.files import names
from kvorum.api.access.files.names import PoolName
from kvorum.api.access.methods.users import Text
from kvorum.api.declaration import Boolean, Command, Context, Parameters, Privilege, method
from kvorum.core import ids
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import ParameterError
from kvorum.core.guest_types import GuestType

_ALLOCATE = Privilege("/pool/{poolid}", "Pool.Allocate")


class PoolPath(Parameters):
    poolid: PoolName = Field(
        description="The pool's name. Pools nest up to three levels deep, as in sales/web/test."
    )


class NewPool(PoolPath):
    comment: Text | None = Field(None, max_length=2048, description="A note about what the pool is for.")


class ChangedPool(NewPool):
    vms: str | None = Field(
        None, description="The VMIDs of the guests to add or remove, separated by commas."
    )
    storage: str | None = Field(
        None, description="The names of the storages to add or remove, separated by commas."
    )
    delete: Boolean = Field(False, description="Remove the guests and storages instead of adding them.")
    allow_move: Boolean = Field(
        False,
        alias="allow-move",
        description="Allow adding guests that are in another pool. They are removed from that pool.",
    )


@method(
    "POST",
    "/pools",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pveum pool add", "poolid"),),
)
async def create_pool(ctx: Context, p: NewPool) -> None:
    """Create an empty pool for guests and storages. The parent of a nested pool must exist."""

    def edit(draft: Draft) -> None:
        draft.users = edits.put_pool(draft.users, p.poolid, p.comment, new=True)

    await change(ctx.store, edit, who=ctx.identity.name)
    objects.warn_of_existing(ctx, f"/pool/{p.poolid}")


@method(
    "PUT",
    "/pools",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pveum pool modify", "poolid"),),
)
async def update_pool(ctx: Context, p: ChangedPool) -> None:
    """Add guests and storages to a pool, remove them from it, or change its comment."""
    await _update(ctx, p)


@method("PUT", "/pools/{poolid}", permission=_ALLOCATE, protected=True)
async def update_pool_in_path(ctx: Context, p: ChangedPool) -> None:
    """Change the members or the comment of a top-level pool. For a nested pool, use PUT /pools."""
    await _update(ctx, p)


@method(
    "DELETE",
    "/pools",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pveum pool delete", "poolid"),),
    affects=Affects(SubjectType.POOL, "{poolid}"),
)
async def delete_pool(ctx: Context, p: PoolPath) -> None:
    """Delete a pool and the permissions on it. It must contain no guests, storages or pools."""
    await _delete(ctx, p)


@method(
    "DELETE",
    "/pools/{poolid}",
    permission=_ALLOCATE,
    protected=True,
    affects=Affects(SubjectType.POOL, "{poolid}"),
)
async def delete_pool_in_path(ctx: Context, p: PoolPath) -> None:
    """Delete an empty top-level pool and the permissions on it. For a nested pool, use DELETE /pools."""
    await _delete(ctx, p)


async def _update(ctx: Context, p: ChangedPool) -> None:
    vms, storages = _members(p)

    def label(vmid: int) -> str:
        return GuestType.of_id(ctx.store.guests(), vmid).label(vmid)

    def edit(draft: Draft) -> None:
        _require_rights_on_members(ctx, draft, p.poolid, vms, storages)
        users = edits.put_pool(draft.users, p.poolid, p.comment, new=False)
        if p.delete:
            users = edits.remove_members(users, p.poolid, vms, storages, label)
        else:
            users = edits.add_members(users, p.poolid, vms, storages, label, move=p.allow_move)
        draft.users = users

    await change(ctx.store, edit, who=ctx.identity.name)


async def _delete(ctx: Context, p: PoolPath) -> None:
    def edit(draft: Draft) -> None:
        draft.users = edits.remove_pool(draft.users, p.poolid)

    await change(ctx.store, edit, who=ctx.identity.name)


def _members(p: ChangedPool) -> tuple[tuple[int, ...], tuple[str, ...]]:
    """Returns the given guests and storages. Raises ``ParameterError`` for invalid names."""
    try:
        vms = tuple(ids.vmid(word) for word in names.unique_values(p.vms))
    except ValueError as error:
        raise ParameterError({"vms": str(error)}) from None
    try:
        storages = tuple(ids.storage_name(word) for word in names.unique_values(p.storage))
    except ValueError as error:
        raise ParameterError({"storage": str(error)}) from None
    return vms, storages


def _require_rights_on_members(
    ctx: Context, draft: Draft, pool: str, vms: tuple[int, ...], storages: tuple[str, ...]
) -> None:
    """Raise ``PermissionDenied`` unless the caller may grant permissions on all these guests and storages.

    The check is needed because the permissions on a pool also apply to its members. If a guest is in another
    pool, the caller also needs Pool.Allocate on that pool.
    """
    require_pool(draft.users, pool)
    required = [(f"/vms/{vmid}", "VM.Allocate") for vmid in vms]
    required += [(f"/storage/{storage}", "Datastore.Allocate") for storage in storages]
    for path, alternative in required:
        ctx.require(path, "Permissions.Modify", alternative)
    source_pools = {
        other_name
        for other_name, other_pool in draft.users.pools.items()
        if other_name != pool and other_pool.vms & set(vms)
    }
    for other_name in sorted(source_pools):
        ctx.require(f"/pool/{other_name}", "Pool.Allocate")
