"""API methods for HA groups, the older form of node rules."""

from __future__ import annotations

from dataclasses import replace
from typing import Literal

from pydantic import Field

from kvorum.core.errors import Conflict
from kvorum.core.sections import Section
from kvorum.ha.changes import Draft, change, read_file
from kvorum.ha.config import GROUPS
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
from kvorum.interface import Boolean, Command, Context, NoParameters, Parameters, method

_PATH = "/cluster/ha/groups/{group}"
_SETTINGS = ("nodes", "restricted", "nofailback", "comment")
_NODES = "The nodes, with optional priorities, such as n1:2,n2. Higher priorities are preferred."
_RESTRICTED = "Run the guests only on the group's nodes, even if none of these nodes is available."
_NO_FAILBACK = "Don't move guests back when a preferred node is online again."


class GroupPath(Parameters):
    group: str = Field(description="The HA group's name.")


class Create(Comment):
    group: ConfigId = Field(description="The HA group's name.")
    type: Literal["group"] = Field("group", description="The type, always 'group'.")
    nodes: NodeList = Field(description=_NODES)
    restricted: Boolean = Field(False, description=_RESTRICTED)
    nofailback: Boolean = Field(False, description=_NO_FAILBACK)


class Change(Update, GroupPath):
    nodes: NodeList | None = Field(None, description=_NODES)
    restricted: Boolean | None = Field(None, description=_RESTRICTED)
    nofailback: Boolean | None = Field(None, description=_NO_FAILBACK)


@method("GET", "/cluster/ha/groups", permission=AUDIT, commands=(Command("ha-manager groupconfig"),))
async def groups(ctx: Context, p: NoParameters) -> list[Row]:
    """Get HA groups."""
    return [_row(section) for section in read_file(ctx.store, GROUPS).file.sections if section.id]


@method("GET", _PATH, permission=AUDIT)
async def group(ctx: Context, p: GroupPath) -> Row:
    """Read HA group configuration."""
    return {**_row(read_file(ctx.store, GROUPS).find(p.group)), "digest": digest(ctx.store, GROUPS)}


@method(
    "POST", "/cluster/ha/groups", permission=CHANGE, protected=True,
    commands=(Command("ha-manager groupadd", "group"),),
)  # fmt: skip
async def create(ctx: Context, p: Create) -> None:
    """Create a new HA group."""
    options = settings(p, *_SETTINGS)
    check_nodes(ctx.store, options)

    def edit(files: Draft) -> None:
        files.groups = files.groups.added("group", p.group, options)

    await change(ctx.store, edit, who=ctx.identity.name)


@method(
    "PUT", _PATH, permission=CHANGE, protected=True, commands=(Command("ha-manager groupset", "group"),)
)  # fmt: skip
async def update(ctx: Context, p: Change) -> None:
    """Update HA group configuration."""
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
    """Delete HA group configuration; refused while a resource is in the group."""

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
            )
        files.groups = files.groups.removed(p.group)

    await change(ctx.store, edit, who=ctx.identity.name)


def _row(section: Section) -> Row:
    return row(section, group=section.id, type="group")
