"""The API methods that tell about the networks on one node."""

from __future__ import annotations

import asyncio
from ipaddress import IPv4Address
from typing import Literal, NotRequired, TypedDict

import msgspec
from pydantic import Field

from kvorum.api.declaration import Context, LoggedIn, NodeName, NodeOnly, Parameters, Privilege, Where, method
from kvorum.core.entry_checks import words
from kvorum.core.errors import KvorumError
from kvorum.core.own_interfaces import interface_near
from kvorum.host_network.vnets import config, stored
from kvorum.host_network.vnets.config import Kind
from kvorum.network.sdn import changes, checks
from kvorum.network.sdn.methods.types import Ipv4Address, Name, may_see
from kvorum.store import Edit

_ZONES = "/nodes/{node}/sdn/zones"
_AUDIT = Privilege("/sdn/zones/{zone}", "SDN.Audit")
Status = Literal["available", "pending", "error"]


class NodePath(Parameters):
    node: NodeName


class ZonePath(NodePath):
    zone: Name = Field(description="The zone's name.")


class Survey(NodePath):
    address: Ipv4Address | None = Field(
        None, description="Ask whether a neighbour of the node has this address."
    )


class ZoneStatus(TypedDict):
    zone: str
    status: Status


class VnetStatus(TypedDict):
    vnet: str
    status: Status
    statusmsg: NotRequired[str]


@method("GET", _ZONES, permission=LoggedIn(), where=Where.NODE)
async def list_zones(ctx: Context, p: NodePath) -> list[ZoneStatus]:
    """List a node's zones that you may see, and whether their vnets work there."""
    edit, rows = Edit(ctx.store), []
    running = changes.in_force(edit)[Kind.ZONE]
    for zone, options in sorted({**config.read(edit.text)[Kind.ZONE], **running}.items()):
        if may_see(ctx, zone) and p.node in (words(options.get("nodes", "")) or [p.node]):
            states = {each["status"] for each in _vnets(ctx, zone)}
            is_pending = "pending" in states or zone not in running
            rows.append(
                ZoneStatus(
                    zone=zone,
                    status="error" if "error" in states else "pending" if is_pending else "available",
                )
            )
    return rows


@method("GET", f"{_ZONES}/{{zone}}/content", permission=_AUDIT, where=Where.NODE)
async def list_vnets(ctx: Context, p: ZonePath) -> list[VnetStatus]:
    """List a zone's vnets, and whether they work on a node."""
    edit = Edit(ctx.store)
    if p.zone not in {**config.read(edit.text)[Kind.ZONE], **changes.in_force(edit)[Kind.ZONE]}:
        raise KvorumError(f"zone '{p.zone}' does not exist")
    return _vnets(ctx, p.zone)


@method("GET", changes.SURVEY, permission=NodeOnly(), where=Where.NODE, protected=True)
async def survey(ctx: Context, p: Survey) -> str:
    """Get a node's interfaces, routes and open ports as JSON, for the checks of a change of the networks."""
    from kvorum.network.sdn import arp, host
    from kvorum.network.sdn.loader import NetworkLoader

    found = await ctx.service(NetworkLoader).survey()
    if found.interfaces:
        listeners = await asyncio.to_thread(host.listeners, stored.applied(ctx.store))
        servers = await asyncio.to_thread(host.name_servers)
        found = msgspec.structs.replace(found, listeners=listeners, name_servers=servers)
        if p.address and (link := await asyncio.to_thread(interface_near, IPv4Address(p.address))):
            is_answered = await asyncio.to_thread(arp.is_answered, link, IPv4Address(p.address))
            found = msgspec.structs.replace(found, is_answered=bool(is_answered))
    return msgspec.json.encode(found).decode()


@method("GET", "/kvorum/nodes/{node}/sdn/view", permission=NodeOnly(), where=Where.NODE, protected=True)
async def view(ctx: Context, p: NodePath) -> str:
    """Get what a node knows about the networks' gateways, as JSON. Nodes without quorum ask for it."""
    from kvorum.network.sdn.election import Election

    return msgspec.json.encode(ctx.service(Election).view()).decode()


def _vnets(ctx: Context, zone: str) -> list[VnetStatus]:
    store, rows = ctx.store, []
    networks, report = stored.applied(store), stored.reports(store).get(store.node, stored.Report())
    troubles = checks.reported(networks, {store.node: report})
    for name in sorted(name for name, own in stored.named(store).items() if own == zone):
        vnet = networks.vnets.get(name)
        if vnet and (error := vnet.refusal or troubles.get(name)):
            rows.append(VnetStatus(vnet=name, status="error", statusmsg=error))
        elif vnet is None or report.version < networks.version:
            rows.append(VnetStatus(vnet=name, status="pending"))
        elif vnet.is_on(store.node):
            rows.append(VnetStatus(vnet=name, status="available"))
    return rows
