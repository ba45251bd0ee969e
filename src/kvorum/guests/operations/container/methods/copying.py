"""API methods that clone a container, and move its volumes."""

from __future__ import annotations

import math
from typing import Literal

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    Privilege,
    StorageName,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import ParameterError
from kvorum.guests.model.container_config import ROOT, Mount
from kvorum.guests.model.container_config.options import SCHEMA
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.clone import requests
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.cluster_options import mac_prefix
from kvorum.guests.operations.disk_move import requests as moves
from kvorum.guests.operations.disk_move.options import DiskMoveOptions, disk_of
from kvorum.guests.operations.disk_move.reassign import Reassignment
from kvorum.guests.operations.parameters import ContainerPath
from kvorum.guests.operations.rate import rate_kib_s
from kvorum.guests.operations.rights import MAY_CLONE

_BASE = "/nodes/{node}/lxc/{vmid}"
_KEY = r"^(rootfs|mp\d+|unused\d+)$"
_RATE = "The speed limit in KiB/s, instead of the configured one. 0: no limit."


class CloneParameters(ContainerPath):
    newid: Vmid = Field(description="The id that the clone gets. No other guest may have it.")
    hostname: str | None = Field(None, description="The clone's host name. Default: the original's.")
    description: str | None = Field(
        None, max_length=8 << 10, description="Notes about the clone. Default: the original's notes."
    )
    pool: str | None = Field(None, description="An existing pool that the clone becomes a member of.")
    snapname: str | None = Field(
        None, max_length=40, description="Clone this snapshot instead of the container's current state."
    )
    storage: StorageName | None = Field(
        None, description="The storage for the volumes of a full clone. Default: those of the original."
    )
    full: Boolean | None = Field(
        None, description="Copy all volumes (1), or link them (0). Default: link only those of a template."
    )
    target: NodeName | None = Field(
        None, description="The node for the clone. Another node requires its volumes on shared storage."
    )
    bwlimit: float | None = Field(None, ge=0, description=_RATE)


class MoveParameters(ContainerPath):
    volume: str = Field(pattern=_KEY, description="The volume to move, such as rootfs, mp0 or unused0.")
    storage: StorageName | None = Field(
        None, description="The storage that the volume is copied to. Give either this or 'target-vmid'."
    )
    format: Literal["raw", "qcow2"] | None = Field(
        None, description="The format of the copy. Default: the storage's. On files, snapshots need qcow2."
    )
    delete: Boolean = Field(False, description="Delete the old volume, instead of keeping it as unused.")
    target_vmid: Vmid | None = Field(
        None, alias="target-vmid", description="Give the volume to this container, on the same node."
    )
    target_volume: str | None = Field(
        None, alias="target-volume", pattern=_KEY, description="Its key there. Default: its present key."
    )
    digest: str | None = Field(
        None, description="Refuse the move if the configuration no longer has this SHA-1 digest."
    )
    target_digest: str | None = Field(
        None, alias="target-digest", description="Like 'digest', for the container that gets the volume."
    )
    bwlimit: float | None = Field(None, ge=0, description=_RATE)


class FeatureParameters(ContainerPath):
    feature: Literal["snapshot", "clone", "copy"] = Field(
        description="What to ask about: a snapshot, a linked clone ('clone') or a full clone ('copy')."
    )
    snapname: str | None = Field(None, max_length=40, description="Ask about a clone of this snapshot.")


def _whole(rate: float | None) -> int | None:
    return None if rate is None else math.ceil(rate)


@method("POST", f"{_BASE}/clone", permission=MAY_CLONE, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct clone", "vmid", "newid"),))  # fmt: skip
async def clone(ctx: Context, p: CloneParameters) -> Work:
    """Create a full or linked clone of a container or a template.

    The clone gets new MAC addresses, a new machine id and new SSH host keys.
    """
    Registry(ctx.store).container_config(p.vmid)
    try:
        SCHEMA.check("hostname", p.hostname or "clone")
    except ValueError as error:
        raise ParameterError({"hostname": str(error)}) from None
    options = CloneOptions(
        vmid=p.vmid, newid=p.newid, name=p.hostname or "", description=p.description or "", full=p.full,
        snapshot=p.snapname or "", node=p.target or "", storage=p.storage or "", pool=p.pool or "",
        mac_prefix=mac_prefix(ctx),
    )  # fmt: skip
    return await requests.clone(ctx, options, _whole(p.bwlimit))


@method("GET", f"{_BASE}/feature", permission=Privilege("/vms/{vmid}", "VM.Audit"), where=Where.NODE,
        protected=True)  # fmt: skip
async def feature(ctx: Context, p: FeatureParameters) -> requests.Feature:
    """Tell whether a container allows a snapshot, a linked clone or a full clone."""
    return requests.feature(ctx, Registry(ctx.store).container_config(p.vmid), p.feature, p.snapname or "")


@method("POST", f"{_BASE}/move_volume", permission=Privilege("/vms/{vmid}", "VM.Config.Disk"),
        where=Where.NODE, protected=True, task=True,
        commands=(Command("pct move-volume", "vmid", "volume", "storage",
                          aliases=("pct move_volume",)),),
        affects=Affects(SubjectType.DISK, "{vmid}/{volume}"))  # fmt: skip
async def move_volume(ctx: Context, p: MoveParameters) -> Work:
    """Move a stopped container's volume to another storage, or give it to another container."""
    registry, who = Registry(ctx.store), ctx.identity.name
    disk = disk_of(registry.container_config(p.vmid), p.volume)
    if (p.storage is None) == (p.target_vmid is None):
        raise ParameterError({"storage": "give either 'storage' or 'target-vmid'"})
    if p.target_vmid is None:
        assert p.storage is not None
        storages = [*([disk.volume.storage] if disk.volume else []), p.storage]
        rate = rate_kib_s(ctx, "move", _whole(p.bwlimit), storages)
        options = DiskMoveOptions(p.vmid, p.volume, p.storage, p.format, p.delete, p.digest or "", rate, who)
        return await moves.move(ctx, options, "move_volume")
    key, target = p.target_volume or p.volume, registry.container_config(p.target_vmid)
    if p.volume == ROOT:
        raise ParameterError({"volume": f"CT {p.vmid} needs its root volume; clone the container instead"})
    try:
        SCHEMA.option(key)
        if not key.startswith("unused"):
            target.edit({key: str(Mount.parse(key, str(disk)).disk)}).check_distinct([key])
    except ValueError as error:
        raise ParameterError({"target-volume": f"{error}; or choose unused0, and attach it later"}) from None
    move = Reassignment(p.vmid, p.volume, p.target_vmid, key, p.digest or "", p.target_digest or "", who)
    return await moves.reassign(ctx, move, "move_volume")
