"""The API methods that list a node's disks, and the directories, volume groups and pools on them."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Annotated, Literal

from pydantic import Field

from kvorum.api.declaration import AnyOf, Boolean, Context, Fields, StorageName, Where, method
from kvorum.node.disks import guard, inventory, mount_units, zpool
from kvorum.node.disks.changes import Changes
from kvorum.node.disks.health import Health
from kvorum.node.disks.mount_units import Directory
from kvorum.node.disks.smart import Attribute, Report
from kvorum.node.disks.tools import DiskError, Missing
from kvorum.node.methods.models import AUDIT, CLUSTER_AUDIT, NodePath, Row
from kvorum.storage.kinds.zfspool.zfs import pools as zfs_pools

_TEXTS = ("used", "parent", "type", "vendor", "model", "serial", "wwn", "health", "vmid", "signs")
DiskRow = Annotated[
    dict[str, object],
    Fields(
        {"devpath": str, "size": int, "gpt": bool, "mounted": bool, "osdid": int, "osdid-list": list[int]},
        {**dict.fromkeys(_TEXTS, str), "wearout": int | str},
    ),
]
"""A disk or partition. ``wearout`` is the remaining life in percent, or N/A."""
HealthRow = Annotated[
    dict[str, object], Fields({"health": str}, {"type": str, "text": str, "attributes": list[Attribute]})
]


class DiskList(NodePath):
    include_partitions: Boolean = Field(
        False,
        alias="include-partitions",
        description="Add a row for each partition, after the row of its disk.",
    )
    skipsmart: Boolean = Field(False, description="Don't read the disks' health.")
    type: Literal["unused", "journal_disks"] | None = Field(
        None, description="'unused' lists only disks that are not in use. 'journal_disks' has no effect."
    )


class DiskHealth(NodePath):
    disk: str = Field(
        pattern=r"^/dev/[a-zA-Z0-9/]+$", description="The disk's device path, such as /dev/sda."
    )
    healthonly: Boolean = Field(False, description="Return only the field 'health'.")


class PoolPath(NodePath):
    name: StorageName = Field(description="The pool's name.")


@method(
    "GET",
    "/nodes/{node}/disks/list",
    permission=AnyOf((CLUSTER_AUDIT, AUDIT)),
    where=Where.NODE,
    protected=True,
)
async def disk_list(ctx: Context, p: DiskList) -> list[DiskRow]:
    """List a node's disks with their size, model, serial number and health, and what uses them."""
    rows = [
        row
        for row in await asyncio.to_thread(guard.listing, guard.guest_devices(ctx.store))
        if (p.include_partitions or "parent" not in row) and not (p.type == "unused" and "used" in row)
    ]
    with suppress(Missing):
        for row, report in [] if p.skipsmart else await ctx.service(Health).read_all(rows):
            row |= {"health": report.health} | ({"signs": ", ".join(report.signs)} if report.signs else {})
            if report.life_left is not None:
                row["wearout"] = report.life_left
    return rows


@method("GET", "/nodes/{node}/disks/smart", permission=CLUSTER_AUDIT, where=Where.NODE, protected=True)
async def disk_health(ctx: Context, p: DiskHealth) -> HealthRow:
    """Get a disk's SMART values. This wakes a sleeping disk."""
    report = Report(text=f"Node {p.node} has no disk {p.disk}.")
    for row in await asyncio.to_thread(inventory.disks):
        if row["devpath"] == p.disk:
            try:
                report = await ctx.service(Health).read(row, wake=True)
            except Missing as error:
                report = Report(text=str(error))
    if p.healthonly:
        return {"health": report.health}
    if report.attributes:
        return {"health": report.health, "type": "ata", "attributes": list(report.attributes)}
    return {"health": report.health, "type": "text", "text": report.text}


@method("GET", "/nodes/{node}/disks/directory", permission=CLUSTER_AUDIT, where=Where.NODE, protected=True)
async def directory_list(ctx: Context, p: NodePath) -> list[Directory]:
    """List the file systems that a node's mount units mount below /mnt/pve."""
    return await asyncio.to_thread(mount_units.directories)


@method("GET", "/nodes/{node}/disks/lvm", permission=CLUSTER_AUDIT, where=Where.NODE, protected=True)
async def group_list(ctx: Context, p: NodePath) -> Row:
    """List the volume groups of a node, with their disks."""
    groups: dict[str, Row] = {}
    rows = await _own_rows(ctx, "pv", "vg_name,vg_size,vg_free,lv_count,pv_name,pv_size,pv_free")
    for row in rows:
        if name := row["vg_name"]:
            disks = [_space(other, "pv") for other in rows if other["vg_name"] == name]
            groups[name] = _space(row, "vg") | {"lvcount": int(row["lv_count"]), "children": disks}
    return {"leaf": False, "children": list(groups.values())}


async def _own_rows(ctx: Context, kind: str, columns: str) -> list[dict[str, str]]:
    changes = ctx.service(Changes)
    return await changes.report(kind, columns, *await changes.without_guests(ctx.store))


def _space(row: dict[str, str], kind: str) -> Row:
    sizes = {key: int(row[f"{kind}_{key}"]) for key in ("size", "free")}
    return {"name": row[f"{kind}_name"], "leaf": kind == "pv", **sizes}


@method("GET", "/nodes/{node}/disks/lvmthin", permission=CLUSTER_AUDIT, where=Where.NODE, protected=True)
async def thin_pool_list(ctx: Context, p: NodePath) -> list[Row]:
    """List the thin pools of a node, with the use of their data and metadata in bytes."""
    columns = "lv_name,vg_name,lv_attr,lv_size,lv_metadata_size,data_percent,metadata_percent"
    return [
        {
            "lv": row["lv_name"],
            "vg": row["vg_name"],
            "lv_size": int(row["lv_size"]),
            "used": int(int(row["lv_size"]) * float(row["data_percent"] or 0) / 100),
            "metadata_size": int(row["lv_metadata_size"]),
            "metadata_used": int(int(row["lv_metadata_size"]) * float(row["metadata_percent"] or 0) / 100),
        }
        for row in await _own_rows(ctx, "lv", columns)
        if row["lv_attr"].startswith("t")
    ]


@method("GET", "/nodes/{node}/disks/zfs", permission=CLUSTER_AUDIT, where=Where.NODE, protected=True)
async def pool_list(ctx: Context, p: NodePath) -> list[Row]:
    """List the ZFS pools of a node."""
    return await asyncio.to_thread(zfs_pools)


@method("GET", "/nodes/{node}/disks/zfs/{name}", permission=CLUSTER_AUDIT, where=Where.NODE, protected=True)
async def pool_details(ctx: Context, p: PoolPath) -> Row:
    """Get the state of a ZFS pool and of each of its disks."""
    tools = ctx.service(Changes).tools
    if p.name not in await zpool.states(tools):
        raise DiskError(f"ZFS pool '{p.name}' does not exist on node '{p.node}'")
    return zpool.parse_status(await tools.run("zpool", "status", p.name))
