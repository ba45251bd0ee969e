"""API methods that return the warnings of a change before it is made. A POST keeps settings out of URLs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Context,
    Parameters,
    Privilege,
    StorageName,
    TextList,
    Vmid,
    method,
)
from kvorum.core.dependents import Subject, SubjectType
from kvorum.core.error_codes import Cause, causes_of
from kvorum.core.errors import ParameterError
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.registry import owners
from kvorum.guests.operations.rights import Request, check_rights
from kvorum.ha.methods.checks import assess
from kvorum.ha.methods.models import CHANGE, SID, ResourceId, check_guests, resolved
from kvorum.ha.outlook import protection
from kvorum.ha.outlook.gap_watch import MANY_RESOURCES, managed_guests, warnings_for
from kvorum.ha.outlook.preview import new_gaps
from kvorum.ha.settings import changes
from kvorum.ha.settings.config import RESOURCES
from kvorum.storage.config import StorageConfig

_PATH = "/kvorum/cluster/ha/preview"


class Preview(TypedDict):
    """The warnings that a change would cause."""

    warnings: list[str]
    warning_causes: dict[str, Cause]
    """Maps the text of each warning that has a code to its cause."""


class GuestChange(Parameters):
    vmid: Vmid
    setting: list[str] | None = Field(None, description="A new setting as KEY=VALUE. May be repeated.")
    delete: TextList = Field((), description="The settings to remove.")


class NewResource(Parameters):
    sid: ResourceId = Field(description=SID)
    started: Boolean = Field(True, description="Whether HA would keep the guest running.")


class StorageChange(Parameters):
    storage: StorageName
    nodes: TextList = Field((), description="The nodes that could still use the storage; by default none.")
    remove: Boolean = Field(False, description="Whether the storage would be removed.")


@method("POST", f"{_PATH}-guest", permission=Privilege("/vms/{vmid}", "VM.Audit"), protected=True)
async def preview_guest(ctx: Context, p: GuestChange) -> Preview:
    """Say how new settings would weaken a guest's HA, and change nothing. You need the rights to set them."""
    if (file := ctx.store.read(ctx.store.guests().get(str(p.vmid), ""))) is None:
        raise ParameterError({"vmid": f"guest {p.vmid} does not exist"})
    config = parse_config(p.vmid, file.text, file.path)
    try:
        pairs = (each.partition("=")[::2] for each in p.setting or ())
        values = {key: config.schema.normalize(key, value) for key, value in pairs}
    except ValueError as error:
        raise ParameterError({"setting": str(error)}) from None
    chosen = {key: value for key, value in values.items() if value}
    removed = frozenset({*p.delete, *(values.keys() - chosen.keys())} & config.applied().settings.keys())
    check_rights(ctx, Request(Kind.CONFIGURE, p.vmid, config, chosen=chosen, removed=removed))
    before = config.applied()  # a failover boots the guest with its pending changes
    after = _with_new_disks(before.changed(chosen, removed))
    gaps = _gaps(ctx, {file.path: after.document.render()}, [p.vmid], {file.path: before.document.render()})
    return _preview(warnings_for(ctx, gaps))


@method("POST", f"{_PATH}-resource", permission=CHANGE, protected=True)
async def preview_resource(ctx: Context, p: NewResource) -> Preview:
    """Say what would limit HA for a guest that you add, and change nothing. A refusal is no warning."""
    store, sid = ctx.store, resolved(ctx.store, p.sid)
    check_guests(store, [sid], "sid")
    files, (type, _, id) = changes.read(store), sid.partition(":")
    files.resources = files.resources.added(type, id, {"state": "started" if p.started else "stopped"})
    found = assess(store, files, sid, owners(store.guests())[int(id)])
    gaps = [] if found.refusals else _gaps(ctx, {RESOURCES: files.resources.render()})
    # The assessment has the guest's own obstacles, but does not count memory.
    crowded = [gap for gap in gaps if gap.kind is protection.Kind.NO_ROOM]
    return _preview([*found.warnings, *warnings_for(ctx, crowded)])


@method("POST", f"{_PATH}-storage", permission=Privilege("/storage", "Datastore.Allocate"), protected=True)
async def preview_storage(ctx: Context, p: StorageChange) -> Preview:
    """Say how the loss of a storage on some or all nodes would weaken HA, and change nothing."""
    file = ctx.store.read("storage.cfg")
    # A disabled storage stands for a removed one, because the forecast judges no unknown storage.
    change = {"nodes": ",".join(p.nodes)} if p.nodes and not p.remove else {"disable": "1"}
    after = StorageConfig.parse(file.text if file else "").update(p.storage, change)
    named: list[str] = []
    for forecast in ctx.services.forecasts if p.remove else ():
        named += await forecast(ctx, Subject(SubjectType.STORAGE, p.storage))
    return _preview([*named, *warnings_for(ctx, _gaps(ctx, {"storage.cfg": after.render()}))])


def _gaps(
    ctx: Context, after: Mapping[str, str], vmids: Sequence[int] = (), before: Mapping[str, str] | None = None
) -> list[protection.Gap]:
    is_slow = len(managed_guests(ctx.store)) > MANY_RESOURCES
    return [] if is_slow else new_gaps(ctx.store, after, vmids, before)


def _with_new_disks(config: GuestConfig) -> GuestConfig:
    """Returns the configuration with a volume of the guest in place of each ``STORAGE:SIZE``."""
    return config.edit(
        {
            key: str(replace(disk, file=f"{disk.volume.storage}:vm-{config.vmid}-new-{key}"))
            for key, disk in config.disks.items()
            if disk.volume is not None and disk.new_size_gib is not None
        }
    )


def _preview(warnings: Sequence[str]) -> Preview:
    return Preview(warnings=[str(text) for text in warnings], warning_causes=causes_of(warnings))
