"""The API methods for a node's disks, ZFS pools and packages."""

from __future__ import annotations

import asyncio
from typing import Literal

from pydantic import Field

from kvorum.core.errors import KvorumError
from kvorum.interface import AnyOf, Boolean, Context, Where, method
from kvorum.node import disks, installed
from kvorum.node.methods.models import AUDIT, CLUSTER_AUDIT, MODIFY, NodePath, Row
from kvorum.node.updates import Updates
from kvorum.storage import zfs_pools


class DiskList(NodePath):
    include_partitions: Boolean = Field(
        False,
        alias="include-partitions",
        description="Add a row for each partition, after the row of its disk.",
    )
    skipsmart: Boolean = Field(False, description="Has no effect: SMART data is never read.")
    type: Literal["unused", "journal_disks"] | None = Field(
        None, description="'unused' lists only disks that are not in use. 'journal_disks' has no effect."
    )


@method(
    "GET",
    "/nodes/{node}/disks/list",
    permission=AnyOf((CLUSTER_AUDIT, AUDIT)),
    where=Where.NODE,
    protected=True,
)
async def disk_list(ctx: Context, p: DiskList) -> list[Row]:
    """List a node's disks with their size, model and serial number, and what uses them."""
    return await asyncio.to_thread(disks.disks, partitions=p.include_partitions, unused=p.type == "unused")


@method("GET", "/nodes/{node}/disks/zfs", permission=CLUSTER_AUDIT, where=Where.NODE, protected=True)
async def pool_list(ctx: Context, p: NodePath) -> list[Row]:
    """List the ZFS pools of a node."""
    return await asyncio.to_thread(zfs_pools)


class DiskHealth(NodePath):
    disk: str = Field(
        pattern=r"^/dev/[a-zA-Z0-9/]+$",
        description="The disk's device path, such as /dev/sda. It is only quoted in the answer.",
    )
    healthonly: Boolean = Field(False, description="Has no effect.")


@method("GET", "/nodes/{node}/disks/smart", permission=CLUSTER_AUDIT, where=Where.NODE, protected=True)
async def disk_health(ctx: Context, p: DiskHealth) -> Row:
    """Get the smartctl command that shows a disk's health.

    Kvorum reads no SMART data, so 'health' is always UNKNOWN; use smartd(8) to monitor disks.
    """
    return {
        "health": "UNKNOWN",
        "type": "text",
        "text": f"To see the health of the disk, run: smartctl -a {p.disk}",
    }


@method("GET", "/nodes/{node}/apt/versions", permission=AUDIT, where=Where.NODE)
async def version_list(ctx: Context, p: NodePath) -> list[Row]:
    """List the installed versions of Kvorum, Corosync, QEMU, systemd and ifupdown on a node."""
    try:
        return await asyncio.to_thread(installed.rows)
    except OSError as error:
        raise KvorumError(f"can't read the list of installed packages: {error}") from error


@method("GET", "/nodes/{node}/apt/update", permission=MODIFY, where=Where.NODE, protected=True)
async def update_list(ctx: Context, p: NodePath) -> list[Row]:
    """List the installed packages that 'apt-get dist-upgrade' would upgrade on a node.

    This call does not refresh apt's package lists.
    """
    return await ctx.service(Updates).rows()
