"""The API methods for a node's name servers, time zone and hosts file."""

from __future__ import annotations

import asyncio
import time

from pydantic import Field

from kvorum.api.declaration import Context, Where, method
from kvorum.api.declaration.formats import IpAddress
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict
from kvorum.core.host_files import HostFiles
from kvorum.node.methods.models import AUDIT, CLUSTER_AUDIT, MODIFY, NodePath, Row


class Dns(NodePath):
    search: str = Field(
        max_length=255,
        pattern=r"^[A-Za-z0-9._ -]+$",
        description="The domain that is appended to short host names. Separate several domains with spaces.",
    )
    dns1: IpAddress | None = Field(
        None, description="The IP address of the first name server in /etc/resolv.conf."
    )
    dns2: IpAddress | None = Field(
        None, description="The IP address of the second name server in /etc/resolv.conf."
    )
    dns3: IpAddress | None = Field(
        None, description="The IP address of the third name server in /etc/resolv.conf."
    )


class TimeZone(NodePath):
    timezone: str = Field(
        max_length=64, description="The name of a time zone in /usr/share/zoneinfo, such as Europe/Berlin."
    )


class Hosts(NodePath):
    data: str = Field(max_length=1 << 20, description="The new content of /etc/hosts.")
    digest: str | None = Field(
        None, max_length=64, description="Refuse the change if the file no longer has this digest."
    )


@method("GET", "/nodes/{node}/dns", permission=AUDIT, where=Where.NODE, protected=True)
async def read_dns(ctx: Context, p: NodePath) -> Row:
    """Get a node's search domain and its first three name servers, from /etc/resolv.conf."""
    return dict(await asyncio.to_thread(ctx.service(HostFiles).dns))


@method("PUT", "/nodes/{node}/dns", permission=MODIFY, where=Where.NODE, protected=True)
async def set_dns(ctx: Context, p: Dns) -> None:
    """Replace the search domain and the first three name servers in a node's /etc/resolv.conf.

    If you leave out ``dns1``, ``dns2`` or ``dns3``, that name server is removed.
    """
    servers = [server for server in (p.dns1, p.dns2, p.dns3) if server]
    files = ctx.service(HostFiles)
    async with files.edit_lock:
        await asyncio.to_thread(files.set_dns, p.search, servers)


@method("GET", "/nodes/{node}/time", permission=AUDIT, where=Where.NODE, protected=True)
async def read_time(ctx: Context, p: NodePath) -> Row:
    """Get a node's time zone and current time.

    ``time`` is the Unix time. ``localtime`` is the Unix time plus the time zone's offset from UTC.
    """
    now = time.time()
    zone = ctx.service(HostFiles).timezone()
    return {"time": int(now), "localtime": int(now) + zone.offset_s(now), "timezone": zone.name}


@method("PUT", "/nodes/{node}/time", permission=MODIFY, where=Where.NODE, protected=True)
async def set_time(ctx: Context, p: TimeZone) -> None:
    """Change the time zone of a node. This updates the link /etc/localtime."""
    files = ctx.service(HostFiles)
    async with files.edit_lock:
        await asyncio.to_thread(files.set_timezone, p.timezone)
    time.tzset()


@method("GET", "/nodes/{node}/hosts", permission=CLUSTER_AUDIT, where=Where.NODE, protected=True)
async def read_hosts(ctx: Context, p: NodePath) -> Row:
    """Get the text of a node's /etc/hosts, with a digest to detect concurrent changes."""
    text, digest = await asyncio.to_thread(ctx.service(HostFiles).hosts)
    return {"data": text, "digest": digest}


@method("POST", "/nodes/{node}/hosts", permission=MODIFY, where=Where.NODE, protected=True)
async def set_hosts(ctx: Context, p: Hosts) -> None:
    """Replace the whole text of a node's /etc/hosts."""
    files = ctx.service(HostFiles)
    async with files.edit_lock:
        if p.digest and (await asyncio.to_thread(files.hosts))[1] != p.digest:
            raise Conflict(
                "detected modified configuration - file changed by other user? Try again."
            ).because(ErrorCode.EDITED)
        await asyncio.to_thread(files.set_hosts, p.data)
