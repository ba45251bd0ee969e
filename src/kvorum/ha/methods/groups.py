"""API methods for HA groups. Groups are the older way to say on which nodes an HA resource should run."""

from __future__ import annotations

from dataclasses import replace
from typing import Literal

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, NoParameters, Parameters, method
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict
from kvorum.core.sections import Section
from kvorum.ha.methods.checks import check_rules
from kvorum.ha.methods.models import (
    AUDIT,
    CHANGE,
    Comment,
    ConfigId,
    NodeList,
    Row,
    Update,
    check_nodes,
    digest,
    edits,
    row,
    settings,
)
from kvorum.ha.settings.changes import Draft, change, read_file
from kvorum.ha.settings.config import GROUPS

_PATH = "/cluster/ha/groups/{group}"
_SETTINGS = ("nodes", "restricted", "nofailback", "comment")
_NODES = (
    "The nodes that the group's guests prefer, such as n1:2,n2. A node with a higher priority after "
    "the colon comes first; the default is 0."
)
_RESTRICTED = "Run the guests only on the group's nodes, even if none of these nodes is available."
_NO_FAILBACK = "Don't move guests back when a preferred node is online again."


class GroupPath(Parameters):
    group: str = Field(description="The name of an existing HA group.")


class Create(Comment):
    group: ConfigId = Field(
        description="A name for the new group: a letter, then one or more letters, digits, '-' or '_'."
    )
    type: Literal["group"] = Field("group", description="Has no effect: 'group' is the only type.")
    nodes: NodeList = Field(description=_NODES)
    restricted: Boolean = Field(False, description=_RESTRICTED)
    nofailback: Boolean = Field(False, description=_NO_FAILBACK)


class Change(Update, GroupPath):
    nodes: NodeList | None = Field(None, description=_NODES)
    restricted: Boolean | None = Field(None, description=_RESTRICTED)
    nofailback: Boolean | None = Field(None, description=_NO_FAILBACK)


@method("GET", "/cluster/ha/groups", permission=AUDIT, commands=(Command("ha-manager groupconfig"),))
async def groups(ctx: Context, p: NoParameters) -> list[Marked[Row]]:
    """List the HA groups with their nodes and settings."""
    return [_row(section) for section in read_file(ctx.store, GROUPS).file.sections if section.id]


@method("GET", _PATH, permission=AUDIT)
async def group(ctx: Context, p: GroupPath) -> Row:
    """Get an HA group's nodes, their priorities and the group's other settings."""
    return {**_row(read_file(ctx.store, GROUPS).find(p.group)), "digest": digest(ctx.store, GROUPS)}


@method(
    "POST", "/cluster/ha/groups", permission=CHANGE, protected=True,
    commands=(Command("ha-manager groupadd", "group"),),
)  # fmt: skip
async def create(ctx: Context, p: Create) -> None:
    """Create an HA group, which is a set of preferred nodes. A guest selects a group with the HA
    setting 'group'.
    """
    options = settings(p, *_SETTINGS)
    check_nodes(ctx.store, options)

    def edit(files: Draft) -> None:
        files.groups = files.groups.added("group", p.group, options)

    await change(ctx.store, edit, who=ctx.identity.name)


@method(
    "PUT", _PATH, permission=CHANGE, protected=True, commands=(Command("ha-manager groupset", "group"),)
)  # fmt: skip
async def update(ctx: Context, p: Change) -> None:
    """Change an HA group's nodes or other settings. Refused if the group would then contradict an HA rule."""
    options, delete = edits(p, *_SETTINGS)
    check_nodes(ctx.store, options)

    def edit(files: Draft) -> None:
        before = replace(files)
        files.groups = files.groups.changed(p.group, options, delete)
        check_rules(ctx.store, before, files)

    await change(ctx.store, edit, who=ctx.identity.name, path=GROUPS, digest=p.digest)


@method(
    "DELETE", _PATH, permission=CHANGE, protected=True, commands=(Command("ha-manager groupremove", "group"),)
)  # fmt: skip
async def delete(ctx: Context, p: GroupPath) -> None:
    """Remove an HA group. Refused while a guest is still in the group."""

    def edit(files: Draft) -> None:
        users = [
            f"{section.type}:{section.id}"
            for section in files.resources.file.sections
            if section.options.get("group") == p.group
        ]
        if users:
            raise Conflict(
                f"HA group '{p.group}' is used by {', '.join(users)}. Remove them from the group first "
                f"(ha-manager set {users[0]} --delete group)."
            ).because(ErrorCode.HA_GROUP_IN_USE, group=p.group, resources=", ".join(users))
        files.groups = files.groups.removed(p.group)

    await change(ctx.store, edit, who=ctx.identity.name)


def _row(section: Section) -> Row:
    return row(section, group=section.id, type="group")
