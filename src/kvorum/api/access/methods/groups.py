"""The API methods for groups."""

from __future__ import annotations

from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.api.access import edits, objects
from kvorum.api.access.changes import Draft, change, read_users
from kvorum.api.access.files.names import GroupName
from kvorum.api.access.methods.users import Text
from kvorum.api.declaration import Command, Context, LoggedIn, NoParameters, Parameters, Privilege, method
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.dependents import Affects, SubjectType

_ALLOCATE = Privilege("/access/groups", "Group.Allocate")
_VIEW_PRIVILEGES = ("User.Modify", "Sys.Audit", "Group.Allocate")


class GroupPath(Parameters):
    groupid: GroupName = Field(description="The group's name, made of letters, digits, '.', '-' and '_'.")


class GroupSettings(GroupPath):
    comment: Text | None = Field(
        None, max_length=2048, description="A note about the group, shown in the group list."
    )


class GroupRow(TypedDict):
    """A row of the group list."""

    groupid: str
    comment: NotRequired[str]
    users: str


@method("GET", "/access/groups", permission=LoggedIn(), commands=(Command("pveum group list"),))
async def list_groups(ctx: Context, p: NoParameters) -> list[Marked[GroupRow]]:
    """List the groups that the caller may manage or audit."""
    rows = []
    for name, group in sorted(read_users(ctx.store).groups.items()):
        if any(ctx.allowed(f"/access/groups/{name}", privilege) for privilege in _VIEW_PRIVILEGES):
            row = GroupRow(groupid=name, users=",".join(sorted(group.users)))
            rows.append({**row, "comment": group.comment} if group.comment else row)
    return rows


@method(
    "POST",
    "/access/groups",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pveum group add", "groupid", aliases=("pveum groupadd",)),),
)
async def create_group(ctx: Context, p: GroupSettings) -> None:
    """Create a group of users, with no members yet."""

    def edit(draft: Draft) -> None:
        draft.users = edits.put_group(draft.users, p.groupid, p.comment, new=True)

    await change(ctx.store, edit, who=ctx.identity.name)
    objects.warn_of_named(ctx, p.groupid, edits.rights_of(read_users(ctx.store), grantee=f"@{p.groupid}"))
    objects.warn_of_existing(ctx, f"/access/groups/{p.groupid}")


@method(
    "GET",
    "/access/groups/{groupid}",
    permission=Privilege("/access/groups", "Sys.Audit", "Group.Allocate", any_of=True),
)
async def read_group(ctx: Context, p: GroupPath) -> dict[str, object]:
    """Get a group's members and its comment."""
    group = edits.require_group(read_users(ctx.store), p.groupid)
    result: dict[str, object] = {"members": sorted(group.users)}
    return {**result, "comment": group.comment} if group.comment else result


@method(
    "PUT",
    "/access/groups/{groupid}",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pveum group modify", "groupid", aliases=("pveum groupmod",)),),
)
async def update_group(ctx: Context, p: GroupSettings) -> None:
    """Change a group's comment. To change its members, set 'groups' on each user."""

    def edit(draft: Draft) -> None:
        draft.users = edits.put_group(draft.users, p.groupid, p.comment, new=False)

    await change(ctx.store, edit, who=ctx.identity.name)


@method(
    "DELETE",
    "/access/groups/{groupid}",
    permission=_ALLOCATE,
    protected=True,
    commands=(Command("pveum group delete", "groupid", aliases=("pveum groupdel",)),),
    affects=Affects(SubjectType.GROUP, "{groupid}"),
)
async def delete_group(ctx: Context, p: GroupPath) -> None:
    """Delete a group, its permissions and those on it. Its members are not deleted."""

    def edit(draft: Draft) -> None:
        draft.users = edits.remove_group(draft.users, p.groupid)

    await change(ctx.store, edit, who=ctx.identity.name)
