"""The API methods that list NFS exports, SMB shares and ZFS pools, to choose from when adding a storage."""

from __future__ import annotations

import asyncio
from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import Command, Context, LoggedIn, NodeName, Parameters, Privilege, Where, method
from kvorum.core.errors import ParameterError
from kvorum.storage.kinds.network import scan
from kvorum.storage.kinds.network.scan import Export, Share
from kvorum.storage.kinds.network.settings import host, server_error
from kvorum.storage.kinds.registry import entry_of
from kvorum.storage.kinds.zfspool import zfs

_ALLOCATE = Privilege("/storage", "Datastore.Allocate")


class Pool(TypedDict):
    """A ZFS pool or file system of the node."""

    pool: str


class NodePath(Parameters):
    node: NodeName


class NfsParameters(NodePath):
    server: str = Field(description="The host name or IP address of the file server.")


class CifsParameters(NfsParameters):
    username: str | None = Field(
        None, description="The user to log in as on the server. Without it, no password is sent."
    )
    password: str | None = Field(None, description="The password of 'username' on the server.")
    domain: str | None = Field(None, description="The domain or workgroup that 'username' belongs to.")


@method("GET", "/nodes/{node}/scan", permission=LoggedIn())
async def index(ctx: Context, p: NodePath) -> list[dict[str, str]]:
    """List the kinds of storage that a node can search for."""
    return [{"method": name} for name in ("cifs", "iscsi", "lvm", "lvmthin", "nfs", "pbs", "zfs")]


@method(
    "GET",
    "/nodes/{node}/scan/nfs",
    permission=_ALLOCATE,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm scan nfs", "server", aliases=("pvesm nfsscan",)),),
)
async def nfs(ctx: Context, p: NfsParameters) -> list[Export]:
    """List the exports of an NFS server, and the clients that may mount each one.
    A server with only NFS 4 does not list its exports.
    """
    return await asyncio.to_thread(scan.exports, _server(p.server))


@method(
    "GET",
    "/nodes/{node}/scan/cifs",
    permission=_ALLOCATE,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm scan cifs", "server", aliases=("pvesm cifsscan",)),),
)
async def cifs(ctx: Context, p: CifsParameters) -> list[Share]:
    """List the file shares of an SMB (CIFS) server, except for the hidden ones."""
    return await asyncio.to_thread(
        scan.shares, _server(p.server), p.username or "", p.password or "", p.domain or ""
    )


@method(
    "GET",
    "/nodes/{node}/scan/zfs",
    permission=_ALLOCATE,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvesm scan zfs", aliases=("pvesm zfsscan",)),),
)
async def zfs_file_systems(ctx: Context, p: NodePath) -> list[Pool]:
    """List the ZFS pools of a node, and the file systems in them."""
    names = await asyncio.to_thread(zfs.run, "list", "-H", "-o", "name", "-t", "filesystem")
    return [Pool(pool=name) for name in names.splitlines()]


def _server(text: str) -> str:
    if invalid := server_error(entry_of("nfs", "scan", {"server": text})):
        raise ParameterError({"server": f"{invalid.cause}; allowed: {invalid.allowed}"})
    return host(text)
