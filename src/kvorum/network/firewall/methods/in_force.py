"""The API methods about the rules that are in force on a node: status, explanations, hits and the log."""

from __future__ import annotations

import asyncio
import ipaddress
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, NotRequired, TypedDict, cast

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    Encoded,
    NodeName,
    NodeOnly,
    Page,
    Parameters,
    Privilege,
    Requirement,
    Where,
    method,
)
from kvorum.api.declaration.formats import IpAddress
from kvorum.cluster.status.current import configuration_of
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.parameters import GuestPath
from kvorum.host_network.vnets import stored as networks
from kvorum.network.firewall import isolated, nft, packet_log, stored, values, vnets
from kvorum.network.firewall.chains import card_chains, forward_chains, node_chains
from kvorum.network.firewall.document import Level
from kvorum.network.firewall.large_files import in_worker, queue
from kvorum.network.firewall.model import CLUSTER_FILE, ICMP, ICMPV6, PORT_PROTOCOLS, Direction
from kvorum.network.firewall.steps import Chain, Origin, Packet
from kvorum.storage import identities

if TYPE_CHECKING:
    from kvorum.host_network.links.filter import Port
    from kvorum.network.firewall.loader import Loader

_NODE = "/kvorum/nodes/{node}/firewall"
_AUDIT, _MODIFY = Privilege("/nodes/{node}", "Sys.Audit"), Privilege("/nodes/{node}", "Sys.Modify")
_SYSLOG = Privilege("/nodes/{node}", "Sys.Syslog")
MAX_ROWS = 5000

Reason = Literal[
    "rule", "broken-rule", "policy", "management", "blacklist", "macfilter", "ipfilter", "dhcp", "ndp",
    "radv", "cluster", "joining", "server", "acme", "loopback", "control", "established", "malformed",
    "synflood", "off-cluster", "off-node", "off-guest", "off-card", "no-rules", "network", "private-node",
    "private-closed", "private-no-way-out", "private-inbound", "private-source", "private-ipv6",
    "vxlan-peers", "forwarded",
]  # fmt: skip
Way = Literal["in", "out", "forward"]
NodeState = Literal["off", "running", "stopped", "failed", "unavailable"]
Verdict = Literal["ACCEPT", "DROP", "REJECT"]

FirewallOrigin = TypedDict(
    "FirewallOrigin",
    {
        "why": Reason,
        "file": NotRequired[Literal["cluster", "host", "guest"]],
        "pos": NotRequired[int],
        "group": NotRequired[str],
        "group-pos": NotRequired[int],
        "text": NotRequired[str],
    },
)
FirewallForward = TypedDict(
    "FirewallForward",
    {
        "vmid": int,
        "address": str,
        "port": int,
        "source": NotRequired[str],
        "gateway-node": NotRequired[str],
        "gateway-source": NotRequired[str],
    },
)
FirewallAnswer = TypedDict(
    "FirewallAnswer",
    {
        "action": Verdict,
        "by": FirewallOrigin,
        "card": NotRequired[str],
        "address": NotRequired[str],
        "forward": NotRequired[FirewallForward],
        "forwarding-node": NotRequired[str],
        "depends-on": list[Literal["source", "dest", "sport", "dport", "icmp-type", "iface"]],
        "enforced": bool,
    },
)


class RefusedGuest(TypedDict):
    """A guest whose rules can't be loaded. Unless it is ``blocked``, it keeps its earlier rules."""

    vmid: int
    cause: str
    blocked: bool


FirewallStatus = TypedDict(
    "FirewallStatus",
    {
        "state": NodeState,
        "stopped": bool,
        "error": NotRequired[str],
        "version": int,
        "cards": int,
        "guests-only": NotRequired[bool],
        "outdated-files": list[str],
        "strict-files": NotRequired[list[str]],
        "unfiltered-guests": list[int],
        "refused-guests": NotRequired[list[RefusedGuest]],
        "local-network": NotRequired[str],
        "networks": list[str],
        "peers": list[str],
        "servers": list[str],
    },
)


class FirewallCard(TypedDict):
    key: str
    filter: Literal["on", "off", "no-bridge", "no-kernel"]


GuestFirewallStatus = TypedDict(
    "GuestFirewallStatus",
    {
        "state": NodeState,
        "cluster": Literal["on", "off", "unconfirmed"],
        "enabled": bool,
        "cards": list[FirewallCard],
        "refused-guests": NotRequired[list[RefusedGuest]],
        "outdated-files": list[str],
    },
)


class FirewallHits(TypedDict):
    direction: Way
    by: FirewallOrigin
    packets: int
    bytes: int


FirewallPacket = TypedDict(
    "FirewallPacket",
    {
        "time": int,
        "direction": Way,
        "card": NotRequired[str],
        "action": Verdict,
        "by": FirewallOrigin,
        "proto": str,
        "source": NotRequired[str],
        "dest": NotRequired[str],
        "sport": NotRequired[int],
        "dport": NotRequired[int],
        "icmp-type": NotRequired[int],
    },
)


class FirewallLine(TypedDict):
    n: int
    t: str


class NodePath(Parameters):
    node: NodeName = Field(description="The node's name.")


class Question(NodePath):
    direction: Way = Field("in", description="The packet's way, seen from the node or the guest.")
    source: IpAddress | None = Field(None, description="The sender's IP address.")
    dest: IpAddress | None = Field(None, description="The receiver's IP address.")
    proto: str = Field("tcp", max_length=32, description="The protocol's name or number.")
    dport: str | None = Field(None, max_length=32, description="The receiver's port, as a number or a name.")
    sport: str | None = Field(None, max_length=32, description="The sender's port, as a number or a name.")
    icmp_type: str | None = Field(
        None, alias="icmp-type", max_length=64, description="The type of an ICMP packet. Default: a ping."
    )
    iface: str | None = Field(
        None,
        max_length=15,
        description="The node's interface, or the guest's card. By default, its address decides.",
    )


class GuestQuestion(Question, GuestPath):
    pass


class LogQuery(NodePath):
    start: int = Field(0, ge=0, description="The number of lines to skip, beginning with the oldest.")
    limit: int = Field(50, ge=0, description="The maximum number of lines to return. 0 means 5000.")
    since: int | None = Field(None, ge=0, description="Leave out lines before this Unix time.")
    until: int | None = Field(None, ge=0, description="Leave out lines after this Unix time.")


class GuestLogQuery(LogQuery, GuestPath):
    pass


class PacketQuery(NodePath):
    limit: int = Field(100, ge=1, le=MAX_ROWS, description="The maximum number of packets to return.")


class GuestPacketQuery(PacketQuery, GuestPath):
    pass


class Connections(NodePath):
    connections: str = Field(description="The entries of the connection tracking, packed and in base64.")


def _loader(ctx: Context) -> Loader:
    from kvorum.network.firewall.loader import Loader  # lazy: pveproxy does not need it

    return ctx.service(Loader)


def _on_node(verb: str, path: str, permission: Requirement, *commands: Command) -> Callable[..., Any]:
    return method(verb, path, permission=permission, where=Where.NODE, protected=True, commands=commands)


@_on_node("GET", f"{_NODE}/status", _AUDIT, Command("pve-firewall status", output="firewall status"))
async def status(ctx: Context, p: NodePath) -> FirewallStatus:
    """Get whether the firewall's rules are in force on a node, and which addresses always pass."""
    loader = _loader(ctx)
    row: FirewallStatus = {
        "state": loader.state.value,
        "stopped": await asyncio.to_thread(lambda: loader.is_stopped),
        "version": loader.version,
        "cards": len(loader.plan.cards),
        "outdated-files": list(loader.files.outdated) if loader.files else [],
        "unfiltered-guests": [
            vmid for vmid in loader.unfiltered_guests() if ctx.allowed(f"/vms/{vmid}", "VM.Audit")
        ],
        "networks": [],
        "peers": [],
        "servers": [],
    }
    found = await loader.surroundings()
    row["networks"], row["peers"] = list(map(str, found.needs.networks)), list(map(str, found.needs.peers))
    if ctx.allowed("/", "Sys.Audit"):
        row["servers"] = list(map(str, found.needs.servers))
    if network := await in_worker(lambda: loader.local_network(found)):
        row["local-network"] = ",".join(map(str, network))
    if loader.files and not loader.plan.node:
        row["guests-only"] = True
    if loader.files and (strict := loader.files.strict):
        row["strict-files"] = list(strict)
    if loader.error:
        row["error"] = loader.error
    if refused := [each for each in _refused(loader) if ctx.allowed(f"/vms/{each['vmid']}", "VM.Audit")]:
        row["refused-guests"] = refused
    return row


def _refused(loader: Loader) -> list[RefusedGuest]:
    found = loader.refused_guests().items()
    return [{"vmid": vmid, "cause": cause, "blocked": is_blocked} for vmid, (cause, is_blocked) in found]


async def guest_status(ctx: Context, p: GuestPath) -> GuestFirewallStatus:
    """Get whether a GUEST is filtered: its node's state, and the switches of cluster, guest and cards."""
    loader, read, own = _loader(ctx), stored.reader(ctx.store), stored.Target(Level.GUEST, str(p.vmid))
    await loader.sync()
    files = loader.files
    guest = await in_worker(lambda: (files.guests.get(p.vmid) if files else None) or own.resolved(read))
    is_off = files is None and await in_worker(lambda: stored.cluster(read).is_off)
    row: GuestFirewallStatus = {
        "state": loader.state.value,
        "cluster": "off" if is_off else "on",
        "enabled": guest.options.enable,
        "cards": [_card(loader, port) for port in _ports(ctx, p.vmid)[1]],
        "outdated-files": [path for path in (CLUSTER_FILE, own.path) if files and path in files.outdated],
    }
    if refused := [each for each in _refused(loader) if each["vmid"] == p.vmid]:
        row["refused-guests"] = refused
    return row


def _card(loader: Loader, port: Port) -> FirewallCard:
    if not port.has_firewall:
        return {"key": port.key, "filter": "off"}
    if port.nic.bridge is None and port.name.startswith("tap"):
        return {"key": port.key, "filter": "no-bridge"}
    lacks_kernel = loader.enforces(None) and not loader.filtering().tracks_bridges
    return {"key": port.key, "filter": "no-kernel" if lacks_kernel else "on"}


@_on_node("POST", f"{_NODE}/reload", _MODIFY)
async def reload(ctx: Context, p: NodePath) -> FirewallStatus:
    """Load the firewall's rules anew, in one step. This resets their counters, and does not end a stop."""
    await _loader(ctx).sync(anew=True)
    return cast("FirewallStatus", await status(ctx, p))


@_on_node(
    "GET", f"{_NODE}/compiled", Privilege("/", "Sys.Modify"), Command("pve-firewall compile", output="text")
)
async def compiled(ctx: Context, p: NodePath) -> str:
    """Get the rules of a node and its running guests, in the language of nft(8)."""
    loader = _loader(ctx)
    ctx.require("/vms", "VM.Audit")
    await loader.sync()
    return await in_worker(lambda: nft.script({}, loader.plan.tables())) or "# The firewall is off.\n"


@_on_node("POST", f"{_NODE}/connections", NodeOnly())
async def connections(ctx: Context, p: Connections) -> int:
    """Enter the open connections of a guest that is migrating to this node. Returns their number."""
    return await _loader(ctx).take_over(p.connections)


@_on_node("GET", f"{_NODE}/explain", _AUDIT)
async def explain_node(ctx: Context, p: Question) -> FirewallAnswer:
    """Find out whether a new connection may reach or leave a node, and which rule decides.

    The isolation of private networks counts too. 'address' is the node's own in the one that is asked about.

    If a port forward takes the connection, the node's rules for 'in' and 'forward' decide, but not the policy
    for 'in'. 'forward' then names the guest whose rules decide next, and the 'source' that it sees.
    If the 'gateway-node' is another node, its rules come first. It sees the 'gateway-source'.
    If 'dest' is another node's address, and a forward takes the connection there, ask that 'forwarding-node'.
    """
    packet, node, direction = _packet(p), ctx.store.node, Direction(p.direction)
    state = _isolation(ctx)
    may_be_for_node = direction is Direction.IN or (direction is Direction.OUT and packet.dest)
    if may_be_for_node and (way := state.forwarded(node, packet)):
        return await _by_forward(ctx, direction, packet, way)
    answer = await _by_node_rules(ctx, direction, packet)
    if own := state.gateway_towards(node, packet.dest if direction is Direction.OUT else packet.source):
        answer["address"] = str(own)
    if direction is Direction.IN and _may_see_forwards(ctx) and (other := state.forwarding_node(packet)):
        answer["forwarding-node"] = other
    return _isolated(answer, direction, state.at_node(node, direction, packet))


def _may_see_forwards(ctx: Context) -> bool:
    return ctx.allowed("/sdn/zones", "SDN.Audit")


async def _by_forward(
    ctx: Context, direction: Direction, packet: Packet, way: isolated.Way
) -> FirewallAnswer:
    if not way.passes_node:
        answer = _unfiltered("no-rules")
    elif direction is Direction.IN:
        answer = await _by_forward_rules(ctx, packet)
    else:  # the node has translated its own packet before the rules see it
        sent = replace(packet, dest=way.next_hop) if way.gateway else way.routed
        answer = await _by_node_rules(ctx, direction, sent)
    if not (ctx.allowed(f"/vms/{way.vmid}", "VM.Audit") or _may_see_forwards(ctx)):
        return answer
    row: FirewallForward = {
        "vmid": way.vmid,
        "address": str(way.routed.dest),
        "port": way.routed.dest_port or 0,
    }
    if way.sender:
        row["source"] = str(way.sender)
    if way.gateway:
        row["gateway-node"] = way.gateway
    if way.gateway and way.routed.source:
        row["gateway-source"] = str(way.routed.source)
    return {**answer, "forward": row}


async def _by_forward_rules(ctx: Context, packet: Packet) -> FirewallAnswer:
    """Returns the first of the node's chains' answers that stops a forward's packet, or else the last one."""
    loader = _loader(ctx)
    await loader.sync()
    if (files := loader.files) is None or not files.cluster.options.enable:
        return _unfiltered("off-cluster")
    answer = _unfiltered("no-rules" if files.host.options.enable else "off-node")
    for chain in (await in_worker(lambda: forward_chains(files.cluster, files.host, loader.needs))).values():
        earlier, answer = answer, await _answer(ctx, chain, packet, loader.enforces(None))
        if answer["action"] != "ACCEPT":
            break
        answer["depends-on"] = sorted({*earlier["depends-on"], *answer["depends-on"]})
    return answer


async def _by_node_rules(ctx: Context, direction: Direction, packet: Packet) -> FirewallAnswer:
    loader = _loader(ctx)
    await loader.sync()
    if (files := loader.files) is None or not files.cluster.options.enable:
        return _unfiltered("off-cluster")
    chains = await in_worker(lambda: node_chains(files.cluster, files.host, loader.needs))
    if (chain := chains.get(direction)) is None:
        return _unfiltered("no-rules" if chains else "off-node")
    return await _answer(ctx, chain, packet, loader.enforces(None))


async def explain_guest(ctx: Context, p: GuestQuestion) -> FirewallAnswer:
    """Find out whether a new connection may reach or leave a GUEST, and which rule decides.

    The isolation of private networks counts too. 'address' is the card's own in such a network.
    """
    from kvorum.network.firewall.plan import card_of

    if p.direction == "forward":
        raise ParameterError({"direction": "a guest has only the directions in and out"})
    loader, state, direction = _loader(ctx), _isolation(ctx), Direction(p.direction)
    port = _port(ctx, p, vnets.Known(state.networks, state.leases))
    packet = _packet(p, port)
    await loader.sync()
    files = loader.files

    def is_off() -> bool:
        return stored.cluster(stored.reader(ctx.store)).is_off

    if files is None or (guest := files.guests.get(p.vmid)) is None or not guest.options.enable:
        answer = _unfiltered("off-cluster" if not files and await in_worker(is_off) else "off-guest")
    elif port is None or not port.has_firewall:
        answer = _unfiltered("off-card")
    else:
        try:
            chains = await in_worker(lambda: card_chains(files.cluster, files.host, guest, card_of(port)))
        except ValueError as error:
            raise KvorumError(f"the firewall rules of guest {p.vmid} can't be loaded: {error}") from None
        answer = await _answer(ctx, chains[Direction(p.direction)], packet, loader.enforces(port))
    if port is None:
        return answer
    answer["card"], bridge = port.key, port.nic.bridge or ""
    own = packet.source if direction is Direction.OUT else packet.dest
    if own and any(each.name == bridge for each in state.networks.private):
        answer["address"] = str(own)
    return _isolated(answer, direction, state.at_card(bridge, p.vmid, direction, packet))


def _isolation(ctx: Context) -> isolated.Isolation:
    store = ctx.store
    reports, cluster = networks.reports(store), configuration_of(store)
    addresses = [text for node in (cluster.nodes if cluster else ()) for text in node.addresses.values()]
    return isolated.Isolation(
        networks.applied(store),
        networks.readable_leases(store),
        networks.forwards(store),
        reports,
        networks.nodes(reports, addresses),
    )


def _isolated(answer: FirewallAnswer, direction: Direction, verdict: isolated.Verdict) -> FirewallAnswer:
    """Adds the isolation to the firewall's answer. What a sender's own rules stop never gets that far."""
    depends_on: Any = sorted(verdict.depends_on)
    is_stopped = answer["action"] != "ACCEPT"
    if verdict.drop and not (is_stopped and answer["enforced"] and direction is Direction.OUT):
        by: FirewallOrigin = {"why": verdict.drop}
        return {**answer, "action": "DROP", "by": by, "depends-on": depends_on, "enforced": True}
    return answer if is_stopped else {**answer, "depends-on": sorted({*answer["depends-on"], *depends_on})}


def _ports(ctx: Context, vmid: int) -> tuple[str, list[Port]]:
    """Returns a guest's label, and its cards as they are now. A pending change does not count."""
    from kvorum.guests.lifecycle.manager import GuestManager
    from kvorum.network.firewall.plan import ports_of

    manager = ctx.service(GuestManager)
    config = running.config if (running := manager.running(vmid)) else manager.registry.config(vmid)
    return config.label, [_loader(ctx).as_stored(port) for port in ports_of(config)]


def _port(ctx: Context, p: GuestQuestion, known: vnets.Known) -> Port | None:
    """Returns the card that a question names, or else the one with the guest's address, or the first one."""
    label, ports = _ports(ctx, p.vmid)
    named = [known.with_leases(port) for port in ports if p.iface in (None, port.key)]
    if p.iface and not named:
        raise ParameterError({"iface": f"{label} has no network card '{p.iface}'"})
    own = p.dest if p.direction == "in" else p.source
    return min(named, key=lambda port: own not in port.addresses, default=None)


def _packet(p: Question, port: Port | None = None) -> Packet:
    texts = (p.source, p.dest)  # a rule knows no zone, such as %eth0
    source, dest = (ipaddress.ip_address(text.partition("%")[0]) if text else None for text in texts)
    if source and dest and source.version != dest.version:
        raise ParameterError({"dest": f"'{dest}' and '{source}' have different IP versions"})
    protocol = _checked("proto", values.protocol, p.proto)
    version = given.version if (given := source or dest) else 6 if protocol == ICMPV6 else 4
    protocol = ICMPV6 if protocol == ICMP and version == 6 else protocol
    statics = (ipaddress.ip_address(text) for text in (port.addresses if port else ()))
    own = next((address for address in statics if address.version == version), None)
    source, dest = (source, dest or own) if p.direction == "in" else (source or own, dest)
    sport, dport = (
        _checked(name, _one_port, text) if text and protocol in PORT_PROTOCOLS else None
        for name, text in (("sport", p.sport), ("dport", p.dport))
    )
    type = code = None
    if protocol in (ICMP, ICMPV6):
        type, code = _checked(
            "icmp-type", lambda text: values.icmp_type(protocol, text), p.icmp_type or "ping"
        )
    return Packet(version, protocol, source, dest, sport, dport, type, code or 0, None if port else p.iface)


def _one_port(text: str) -> int:
    (first, last), *others = values.ports(text)
    if others or first != last:
        raise ValueError(f"'{text}' is more than one port")
    return first


def _checked(name: str, read: Callable[[str], Any], text: str) -> Any:
    try:
        return read(text)
    except ValueError as error:
        raise ParameterError({name: str(error)}) from None


def _unfiltered(why: Reason) -> FirewallAnswer:
    return {"action": "ACCEPT", "by": {"why": why}, "depends-on": [], "enforced": True}


async def _answer(ctx: Context, chain: Chain, packet: Packet, is_enforced: bool) -> FirewallAnswer:
    answer = await in_worker(lambda: chain.explain(packet))
    by, origin = _origin(answer.step.origin), answer.step.origin
    is_clusters = origin.file == "cluster" or origin.group
    if origin.text and (not is_clusters or ctx.allowed("/", "Sys.Audit")):
        by["text"] = origin.text
    depends_on: Any = sorted(answer.depends_on)
    return {"action": answer.step.action.value, "by": by, "depends-on": depends_on, "enforced": is_enforced}


def _origin(origin: Origin) -> FirewallOrigin:
    row = {"why": origin.why.value, "file": origin.file, "pos": origin.pos}
    row |= {"group": origin.group, "group-pos": origin.group_pos}
    return cast("FirewallOrigin", {key: value for key, value in row.items() if value not in ("", None)})


@_on_node("GET", f"{_NODE}/hits", _AUDIT)
async def node_hits(ctx: Context, p: NodePath) -> Encoded[list[FirewallHits]]:
    """Count the packets that each of a node's rules has decided since the rules last changed."""
    counted = [await _loader(ctx).counters(None)]
    return await in_worker(lambda: Encoded.each(_hits(counted)))


async def guest_hits(ctx: Context, p: GuestPath) -> Encoded[list[FirewallHits]]:
    """Count the packets that each rule of a GUEST has decided on this node since its rules last changed."""
    loader = _loader(ctx)
    counted = [await loader.counters(port) for port in loader.ports(p.vmid)]
    return await in_worker(lambda: Encoded.each(_hits(counted)))


def _hits(counted: list[dict[str, dict[str, tuple[int, int]]]]) -> list[FirewallHits]:
    rows: dict[tuple[Way, str], FirewallHits] = {}
    for chain, counters in (item for chains in counted for item in chains.items()):
        for word, (packets, octets) in counters.items():
            way, by = _way(chain), _origin(nft.read_origin(word))
            row = rows.setdefault((way, word), {"direction": way, "by": by, "packets": 0, "bytes": 0})
            row["packets"] += packets
            row["bytes"] += octets
    return list(rows.values())


def _way(chain: str) -> Way:
    return cast("Way", chain.rpartition("-")[2].lower())


@_on_node("GET", "/nodes/{node}/firewall/log", _SYSLOG)
async def node_log(ctx: Context, p: LogQuery) -> Page[FirewallLine]:
    """Get a page of the lines that the firewall has logged for a node and its guests, oldest first."""
    return await in_worker(partial(_lines, _loader(ctx).packets, None, 0, p))


async def guest_log(ctx: Context, p: GuestLogQuery) -> Page[FirewallLine]:
    """Get a page of the lines that this node's firewall has logged for a GUEST, oldest first."""
    return await in_worker(partial(_lines, _loader(ctx).packets, p.vmid, _created(ctx, p.vmid), p))


def _created(ctx: Context, vmid: int) -> float:
    """Returns a time from which on the id was this guest's. Earlier lines may be another tenant's.

    A restored guest has its former identity, so only the time of the identity's file tells that.
    """
    return file.mtime if (file := ctx.store.read(identities.path(vmid))) else 0


def _lines(log: packet_log.PacketLog, vmid: int | None, created: float, p: LogQuery) -> Page[FirewallLine]:
    if (since := max(created, p.since or 0)) or p.until:
        lines = [each.line for each in log.entries(vmid, since) if each.time <= (p.until or each.time)]
    else:
        lines = log.lines(vmid)
    page = lines[p.start : p.start + min(p.limit or MAX_ROWS, MAX_ROWS)]
    return Page([{"n": number, "t": text} for number, text in enumerate(page, p.start + 1)], len(lines))


@_on_node("GET", f"{_NODE}/packets", _SYSLOG)
async def node_packets(ctx: Context, p: PacketQuery) -> list[FirewallPacket]:
    """List the packets that a node's own rules have logged, newest first."""
    return await in_worker(partial(_packets, _loader(ctx).packets, 0, 0, p.limit))


async def guest_packets(ctx: Context, p: GuestPacketQuery) -> list[FirewallPacket]:
    """List the packets that the rules of a GUEST have logged on this node, newest first."""
    return await in_worker(partial(_packets, _loader(ctx).packets, p.vmid, _created(ctx, p.vmid), p.limit))


def _packets(log: packet_log.PacketLog, vmid: int, created: float, limit: int) -> list[FirewallPacket]:
    rows = []
    for entry in log.entries(vmid, created, limit):
        details = entry.details
        row: dict[str, object] = {"time": entry.time, "direction": _way(entry.chain), "action": entry.action}
        row |= {"by": _origin(entry.origin), "proto": details.get("PROTO", "").lower()}
        row |= {name: details[key] for key, name in (("SRC", "source"), ("DST", "dest")) if key in details}
        for key, name in (("SPT", "sport"), ("DPT", "dport"), ("TYPE", "icmp-type")):
            if details.get(key, "").isdecimal():
                row[name] = int(details[key])
        if vmid:
            row["card"] = f"net{entry.chain.partition('-')[0].rpartition('i')[2]}"
        rows.append(cast("FirewallPacket", row))
    return rows[::-1]


def _declare(
    type: GuestType, path: str, privilege: str, work: Callable[[Context, Any], Awaitable[Any]]
) -> None:
    async def handler(ctx: Context, p: GuestPath) -> object:
        Registry(ctx.store).check_type(p.vmid, type)
        async with queue(ctx.store.node, p.vmid):
            return await work(ctx, p)

    handler.__name__, handler.__annotations__ = work.__name__, work.__annotations__
    handler.__doc__ = (work.__doc__ or "").replace("GUEST", type.noun)
    _on_node("GET", path.replace("TYPE", type.api), Privilege("/vms/{vmid}", privilege))(handler)


for _type in GuestType:
    _declare(_type, "/kvorum/nodes/{node}/TYPE/{vmid}/firewall/status", "VM.Audit", guest_status)
    _declare(_type, "/kvorum/nodes/{node}/TYPE/{vmid}/firewall/explain", "VM.Audit", explain_guest)
    _declare(_type, "/kvorum/nodes/{node}/TYPE/{vmid}/firewall/hits", "VM.Audit", guest_hits)
    _declare(_type, "/kvorum/nodes/{node}/TYPE/{vmid}/firewall/packets", "VM.Console", guest_packets)
    _declare(_type, "/nodes/{node}/TYPE/{vmid}/firewall/log", "VM.Console", guest_log)
