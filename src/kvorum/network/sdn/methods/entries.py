"""The API methods of zones, vnets and subnets. Their changes are pending until ``PUT /cluster/sdn``."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from typing import Annotated, Literal

from pydantic import Field

from kvorum.api.access import objects
from kvorum.api.declaration import (
    Boolean,
    Context,
    Fields,
    LoggedIn,
    Opaque,
    Parameters,
    Privilege,
    TextList,
    method,
)
from kvorum.api.declaration.result_schema import TROUBLE
from kvorum.core import property_string
from kvorum.core.entry_checks import words
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.host_network.vnets import config, model, stored, values
from kvorum.host_network.vnets.config import KEYS, PRIVATE, RANGES, Entries, Kind, Options
from kvorum.network.sdn import changes
from kvorum.network.sdn.methods import types
from kvorum.network.sdn.methods.types import SEEING, Locked, Name, may_see
from kvorum.store import Edit, edit_files

_ZONES, _VNETS = "/cluster/sdn/zones", "/cluster/sdn/vnets"
_SUBNETS = f"{_VNETS}/{{vnet}}/subnets"
_ZONE_ADMIN = Privilege("/sdn/zones/{zone}", "SDN.Allocate")
_OTHER = "For a type of zone or a service that Kvorum lacks."
_NUMBERS = frozenset({"mtu", "tag", "vxlan-port", "vrf-vxlan", "dp-id"})
_FLAGS = frozenset({
    "advertise-subnets", "bridge-disable-mac-learning", "disable-arp-nd-suppression",
    "exitnodes-local-routing", "isolate-ports", "snat", "vlanaware", PRIVATE,
})  # fmt: skip

Row = dict[str, object]
ZoneType = Literal["evpn", "faucet", "qinq", "simple", "vlan", "vxlan"]


class Version(Parameters):
    pending: Boolean | None = Field(None, description="Show what is in force, and the pending changes.")
    running: Boolean | None = Field(None, description="Show only what is in force.")


class Change(Locked):
    delete: TextList = Field((), description="The names of the settings to remove, separated by commas.")
    digest: str | None = Field(
        None, max_length=64, description="Refuse the change if the file no longer has this SHA-1 digest."
    )


class ZonePath(Parameters):
    zone: Name = Field(description="The zone's name.")


class ZoneSettings(Parameters):
    bridge: str | None = Field(None, description="For a VLAN zone: the nodes' bridge that carries the VLANs.")
    dhcp: Literal["dnsmasq"] | None = Field(None, description="For a simple zone: give the guests addresses.")
    dnszone: str | None = Field(None, description="The domain of the guests' names.")
    ipam: str | None = Field(None, description="What records the addresses. Kvorum has only 'pve'.")
    mtu: int | None = Field(None, description="The largest packet in bytes. A VXLAN zone's default is 1450.")
    nodes: str | None = Field(None, description="The nodes that have the zone. The default is all.")
    peers: str | None = Field(
        None, description="For a VXLAN zone: the addresses of its ends. The default is the nodes'."
    )
    vxlan_port: types.Port | None = Field(
        None, alias="vxlan-port", description="The UDP port of a VXLAN zone."
    )
    private: Boolean | None = Field(
        None,
        alias="kvorum-private",
        description="For a VXLAN zone: make its vnets private networks, with a gateway and DHCP.",
    )
    advertise_subnets: Boolean | None = Field(None, alias="advertise-subnets", description=_OTHER)
    no_learning: Boolean | None = Field(None, alias="bridge-disable-mac-learning", description=_OTHER)
    controller: str | None = Field(None, description=_OTHER)
    no_suppression: Boolean | None = Field(None, alias="disable-arp-nd-suppression", description=_OTHER)
    dns: str | None = Field(None, description=_OTHER)
    dp_id: int | None = Field(None, alias="dp-id", description=_OTHER)
    exitnodes: str | None = Field(None, description=_OTHER)
    local_routing: Boolean | None = Field(None, alias="exitnodes-local-routing", description=_OTHER)
    primary: str | None = Field(None, alias="exitnodes-primary", description=_OTHER)
    fabric: str | None = Field(None, description=_OTHER)
    mac: str | None = Field(None, description=_OTHER)
    reversedns: str | None = Field(None, description=_OTHER)
    rt_import: str | None = Field(None, alias="rt-import", description=_OTHER)
    tag: int | None = Field(None, description=_OTHER)
    vlan_protocol: Literal["802.1q", "802.1ad"] | None = Field(
        None, alias="vlan-protocol", description=_OTHER
    )
    vrf_vxlan: int | None = Field(None, alias="vrf-vxlan", description=_OTHER)


class VnetPath(Parameters):
    vnet: Name = Field(description="The vnet's name. Guests' cards use it as their bridge.")


class VnetSettings(Parameters):
    alias: types.Comment | None = Field(None, description="A comment.")
    isolate_ports: Boolean | None = Field(
        None, alias="isolate-ports", description="Keep the guests on the same node from reaching each other."
    )
    tag: int | None = Field(None, ge=1, le=(1 << 24) - 1, description="The VLAN, or the VXLAN's identifier.")
    vlanaware: Boolean | None = Field(None, description="Let the guests use VLANs inside of the vnet.")
    allow: types.Allowed | None = Field(
        None, alias="kvorum-allow", description=f"For a private network. {types.ALLOWED}"
    )
    address: types.Ipv4Address | None = Field(
        None, alias="kvorum-address", description=f"For a private network. {types.ADDRESS}"
    )


class SubnetPath(VnetPath):
    subnet: str = Field(max_length=64, description="The subnet's id, such as ZONE-10.7.0.0-24.")


class SubnetSettings(Parameters):
    dns_server: str | None = Field(
        None, alias="dhcp-dns-server", description="The name server that DHCP announces."
    )
    ranges: list[str] | None = Field(
        None,
        alias="dhcp-range",
        max_length=values.MAX_ENTRIES,
        description="The addresses for DHCP, as start-address=ADDRESS,end-address=ADDRESS.",
    )
    dnszoneprefix: str | None = Field(None, description="Has no effect: it is for an outside DNS server.")
    gateway: str | None = Field(
        None, description="The gateway. In a simple zone and a private network, a node has it."
    )
    snat: Boolean | None = Field(
        None, description="Let the guests reach the outside with their node's address."
    )


class ZoneList(Version):
    type: str | None = Field(None, description="List only the zones of this type.")


class ZoneQuery(ZonePath, Version): ...


class NewZone(ZonePath, ZoneSettings, Locked):
    type: ZoneType = Field(description="What connects the vnets. Kvorum has simple, vlan and vxlan.")


class ChangedZone(ZonePath, ZoneSettings, Change): ...


class RemovedZone(ZonePath, Locked): ...


class VnetQuery(VnetPath, Version): ...


class NewVnet(VnetPath, ZonePath, VnetSettings, Locked):
    type: Literal["vnet"] = Field("vnet", description="Always 'vnet'.")


class ChangedVnet(VnetPath, VnetSettings, Change):
    zone: Name | None = Field(None, description="Move the vnet to this zone.")


class RemovedVnet(VnetPath, Locked): ...


class SubnetQuery(SubnetPath, Version): ...


class NewSubnet(VnetPath, SubnetSettings, Locked):
    subnet: str = Field(max_length=64, description="The range of addresses, such as 10.7.0.0/24.")
    type: Literal["subnet"] = Field(description="Always 'subnet'.")


class ChangedSubnet(SubnetPath, SubnetSettings, Change): ...


class RemovedSubnet(SubnetPath, Locked): ...


_STATE = {
    "digest": str | None,
    "state": Literal["new", "changed", "deleted"] | None,
    "pending": Opaque | None,
}
ZoneRow = Annotated[Row, Fields({"zone": str, "type": str, **_STATE}, ZoneSettings), TROUBLE]
VnetRow = Annotated[
    Row, Fields({"vnet": str, "type": str, "zone": str | None, **_STATE}, VnetSettings), TROUBLE
]
_SUBNET = dict.fromkeys(("vnet", "zone", "cidr", "network", "mask"), str | None)
_RANGES = {RANGES: list[dict[str, str]] | None}
SubnetRow = Annotated[
    Row,
    Fields(
        {"subnet": str, "id": str, "type": str, **_SUBNET, **_RANGES, **_STATE},
        SubnetSettings,
        hidden=[RANGES],
    ),
]


@method("GET", _ZONES, permission=LoggedIn())
async def list_zones(ctx: Context, p: ZoneList) -> list[ZoneRow]:
    """List the zones that you may see. A zone says what connects its vnets between the nodes."""
    rows = _rows(ctx, Kind.ZONE, p, lambda id, zone: may_see(ctx, id) and p.type in (None, zone["type"]))
    return list(rows.values())


@method("GET", f"{_ZONES}/{{zone}}", permission=_ZONE_ADMIN)
async def read_zone(ctx: Context, p: ZoneQuery) -> ZoneRow:
    """Get a zone's settings."""
    return _row(ctx, Kind.ZONE, p.zone, p)


@method("POST", _ZONES, permission=Privilege("/sdn/zones", "SDN.Allocate"), protected=True)
async def create_zone(ctx: Context, p: NewZone) -> None:
    """Add a zone, as a pending change."""
    await _create(ctx, Kind.ZONE, p.zone, p, lambda entries: _zone(ctx, {"type": p.type}, p))
    objects.warn_of_existing(ctx, f"/sdn/zones/{p.zone}")


@method("PUT", f"{_ZONES}/{{zone}}", permission=_ZONE_ADMIN, protected=True)
async def change_zone(ctx: Context, p: ChangedZone) -> None:
    """Change a zone, as a pending change."""
    await _edit(ctx, Kind.ZONE, p.zone, p, lambda entries: _zone(ctx, _find(entries, Kind.ZONE, p.zone), p))


@method("DELETE", f"{_ZONES}/{{zone}}", permission=_ZONE_ADMIN, protected=True)
async def delete_zone(ctx: Context, p: RemovedZone) -> None:
    """Remove a zone without vnets, as a pending change."""
    await _edit(
        ctx, Kind.ZONE, p.zone, p, lambda entries: _check_empty(entries, Kind.ZONE, p.zone, Kind.VNET)
    )


@method("GET", _VNETS, permission=LoggedIn())
async def list_vnets(ctx: Context, p: Version) -> list[VnetRow]:
    """List the vnets that you may see. A vnet is a network to which guests' cards connect."""
    return list(_rows(ctx, Kind.VNET, p, lambda id, vnet: may_see(ctx, vnet.get("zone", "-"), id)).values())


@method("GET", f"{_VNETS}/{{vnet}}", permission=LoggedIn())
async def read_vnet(ctx: Context, p: VnetQuery) -> VnetRow:
    """Get a vnet's settings. You need SDN.Audit on it."""
    require(ctx, p.vnet, *SEEING)
    return _row(ctx, Kind.VNET, p.vnet, p)


@method("POST", _VNETS, permission=_ZONE_ADMIN, protected=True)
async def create_vnet(ctx: Context, p: NewVnet) -> None:
    """Add a vnet to a zone, as a pending change."""

    def vnet(entries: Entries) -> Options:
        zone = _find(entries, Kind.ZONE, p.zone)
        if refusal := model.refusal_of(zone["type"], zone):
            raise KvorumError(refusal)
        return _changed({"type": "vnet", "zone": p.zone}, p, VnetSettings)

    await _create(ctx, Kind.VNET, p.vnet, p, vnet)
    objects.warn_of_existing(ctx, f"/sdn/zones/{p.zone}/{p.vnet}")


@method("PUT", f"{_VNETS}/{{vnet}}", permission=LoggedIn(), protected=True)
async def change_vnet(ctx: Context, p: ChangedVnet) -> None:
    """Change a vnet, as a pending change. You need SDN.Allocate on it, and on a new zone."""
    require(ctx, p.vnet, "SDN.Allocate")

    def vnet(entries: Entries) -> Options:
        before = _find(entries, Kind.VNET, p.vnet)
        if p.zone not in (None, before.get("zone")):
            ctx.require(f"/sdn/zones/{p.zone}", "SDN.Allocate")
            _check_empty(entries, Kind.VNET, p.vnet, Kind.SUBNET)
        return _changed({**before, **({"zone": p.zone} if p.zone else {})}, p, VnetSettings)

    await _edit(ctx, Kind.VNET, p.vnet, p, vnet)


@method("DELETE", f"{_VNETS}/{{vnet}}", permission=LoggedIn(), protected=True)
async def delete_vnet(ctx: Context, p: RemovedVnet) -> None:
    """Remove a vnet without subnets and guests, as a pending change. You need SDN.Allocate on it."""
    require(ctx, p.vnet, "SDN.Allocate")
    if (vnet := stored.applied(ctx.store).vnets.get(p.vnet)) and not vnet.refusal:
        changes.check_unused(ctx, p.vnet, sorted(changes.users(ctx.store).get(p.vnet, ())))
    await _edit(
        ctx, Kind.VNET, p.vnet, p, lambda entries: _check_empty(entries, Kind.VNET, p.vnet, Kind.SUBNET)
    )


@method("GET", f"{_VNETS}/{{vnet}}/firewall/rules", permission=LoggedIn())
async def list_vnet_rules(ctx: Context, p: VnetPath) -> list[Opaque]:
    """Get an empty list. Kvorum has firewall rules for guests and nodes, but none for a whole vnet."""
    require(ctx, p.vnet, *SEEING)
    return []


@method("GET", _SUBNETS, permission=LoggedIn())
async def list_subnets(ctx: Context, p: VnetQuery) -> list[SubnetRow]:
    """List a vnet's subnets. You need SDN.Audit on the vnet."""
    require(ctx, p.vnet, *SEEING)
    return list(_rows(ctx, Kind.SUBNET, p, lambda id, subnet: subnet.get("vnet") == p.vnet).values())


@method("GET", f"{_SUBNETS}/{{subnet}}", permission=LoggedIn())
async def read_subnet(ctx: Context, p: SubnetQuery) -> SubnetRow:
    """Get a subnet's settings. You need SDN.Audit on its vnet."""
    require(ctx, p.vnet, *SEEING)
    return _row(ctx, Kind.SUBNET, p.subnet, p, lambda subnet: subnet.get("vnet") == p.vnet)


@method("POST", _SUBNETS, permission=LoggedIn(), protected=True)
async def create_subnet(ctx: Context, p: NewSubnet) -> None:
    """Add a subnet to a vnet, as a pending change. You need SDN.Allocate on the vnet."""
    zone = require(ctx, p.vnet, "SDN.Allocate")
    try:
        id = values.subnet_id(
            _find(config.read(Edit(ctx.store).text), Kind.VNET, p.vnet).get("zone", zone),
            values.network(p.subnet),
        )
    except ValueError as error:
        raise ParameterError({"subnet": str(error)}) from None
    await _create(
        ctx, Kind.SUBNET, id, p, lambda _: _changed({"type": "subnet", "vnet": p.vnet}, p, SubnetSettings)
    )


@method("PUT", f"{_SUBNETS}/{{subnet}}", permission=LoggedIn(), protected=True)
async def change_subnet(ctx: Context, p: ChangedSubnet) -> None:
    """Change a subnet, as a pending change. You need SDN.Allocate on its vnet."""
    require(ctx, p.vnet, "SDN.Allocate")
    await _edit(
        ctx, Kind.SUBNET, p.subnet, p, lambda entries: _changed(_subnet(entries, p), p, SubnetSettings)
    )


@method("DELETE", f"{_SUBNETS}/{{subnet}}", permission=LoggedIn(), protected=True)
async def delete_subnet(ctx: Context, p: RemovedSubnet) -> None:
    """Remove a subnet, as a pending change. You need SDN.Allocate on its vnet."""
    require(ctx, p.vnet, "SDN.Allocate")

    def nothing(entries: Entries) -> None:
        _subnet(entries, p)

    await _edit(ctx, Kind.SUBNET, p.subnet, p, nothing)


def require(ctx: Context, vnet: str, *privileges: str) -> str:
    """Returns a vnet's zone. Raises ``KvorumError`` unless the caller has one of the privileges on it."""
    zone = stored.named(ctx.store).get(vnet)
    ctx.require(f"/sdn/zones/{zone}/{vnet}" if zone else "/sdn/zones", *privileges)
    if zone is None:
        raise KvorumError(f"vnet '{vnet}' does not exist")
    return zone


def _find(entries: Entries, kind: Kind, id: str) -> Options:
    if id not in entries[kind]:
        raise KvorumError(f"{kind} '{id}' does not exist")
    return entries[kind][id]


def _subnet(entries: Entries, p: SubnetPath) -> Options:
    own = {id: each for id, each in entries[Kind.SUBNET].items() if each.get("vnet") == p.vnet}
    return _find({Kind.SUBNET: own}, Kind.SUBNET, p.subnet)


def _check_empty(entries: Entries, kind: Kind, id: str, inner: Kind) -> None:
    _find(entries, kind, id)
    for name in (name for name, each in entries[inner].items() if each.get(kind) == id):
        raise KvorumError(f"{kind} '{id}' still has the {inner} '{name}'; remove that first")


def _changed(before: Options, p: Parameters, settings: type[Parameters]) -> dict[str, str]:
    """Returns an entry's options with a request's changes. An empty value removes its option."""
    given = p.model_dump(by_alias=True, exclude_none=True, include=set(settings.model_fields))
    deleted = p.delete if isinstance(p, Change) else ()
    errors = {key: "can't be set and deleted at the same time" for key in deleted if key in given}
    if errors := errors | {key: "can't be removed" for key in deleted if key in ("type", "zone", "vnet")}:
        raise ParameterError(errors)
    texts = {key: _text(key, value) for key, value in given.items()}
    return {key: text for key, text in {**before, **texts}.items() if text and key not in deleted}


def _text(key: str, value: object) -> str:
    parts = [
        str(int(each) if isinstance(each, bool) else each)
        for each in (value if isinstance(value, list) else [value])
    ]
    if any("\n" in part for part in parts):
        raise ParameterError({key: "must be one line"})
    return "\n".join(part.strip() for part in parts)


def _zone(ctx: Context, before: Options, p: ZoneSettings) -> Options:
    after = _changed(before, p, ZoneSettings)
    new = {key: value for key, value in after.items() if value != before.get(key)}
    for refusal in (model.refusal_of(after["type"], after), *model.ignored_of(new)):
        if refusal:
            raise KvorumError(refusal)
    foreign = new.keys() - KEYS[after["type"]].keys()
    if wrong := sorted(key for key in foreign if new[key] != "0"):
        raise ParameterError(dict.fromkeys(wrong, f"a zone of the type {after['type']} has no such setting"))
    known = {ctx.store.node, *ctx.store.membership.nodes}
    for node in (node for node in words(new.get("nodes", "")) if node not in known):
        raise ParameterError({"nodes": f"there is no node '{node}'"})
    return {key: value for key, value in after.items() if key not in foreign}


async def _create(ctx: Context, kind: Kind, id: str, p: Locked, make: Callable[[Entries], Options]) -> None:
    def new(entries: Entries) -> Options:
        if id in entries[kind]:
            raise KvorumError(f"{kind} '{id}' already exists")
        return make(entries)

    await _edit(ctx, kind, id, p, new)


async def _edit(
    ctx: Context, kind: Kind, id: str, p: Locked, make: Callable[[Entries], Options | None]
) -> None:
    def change(edit: Edit) -> None:
        changes.check_lock(edit, p.lock_token)
        edit.check_digest(kind.file, p.digest if isinstance(p, Change) else None)
        with changes.checked(edit):
            changes.write_entry(edit, kind, id, make(config.read(edit.text)))

    await edit_files(ctx.store, change, who=ctx.identity.name)


def _row(ctx: Context, kind: Kind, id: str, p: Version, fits: Callable[[Options], bool] = bool) -> Row:
    if not (rows := _rows(ctx, kind, p, lambda name, options: name == id and fits(options))):
        raise KvorumError(f"{kind} '{id}' does not exist")
    return rows[id]


def _rows(ctx: Context, kind: Kind, p: Version, is_listed: Callable[[str, Options], bool]) -> dict[str, Row]:
    edit = Edit(ctx.store)
    files, file = config.read(edit.text)[kind], edit.original(kind.file)
    running = changes.in_force(edit)[kind] if p.pending or p.running else files
    wanted = files if p.pending or not p.running else running
    rows: dict[str, Row] = {}
    for id, options in sorted({**running, **wanted}.items()):
        if is_listed(id, options):
            old, new = (_fields(kind, id, each[id]) if id in each else {} for each in (running, wanted))
            rows[id] = {**old, **_names(kind, id, options), "digest": file.digest if file else None}
            if old != new:
                changed = {
                    key: new.get(key, "deleted") for key in {*old, *new} if old.get(key) != new.get(key)
                }
                rows[id]["state"] = "deleted" if not new else "changed" if old else "new"
                rows[id] |= (
                    {"pending": {k: v for k, v in sorted(changed.items()) if k != "type"}} if new else {}
                )
    return rows


def _names(kind: Kind, id: str, options: Options) -> Row:
    return {str(kind): id, "type": options["type"], **({"id": id} if kind is Kind.SUBNET else {})}


def _fields(kind: Kind, id: str, options: Mapping[str, str]) -> Row:
    """Returns an entry's options with their types. The list's ``TROUBLE`` tells about the invalid ones."""
    row: Row = {}
    for key, text in options.items():
        with contextlib.suppress(ValueError):
            if key == RANGES:
                row[key] = [property_string.parse(line) for line in text.split("\n")]
            else:
                row[key] = (
                    int(text) if key in _NUMBERS else property_string.boolean(text) if key in _FLAGS else text
                )
    if kind is Kind.SUBNET:
        row.setdefault(RANGES, [])
        with contextlib.suppress(ValueError):
            zone, network = values.subnet_parts(id)
            row |= {
                "zone": zone,
                "cidr": str(network),
                "network": str(network[0]),
                "mask": str(network.prefixlen),
            }
    return row
