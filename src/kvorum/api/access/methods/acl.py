"""The API methods for the access control list."""

from __future__ import annotations

from typing import Annotated, TypedDict

from pydantic import Field

from kvorum.api.access import edits
from kvorum.api.access.authority import AccessAuthority
from kvorum.api.access.changes import Draft, change, read_users
from kvorum.api.access.files import names
from kvorum.api.access.files.user_cfg import Grant, UserConfig
from kvorum.api.access.rights.roles import all_roles
from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NoParameters,
    Parameters,
    RightsOn,
    SchemaPattern,
    list_of,
    method,
)
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.errors import ParameterError, PermissionDenied


class AclChange(Parameters):
    path: Annotated[str, SchemaPattern(names.ACL_PATH)] = Field(
        max_length=512,
        description="The path on which the roles apply, such as /vms/100, or / for the whole cluster.",
    )
    roles: Annotated[str, SchemaPattern(list_of(names.NAME))] = Field(
        description="The roles to grant or revoke, separated by commas."
    )
    users: Annotated[str, SchemaPattern(list_of(names.USER))] | None = Field(
        None, description="The users who get or lose the roles, as NAME@REALM, separated by commas."
    )
    groups: Annotated[str, SchemaPattern(list_of(names.NAME))] | None = Field(
        None, description="The groups that get or lose the roles, separated by commas."
    )
    tokens: Annotated[str, SchemaPattern(list_of(names.TOKEN))] | None = Field(
        None,
        description="The API tokens that get or lose the roles, as NAME@REALM!TOKEN, separated by commas.",
    )
    propagate: Boolean = Field(True, description="Let the granted roles apply to all paths below 'path' too.")
    delete: Boolean = Field(False, description="Revoke the roles instead of granting them.")


class AclRow(TypedDict):
    """One entry of the access control list."""

    path: str
    type: str
    ugid: str
    roleid: str
    propagate: bool


def _row(grant: Grant) -> AclRow:
    kind = "group" if grant.grantee.startswith("@") else "token" if "!" in grant.grantee else "user"
    grantee = grant.grantee.removeprefix("@")
    return AclRow(path=grant.path, type=kind, ugid=grantee, roleid=grant.role, propagate=grant.propagate)


@method("GET", "/access/acl", permission=LoggedIn(), commands=(Command("pveum acl list"),))
async def read_acl(ctx: Context, p: NoParameters) -> list[Marked[AclRow]]:
    """Get the access control list (ACL), limited to the entries that the caller may audit or change."""
    sees_all = ctx.allowed("/access", "Sys.Audit") or ctx.allowed("/access", "Permissions.Modify")
    grants = sorted(read_users(ctx.store).grants)
    return [_row(g) for g in grants if sees_all or ctx.allowed(g.path, "Permissions.Modify")]


@method(
    "PUT",
    "/access/acl",
    permission=RightsOn("path"),
    protected=True,
    commands=(
        Command("pveum acl modify", "path", aliases=("pveum aclmod",)),
        Command("pveum acl delete", "path", fixed={"delete": "1"}, aliases=("pveum acldel",)),
    ),
)
async def update_acl(ctx: Context, p: AclChange) -> None:
    """Grant or revoke roles on a path for users, groups or API tokens."""
    path, grantees, roles = _parse_change(p)

    def edit(draft: Draft) -> None:
        _require_no_more_than_own(ctx, draft.users, path, roles, p)
        if p.delete:
            draft.users = edits.revoke_roles(draft.users, path, grantees, roles)
        else:
            draft.users = edits.grant_roles(draft.users, path, grantees, roles, propagate=p.propagate)

    await change(ctx.store, edit, who=ctx.identity.name)


def _parse_change(p: AclChange) -> tuple[str, tuple[str, ...], tuple[str, ...]]:
    """Validate the parameters, and return the path, the grantees and the roles.

    A grantee is a user, a token or ``@group``. Raises ``ParameterError`` for invalid values.
    """
    errors: dict[str, str] = {}
    path = p.path
    try:
        path = names.acl_path(path)
    except ValueError as error:
        errors["path"] = str(error)
    grantees: list[str] = []
    for parameter, check in (("users", names.user_id), ("groups", names.group), ("tokens", names.token_id)):
        for name in names.unique_values(getattr(p, parameter)):
            try:
                grantees.append("@" * (parameter == "groups") + check(name))
            except ValueError as error:
                errors[parameter] = str(error)
    roles = names.unique_values(p.roles)
    if not roles:
        errors["roles"] = "set at least one role"
    if not grantees and not errors:
        errors["users"] = "set at least one user, group or token"
    if errors:
        raise ParameterError(errors)
    return path, tuple(grantees), roles


def _require_no_more_than_own(
    ctx: Context, config: UserConfig, path: str, roles: tuple[str, ...], p: AclChange
) -> None:
    """Raise ``PermissionDenied`` if the caller may not grant or revoke ``roles`` on ``path``.

    The caller needs either Permissions.Modify on the path, or every privilege of these roles. In the second
    case, a propagating grant requires propagating privileges.

    An empty role, such as ``NoAccess``, always requires Permissions.Modify.
    """
    if ctx.allowed(path, "Permissions.Modify"):
        return
    role_privileges = all_roles(config)
    for role in roles:
        privileges = role_privileges.get(role, frozenset())
        excess = sorted(name for name in privileges if not ctx.allowed(path, name))
        if excess or not privileges:
            missing = ", ".join(excess) or "Permissions.Modify"
            raise PermissionDenied(
                f"Permission check failed ({path}, {missing}: role '{role}' has more privileges than you)"
            )
    if (
        p.propagate
        and not p.delete
        and not all(_propagates(ctx, path, role_privileges[role]) for role in roles)
    ):
        raise PermissionDenied(f"Permission check failed ({path}: your own permissions do not propagate)")


def _propagates(ctx: Context, path: str, privileges: frozenset[str]) -> bool:
    assert isinstance(ctx.authority, AccessAuthority), "the daemons' authority is the one of ``access``"
    own_privileges = ctx.authority.permissions(ctx.identity, path)
    return all(own_privileges.get(name, False) for name in privileges)
