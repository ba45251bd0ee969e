"""API methods that put guests under HA, change their HA settings, and take them out of HA."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Literal, TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, Fields, NoParameters, Parameters, method
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.error_codes import Cause, ErrorCode, causes_of
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.reconciler import until
from kvorum.core.sections import Section
from kvorum.guests.model.registry import owners
from kvorum.ha.methods.checks import assess, check_rules
from kvorum.ha.methods.models import (
    AUDIT,
    CHANGE,
    SID,
    Comment,
    ConfigId,
    ResourceId,
    ResourcePath,
    Row,
    Update,
    check_guests,
    digest,
    edits,
    resolved,
    row,
    settings,
)
from kvorum.ha.model import State
from kvorum.ha.requests.moves import refuse_in_error
from kvorum.ha.settings import config
from kvorum.ha.settings.changes import Draft, change, forget, read_file, read_status
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.settings.replica_age import schedule_warning
from kvorum.ha.status.reports import daemons_run
from kvorum.store import Store

_PATH = "/cluster/ha/resources/{sid}"
_DISABLE_S = 10.0
"""How long a start waits for the manager to take a disabled resource out of the state ``error``."""
_SETTINGS = ("state", "group", "max_restart", "max_relocate", "failback", "max_replica_age", "comment")
_STATES = (
    "The requested state. HA keeps the guest running (started, or its alias enabled), keeps it off but still "
    "moves it away from a failed node (stopped), keeps it off on its current node (disabled), or does not "
    "manage it (ignored)."
)
_AGE = (
    "How many seconds of writes a failover to a replica may lose. With only older replicas, the guest waits "
    "for its node. The default is in the cluster's option 'ha'; without it, it is two of the job's "
    "intervals and a day, or 0 with a synchronous replication job."
)
_State = Literal["started", "stopped", "enabled", "disabled", "ignored"]


class Resources(Parameters):
    type: Literal["ct", "vm"] | None = Field(None, description="List only the resources of this type.")


class Added(TypedDict):
    """The warnings about a resource that was just added to HA."""

    warnings: list[str]
    warning_causes: dict[str, Cause]
    """Maps the text of each warning that has a code to its cause."""


class Create(Comment):
    sid: ResourceId = Field(description=SID)
    type: Literal["ct", "vm"] | None = Field(
        None,
        description="The resource's type, which must match the one in 'sid'.",
    )
    state: _State = Field("started", description=_STATES)
    group: ConfigId | None = Field(
        None,
        description="An existing HA group, whose nodes the guest prefers. HA rules are more flexible.",
    )
    max_restart: int = Field(
        1, ge=0, description="How many times a failed start is retried on the same node."
    )
    max_relocate: int = Field(
        1, ge=0, description="How many other nodes are tried if the guest fails to start."
    )
    failback: Boolean = Field(
        True, description="Move the guest back when a node that the rules prefer is online again."
    )
    max_replica_age: int | None = Field(None, ge=0, description=_AGE)


class Change(Update, ResourcePath):
    state: _State | None = Field(None, description=_STATES)
    group: ConfigId | None = Field(
        None,
        description="An existing HA group, whose nodes the guest prefers. HA rules are more flexible.",
    )
    max_restart: int | None = Field(
        None, ge=0, description="How many times a failed start is retried on the same node."
    )
    max_relocate: int | None = Field(
        None, ge=0, description="How many other nodes are tried if the guest fails to start."
    )
    failback: Boolean | None = Field(
        None, description="Move the guest back when a node that the rules prefer is online again."
    )
    max_replica_age: int | None = Field(None, ge=0, description=_AGE)


class Remove(ResourcePath):
    purge: Boolean = Field(
        True, description="Also remove the resource from all rules, and delete rules that become empty."
    )


ResourceRow = Annotated[
    dict[str, object], Fields({"sid": str, "type": str, "state": str, "digest": str | None}, Create)
]
"""A guest's HA settings."""


@method("GET", "/cluster/ha", permission=AUDIT)
async def index(ctx: Context, p: NoParameters) -> list[Row]:
    """List the subpaths of high availability (HA)."""
    return [{"id": name} for name in ("status", "resources", "groups", "rules")]


@method("GET", "/cluster/ha/resources", permission=AUDIT, commands=(Command("ha-manager config"),))
async def resources(ctx: Context, p: Resources) -> list[Marked[ResourceRow]]:
    """List the guests that HA manages, with their requested states and other settings."""
    sections = read_file(ctx.store, RESOURCES).file.sections
    return [_row(section) for section in sections if section.id and p.type in (None, section.type)]


@method("GET", _PATH, permission=AUDIT)
async def resource(ctx: Context, p: ResourcePath) -> ResourceRow:
    """Get a guest's HA settings, such as its requested state and its group."""
    sid = resolved(ctx.store, p.sid)
    return {**_row(read_file(ctx.store, RESOURCES).find(sid)), "digest": digest(ctx.store, RESOURCES)}


@method(
    "POST", "/cluster/ha/resources", permission=CHANGE, protected=True,
    commands=(Command("ha-manager add", "sid"),),
)  # fmt: skip
async def create(ctx: Context, p: Create) -> Added | None:
    """Let HA manage a guest. If the guest's node fails, HA starts the guest on another node.
    The call fails if the guest is a template, or if other nodes can't use its disks.
    """
    store, sid = ctx.store, resolved(ctx.store, p.sid)
    type, _, id = sid.partition(":")
    if p.type not in (None, type):
        raise ParameterError({"type": f"'{sid}' is not a resource of type '{p.type}'"})
    check_guests(store, [sid], "sid")
    options = {"state": p.state, **settings(p, *_SETTINGS)}
    owner = owners(store.guests())[int(id)]

    def edit(files: Draft) -> list[str]:
        _check_group(files, p.group)
        files.resources = files.resources.added(type, id, options)
        refusals, warnings, cause = assess(store, files, sid, owner)
        if refusals:
            error = KvorumError(f"HA can't manage {sid}: {' '.join(refusals)}")
            raise error.because(ErrorCode.HA_CANNOT_MANAGE, vmid=int(id)).with_cause(cause)
        return warnings + _age_warnings(ctx, files, sid)

    messages = await change(store, edit, who=ctx.identity.name)
    if not messages:
        return None
    return Added(warnings=[str(text) for text in messages], warning_causes=causes_of(messages))


@method(
    "PUT", _PATH, permission=CHANGE, protected=True, commands=(Command("ha-manager set", "sid"),)
)  # fmt: skip
async def update(ctx: Context, p: Change) -> None:
    """Change a guest's HA settings, such as its requested state or its group."""
    sid, (options, delete) = resolved(ctx.store, p.sid), edits(p, *_SETTINGS)
    if p.state in ("started", "enabled"):
        await _check_can_start(ctx, sid, options, delete)

    def edit(files: Draft) -> list[str]:
        _check_group(files, p.group)
        before = replace(files)
        files.resources = files.resources.changed(sid, options, delete)
        check_rules(ctx.store, before, files)
        return _age_warnings(ctx, files, sid) if p.max_replica_age is not None else []

    ctx.warnings.extend(await change(ctx.store, edit, who=ctx.identity.name, path=RESOURCES, digest=p.digest))


@method(
    "DELETE", _PATH, permission=CHANGE, protected=True, commands=(Command("ha-manager remove", "sid"),),
    affects=Affects(SubjectType.HA_RESOURCE, "{sid}"),
)  # fmt: skip
async def delete(ctx: Context, p: Remove) -> None:
    """Take a guest out of HA. The guest itself is neither stopped nor deleted."""
    sid = resolved(ctx.store, p.sid)
    await change(ctx.store, lambda files: forget(files, sid, purge=p.purge), who=ctx.identity.name)


async def _check_can_start(
    ctx: Context, sid: str, options: Mapping[str, str], delete: frozenset[str]
) -> None:
    """Raise ``KvorumError`` if a request only starts a resource in the state ``error``. HA would ignore it.

    A request that changes other settings only gets a warning, because clients such as Terraform send the
    state with each change.
    """
    store = ctx.store
    if not daemons_run(store):
        return
    old = read_file(store, RESOURCES).find(sid).options
    # A script disables the resource and starts it at once. The manager must see the first change.
    if old.get("state") == "disabled" and _is_in_error(store, sid):
        with contextlib.suppress(TimeoutError):
            await until(lambda: not _is_in_error(store, sid), on=[store.on_files("ha")], within_s=_DISABLE_S)
    try:
        if _is_in_error(store, sid):
            refuse_in_error(sid, read_status(store))
    except KvorumError as error:
        others = {key: value for key, value in options.items() if key != "state"}
        if others.items() <= old.items() and delete.isdisjoint(old):
            raise
        ctx.warnings.append(str(error))


def _is_in_error(store: Store, sid: str) -> bool:
    with contextlib.suppress(KvorumError):  # the status reports a record that can't be read
        status = read_status(store).resources.get(sid)
        return status is not None and status.state is State.ERROR
    return False


def _age_warnings(ctx: Context, files: Draft, sid: str) -> list[str]:
    found = config.resources(files.resources).entries.get(sid)
    return [warning] if found and (warning := schedule_warning(ctx.store, found)) else []


def _check_group(files: Draft, group: str | None) -> None:
    if group and all(group != section.id for section in files.groups.file.sections):
        raise ParameterError({"group": f"HA group '{group}' does not exist"})


def _row(section: Section) -> Row:
    fields: Row = {"sid": f"{section.type}:{section.id}", "type": section.type, "state": "started"}
    return row(section, **fields)
