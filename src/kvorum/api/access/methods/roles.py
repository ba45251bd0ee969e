"""The API methods for roles."""

from __future__ import annotations

from typing import Annotated, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.access import edits, objects
from kvorum.api.access.changes import Draft, change, read_users
from kvorum.api.access.files import names
from kvorum.api.access.files.names import RoleName
from kvorum.api.access.rights.privileges import PRIVILEGES
from kvorum.api.access.rights.roles import BUILT_IN, all_roles
from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NoParameters,
    Parameters,
    Privilege,
    SchemaPattern,
    list_of,
    method,
)
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import KvorumError, ParameterError

_MODIFY = Privilege("/access", "Sys.Modify")


class RolePath(Parameters):
    roleid: RoleName = Field(description="The role's name, made of letters, digits, '.', '-' and '_'.")


class NewRole(RolePath):
    privs: Annotated[str, SchemaPattern(f"(?:{list_of('|'.join(sorted(PRIVILEGES)))})?")] | None = Field(
        None,
        description="The privileges that the role grants, separated by commas, such as VM.Audit,VM.Console.",
    )


class ChangedRole(NewRole):
    append: Boolean = Field(
        False, description="Add the privileges to the existing ones instead of replacing them."
    )


class RoleRow(TypedDict):
    """A row of the role list. ``special`` is true for a built-in role."""

    roleid: str
    privs: str
    special: NotRequired[bool]


@method("GET", "/access/roles", permission=LoggedIn(), commands=(Command("pveum role list"),))
async def list_roles(ctx: Context, p: NoParameters) -> list[Marked[RoleRow]]:
    """List all built-in and custom roles, each with its privileges."""
    roles = all_roles(read_users(ctx.store))
    return [
        RoleRow(roleid=name, privs=",".join(sorted(privileges)), special=name in BUILT_IN)
        for name, privileges in sorted(roles.items())
    ]


@method(
    "POST",
    "/access/roles",
    permission=_MODIFY,
    protected=True,
    commands=(Command("pveum role add", "roleid", aliases=("pveum roleadd",)),),
)
async def create_role(ctx: Context, p: NewRole) -> None:
    """Create a role, which is a named set of privileges that can be granted on a path."""

    def edit(draft: Draft) -> None:
        draft.users = edits.put_role(draft.users, p.roleid, names.unique_values(p.privs), new=True)

    await change(ctx.store, edit, who=ctx.identity.name)
    objects.warn_of_named(ctx, p.roleid, edits.rights_of(read_users(ctx.store), role=p.roleid))


@method("GET", "/access/roles/{roleid}", permission=LoggedIn())
async def read_role(ctx: Context, p: RolePath) -> dict[str, bool]:
    """Get the privileges that a role grants."""
    privileges = all_roles(read_users(ctx.store)).get(p.roleid)
    if privileges is None:
        raise KvorumError(f"role '{p.roleid}' does not exist")
    return dict.fromkeys(sorted(privileges), True)


@method(
    "PUT",
    "/access/roles/{roleid}",
    permission=_MODIFY,
    protected=True,
    commands=(Command("pveum role modify", "roleid", aliases=("pveum rolemod",)),),
)
async def update_role(ctx: Context, p: ChangedRole) -> None:
    """Replace a role's privileges, or add to them with 'append'.
    An empty 'privs' removes all privileges. Built-in roles can't be changed.
    """
    if p.append and p.privs is None:
        raise ParameterError({"append": "needs 'privs'"})

    def edit(draft: Draft) -> None:
        draft.users = edits.put_role(
            draft.users, p.roleid, names.unique_values(p.privs), new=False, append=p.append or p.privs is None
        )

    await change(ctx.store, edit, who=ctx.identity.name)


@method(
    "DELETE",
    "/access/roles/{roleid}",
    permission=_MODIFY,
    protected=True,
    commands=(Command("pveum role delete", "roleid", aliases=("pveum roledel",)),),
    affects=Affects(SubjectType.ROLE, "{roleid}"),
)
async def delete_role(ctx: Context, p: RolePath) -> None:
    """Delete a role and all ACL entries that grant it. Built-in roles can't be deleted."""

    def edit(draft: Draft) -> None:
        draft.users = edits.remove_role(draft.users, p.roleid)

    await change(ctx.store, edit, who=ctx.identity.name)
