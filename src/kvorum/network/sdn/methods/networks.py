"""The API methods that list the networks, and make, change and remove a private network in one step."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from ipaddress import IPv4Network
from typing import Annotated, NotRequired, TypedDict

from pydantic import AfterValidator, Field

from kvorum.api.access import objects
from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NoParameters,
    Parameters,
    SchemaPattern,
    list_of,
    method,
)
from kvorum.api.declaration.formats import IPV4, IPV6
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import KvorumError
from kvorum.guests.model.registry import containers
from kvorum.host_network.vnets import config, model, stored, values
from kvorum.host_network.vnets.config import Kind
from kvorum.host_network.vnets.model import Vnet
from kvorum.network.sdn import changes, checks, private
from kvorum.network.sdn.methods import types
from kvorum.network.sdn.methods.forwards import ForwardRow, forward_rows
from kvorum.network.sdn.methods.types import ALLOCATE, Name, may_see
from kvorum.store import Edit

_PATH = "/kvorum/cluster/networks"


def _peers(text: str) -> str:
    return ",".join(map(str, values.peers(text)))


_Peers = Annotated[str, AfterValidator(_peers), SchemaPattern(f"(?:{list_of(IPV4)}|{list_of(IPV6)})?")]


class Named(Parameters):
    name: Name = Field(
        description="The network's name: 2 to 8 letters and digits. Guests use it as their bridge."
    )


class Settings(Named):
    nat: Boolean | None = Field(None, description="Let the guests reach the internet. A new network does.")
    allow: types.Allowed | None = Field(None, description=f"{types.ALLOWED} An empty text removes them.")
    address: types.Ipv4Address | None = Field(None, description=f"{types.ADDRESS} An empty text removes it.")
    mtu: types.Mtu | None = Field(
        None, description="The largest packet in bytes. The default fits the nodes' link."
    )
    peers: _Peers | None = Field(
        None,
        max_length=4096,
        description="The nodes' addresses on the link that carries the network, such as a WireGuard link. "
        "An empty text means Corosync's first link, unless its addresses are public.",
    )
    comment: types.Comment | None = Field(None, description="A note about the network.")

    def options(self) -> dict[str, str]:
        allowed = None if self.allow is None else ",".join(map(_shortest, values.ipv4_networks(self.allow)))
        given = {
            "snat": None if self.nat is None else "1" * self.nat,
            config.ALLOW: allowed,
            config.ADDRESS: self.address,
            "mtu": self.mtu,
            "peers": self.peers,
            "alias": self.comment,
        }
        return {key: str(value) for key, value in given.items() if value is not None}


class Creation(Settings):
    range: types.Range | None = Field(
        None, description="The addresses, such as 10.7.0.0/24. The default is a range that no node uses."
    )


class GuestRow(TypedDict):
    vmid: int
    type: str
    """``qemu`` or ``lxc``."""
    node: str
    address: NotRequired[str]
    mac: NotRequired[str]
    hostname: NotRequired[str]
    """The guest's name in the network's DNS, without the domain."""


NetworkRow = TypedDict(
    "NetworkRow",
    {
        "name": str,
        "zone": str,
        "type": str,
        "state": NotRequired[str],
        "trouble": NotRequired[str],
        "comment": NotRequired[str],
        "tag": NotRequired[int],
        "mtu": NotRequired[int],
        "nodes": list[str],
        "ranges": list[str],
        "gateway": NotRequired[str],
        "gateway-node": NotRequired[str],
        "domain": NotRequired[str],
        "nat": bool,
        "allow": list[str],
        "address": NotRequired[str],
        "guests": list[GuestRow],
        "forwards": list[ForwardRow],
    },
)


@method("GET", _PATH, permission=LoggedIn(), commands=(Command("pvecm network list", output="networks"),))
async def list_networks(ctx: Context, p: NoParameters) -> list[NetworkRow]:
    """List the networks that you may see or use, with their guests, addresses and forwards.

    'type' is 'private', or else the zone's type. 'state' tells of a pending change: 'new', 'changed' or
    'deleted'. 'nodes' is empty if all nodes have the network.
    """
    return [row for row in _rows(ctx) if may_see(ctx, row["zone"], row["name"], "SDN.Use")]


@method(
    "POST",
    _PATH,
    permission=ALLOCATE,
    protected=True,
    commands=(Command("pvecm network create", "name", output="new network"),),
)
async def create_network(ctx: Context, p: Creation) -> NetworkRow:
    """Make a private network on all nodes, with addresses by DHCP, guests' names in DNS, and NAT.

    Its guests reach each other and the internet, but not the nodes, your own networks or other private
    networks. Nothing reaches them from outside, except by a forward.
    """
    addresses, settings = IPv4Network(p.range) if p.range else None, {"snat": "1", **p.options()}
    before = stored.applied(ctx.store)
    networks = await changes.apply(
        ctx, lambda edit, hosts: private.create(edit, hosts, p.name, addresses, settings)
    )
    if fault := (await changes.until_set_up(ctx)).get(p.name):
        with contextlib.suppress(KvorumError):
            await changes.apply(ctx, lambda edit, _: private.remove(edit, p.name))
            await changes.until_set_up(ctx)
        raise KvorumError(fault)
    ctx.warnings.extend(changes.mtu_notes(ctx.store, before, networks))
    if addresses and addresses.is_global:
        ctx.warnings.append(f"{addresses} is a public range, so the guests can't reach its real owners")
    objects.warn_of_existing(ctx, f"/sdn/zones/{p.name}")
    return next(row for row in _rows(ctx) if row["name"] == p.name)


@method(
    "PUT",
    f"{_PATH}/{{name}}",
    permission=ALLOCATE,
    protected=True,
    commands=(Command("pvecm network set", "name"),),
)
async def change_network(ctx: Context, p: Settings) -> None:
    """Change a private network. The change takes effect at once."""
    before = stored.applied(ctx.store)
    networks = await changes.apply(ctx, lambda edit, hosts: private.change(edit, hosts, p.name, p.options()))
    fault = (await changes.until_set_up(ctx)).get(p.name)
    ctx.warnings.extend([*filter(None, [fault]), *changes.mtu_notes(ctx.store, before, networks)])
    had_way_out = before.vnets.get(p.name, networks.vnets[p.name]).has_way_out
    if networks.vnets[p.name].has_way_out and not had_way_out and p.name in changes.users(ctx.store):
        ctx.warnings.append("running guests get their way out when they reboot, or renew their address")


@method(
    "DELETE",
    f"{_PATH}/{{name}}",
    permission=ALLOCATE,
    protected=True,
    commands=(Command("pvecm network remove", "name"),),
    affects=Affects(SubjectType.NETWORK, "{name}"),
)
async def remove_network(ctx: Context, p: Named) -> None:
    """Remove a private network that no guest uses."""
    await changes.apply(ctx, lambda edit, _: private.remove(edit, p.name))
    await changes.until_set_up(ctx)


def _shortest(network: IPv4Network) -> str:
    return str(network).removesuffix("/32")


def _rows(ctx: Context) -> Iterator[NetworkRow]:
    store, entries = ctx.store, config.read(Edit(ctx.store).text)
    running, pending = stored.applied(store).vnets, model.build(entries).vnets
    if not (running or pending):
        return
    reports, users, forwards = stored.reports(store), changes.users(store), forward_rows(ctx)
    troubles = checks.reported(stored.applied(store), reports)
    for name, vnet in sorted({**pending, **running}.items()):
        row = _row(vnet)
        if name not in running or vnet != pending.get(name):
            row["state"] = (
                "new" if name not in running else "changed" if name in entries[Kind.VNET] else "deleted"
            )
        if trouble := vnet.refusal or troubles.get(name):
            row["trouble"] = trouble
        for node in (node for node, each in reports.items() if vnet.is_private and name in each.serving):
            row["gateway-node"] = node
        row["guests"] = list(_guests(ctx, vnet, users.get(name, {})))
        row["forwards"] = [each for each in forwards if each.get("network") == name]
        yield row


def _row(vnet: Vnet) -> NetworkRow:
    row: NetworkRow = {
        "name": vnet.name,
        "zone": vnet.zone,
        "type": "private" if vnet.is_private else vnet.type,
        "nodes": sorted(vnet.nodes),
        "ranges": [str(each.network) for each in vnet.subnets],
        "nat": vnet.has_nat,
        "allow": list(map(_shortest, vnet.allowed)),
        "guests": [],
        "forwards": [],
    }
    if vnet.alias:
        row["comment"] = vnet.alias
    if vnet.tag:
        row["tag"] = vnet.tag
    if vnet.mtu:
        row["mtu"] = vnet.mtu
    if vnet.address:
        row["address"] = str(vnet.address)
    if gateway := next((each.gateway for each in vnet.subnets if each.gateway), None):
        row["gateway"] = str(gateway)
    if vnet.has_dnsmasq:
        row["domain"] = vnet.domain
    return row


def _guests(ctx: Context, vnet: Vnet, nodes: dict[int, str]) -> Iterator[GuestRow]:
    """Yields a row for each address of a guest, or one without."""
    is_allowed, lxc = ctx.rights(), containers(ctx.store.guests())
    leases: dict[int, list[GuestRow]] = {vmid: [] for vmid in nodes if is_allowed(f"/vms/{vmid}", "VM.Audit")}

    def row(vmid: int) -> GuestRow:
        return GuestRow(vmid=vmid, type="lxc" if vmid in lxc else "qemu", node=nodes[vmid])

    for each in (
        each for each in stored.readable_leases(ctx.store).of(vnet) if each.vmid in leases and each.mac
    ):
        leases[each.vmid].append(
            row(each.vmid) | {"address": str(each.address), "mac": each.mac, "hostname": each.hostname}
        )
    for vmid, rows in leases.items():
        yield from rows or [row(vmid)]
