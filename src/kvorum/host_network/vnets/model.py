"""Joins zones, vnets and subnets into one object for each network, and finds their errors. No I/O."""

from __future__ import annotations

import functools
import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address, IPv4Network

from kvorum.core.entry_checks import words
from kvorum.core.plain_text import visible
from kvorum.host_network.kernel import is_guest_interface
from kvorum.host_network.vnets import config, values
from kvorum.host_network.vnets.config import (
    ADDRESS,
    ALLOW,
    KEYS,
    OTHER_ZONES,
    PRIVATE,
    RANGES,
    Entries,
    Kind,
    Options,
)
from kvorum.host_network.vnets.values import Address, Network

VXLAN_PORT, VXLAN_MTU = 4789, 1450
VXLAN_OVERHEAD = {4: 50, 6: 70}
"""The bytes that VXLAN adds to a packet, by the IP version between the nodes (RFC 7348)."""
LAST_VLAN = 4094
MAX_VNETS = 256
_PRIVATE_ADVICE = "for NAT and DHCP across the nodes, run 'pvecm network create NAME'"


@dataclass(frozen=True, slots=True)
class Subnet:
    """One range of addresses in a vnet."""

    id: str
    network: Network
    gateway: Address | None = None
    snat: bool = False
    ranges: tuple[tuple[Address, Address], ...] = ()
    """The first and the last address of each range for DHCP."""
    dns_server: Address | None = None

    @property
    def name_server(self) -> Address | None:
        """The name server that the guests in an IPv4 subnet get."""
        return self.dns_server if self.dns_server and self.dns_server.version == 4 else self.gateway


@dataclass(frozen=True, slots=True)
class Vnet:
    """One network, with the settings of its zone."""

    name: str
    zone: str
    type: str
    """The zone's type."""
    tag: int = 0
    """The VLAN, or the VXLAN's identifier."""
    mtu: int = 0
    """0 stands for the MTU of ``parent``."""
    nodes: frozenset[str] = frozenset()
    """The nodes that have the vnet. If there are none, all have it."""
    alias: str = ""
    parent: str = ""
    """The bridge of a VLAN zone."""
    peers: tuple[Address, ...] = ()
    """The ends of the VXLAN. If there are none, they are the nodes' addresses on Corosync's first link."""
    port: int = VXLAN_PORT
    is_vlan_aware: bool = False
    isolates_ports: bool = False
    is_private: bool = False
    has_dhcp: bool = False
    """Whether the cluster gives addresses to the guests."""
    domain: str = ""
    allowed: tuple[IPv4Network, ...] = ()
    """What the guests of a private network may reach beside the internet."""
    address: IPv4Address | None = None
    """An address for the forwards, which moves with the gateway."""
    subnets: tuple[Subnet, ...] = ()
    refusal: str = ""
    """Says why the vnet has no effect."""

    def is_on(self, node: str) -> bool:
        return not self.refusal and (not self.nodes or node in self.nodes)

    @property
    def routed(self) -> tuple[Subnet, ...]:
        """The subnets whose gateway is a node. In other zones, ``gateway`` names a router of the user's."""
        is_routed = not self.refusal and (self.is_private or self.type == "simple")
        return tuple(each for each in self.subnets if is_routed and each.gateway)

    @property
    def served(self) -> tuple[Subnet, ...]:
        """The ``routed`` subnets for IPv4, which alone has NAT and DHCP."""
        return tuple(each for each in self.routed if each.network.version == 4)

    @property
    def has_dnsmasq(self) -> bool:
        """Whether the gateway answers DHCP and DNS."""
        return self.has_dhcp and bool(self.served)

    @property
    def has_nat(self) -> bool:
        return any(each.snat for each in self.served)

    @property
    def has_way_out(self) -> bool:
        """Whether the guests get a default route."""
        return self.has_nat or bool(self.allowed) or not self.is_private

    @property
    def gateway_mac(self) -> str:
        """The gateway has this address on every node, so guests notice no move."""
        return derived_mac(f"gateway {self.name}")


@dataclass(frozen=True)
class Networks:
    """All vnets, by name."""

    vnets: Mapping[str, Vnet] = field(default_factory=dict)
    errors: tuple[str, ...] = ()
    """A sentence for each entry that is left out."""
    notes: tuple[str, ...] = ()
    """A sentence for each setting that Kvorum keeps without effect."""
    version: int = 0
    """Counts how often the files were applied."""

    @functools.cached_property
    def private(self) -> Sequence[Vnet]:
        return [vnet for vnet in self.vnets.values() if vnet.is_private and not vnet.refusal]

    @functools.cached_property
    def by_subnet(self) -> Mapping[tuple[str, str], Vnet]:
        """Maps a zone and a range to their vnet."""
        return {(vnet.zone, str(each.network)): vnet for vnet in self.vnets.values() for each in vnet.subnets}


def derived_mac(text: str) -> str:
    """Returns a locally administered MAC address that depends only on a text."""
    return (b"\x02" + hashlib.sha256(text.encode()).digest()[:5]).hex(":")


def build(entries: Entries, version: int = 0) -> Networks:
    """Returns the networks that the entries describe. This never fails."""
    zones: dict[str, Vnet] = {}
    vnets: dict[str, Vnet] = {}
    errors, notes = [], []
    for kind in Kind:
        for id, options in sorted(entries[kind].items()):
            try:
                _check_options(kind, options)
                if kind is Kind.ZONE:
                    zones[id] = _zone(values.name(id), options)
                    notes += _zone_notes(zones[id], options)
                elif kind is Kind.VNET:
                    vnets[id] = _vnet(values.name(id), options, zones, vnets)
                    notes += _entry_notes(kind, id, vnets[id], _unknown(options))
                else:
                    vnet = _with_subnet(id, options, vnets)
                    vnets[vnet.name] = vnet
                    notes += _entry_notes(kind, id, vnet, (*_idle(vnet, options), *_unknown(options)))
            except ValueError as error:
                errors.append(visible(f"{kind} '{id}': {error}"))
    return Networks(vnets, tuple(errors), tuple(map(visible, notes)), version)


def refusal_of(type: str, options: Options) -> str:
    """Says what Kvorum lacks for a zone, or returns ""."""
    if type in OTHER_ZONES:
        return f"Kvorum has no {OTHER_ZONES[type]} zones; use a VLAN or a VXLAN zone"
    if "fabric" in options:
        return "Kvorum has no fabrics; give the zone 'peers' instead"
    return ""


def ignored_of(options: Options) -> Iterator[str]:
    """Yields a sentence for each option of a zone that names something that Kvorum lacks."""
    if options.get("ipam", "pve") != "pve":
        yield f"Kvorum has no outside IPAM such as '{options['ipam']}'; set 'ipam' to pve"
    for key in ("dns", "reversedns"):
        if key in options:
            yield f"Kvorum updates no outside DNS server such as '{options[key]}'; remove '{key}'"
    if config.flag(options, "bridge-disable-mac-learning"):
        yield "Kvorum's bridges always learn MAC addresses; remove 'bridge-disable-mac-learning'"


def _check_options(kind: Kind, options: Options) -> None:
    if (type := options["type"]) not in config.TYPES[kind]:
        raise ValueError(f"'{type}' is not a type of {kind}; known: {', '.join(config.TYPES[kind])}")
    for name, key in KEYS.get(type, {}).items():
        if key.required and name not in options:
            raise ValueError(f"'{name}' is missing")
        try:
            for text in options[name].split("\n") if name in options else ():
                key.parse(text)
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from None


def _zone(id: str, options: Options) -> Vnet:
    """Returns what a zone's vnets have in common."""
    type, nodes = options["type"], frozenset(words(options.get("nodes", "")))
    if id == "localnetwork":
        raise ValueError("this name stands for the nodes' own bridges; choose another one")
    if refusal := refusal_of(type, options):
        return Vnet("", id, type, nodes=nodes, refusal=refusal)
    own = {key: value for key, value in options.items() if key in KEYS[type]}
    is_private = config.flag(own, PRIVATE)
    return Vnet(
        "",
        id,
        type,
        mtu=int(own.get("mtu", {"vxlan": VXLAN_MTU, "simple": 1500}.get(type, 0))),
        nodes=nodes,
        parent=own.get("bridge", ""),
        peers=values.peers(own.get("peers", "")),
        port=int(own.get("vxlan-port", VXLAN_PORT)),
        is_private=is_private,
        has_dhcp=(is_private or "dhcp" in own) and own.get("ipam", "pve") == "pve",
        domain=own.get("dnszone", "").lower(),
    )


def _zone_notes(zone: Vnet, options: Options) -> list[str]:
    if zone.refusal:
        return [f"zone '{zone.zone}' has no effect: {zone.refusal}"]
    texts = [*ignored_of(options), *_unknown(options)]
    if zone.domain and not zone.has_dhcp:
        texts.append(_no_effect(["dnszone"], _without_dhcp(zone)))
    return _entry_notes(Kind.ZONE, zone.zone, zone, texts)


def _entry_notes(kind: Kind, id: str, vnet: Vnet, texts: Iterable[str]) -> list[str]:
    """A zone that Kvorum lacks has one sentence for all its entries."""
    return [] if vnet.refusal else [f"{kind} '{id}': {text}" for text in texts]


def _unknown(options: Options) -> Iterator[str]:
    """Yields a sentence for the options that an entry of this type does not have."""
    type = options["type"]
    known = {"type", *KEYS[type], *(["dhcp"] if options.get(PRIVATE) and type == "vxlan" else [])}
    if keys := [key for key in options if key not in known]:
        noun = f"{type} zone" if type in config.TYPES[Kind.ZONE] else type
        advice = _PRIVATE_ADVICE if {"dhcp", PRIVATE} & {*keys} else "remove that"
        yield _no_effect(keys, f"in a {noun}; {advice}")


def _idle(vnet: Vnet, options: Options) -> Iterator[str]:
    """Yields sentences for the options without effect in a vnet's last subnet."""
    subnet, is_bridged = vnet.subnets[-1], not (vnet.is_private or vnet.type == "simple")
    dhcp = [key for key in (RANGES, "dhcp-dns-server") if key in options]
    routed = ["snat"] * subnet.snat + dhcp
    if is_bridged:
        keys, why = routed, _without_dhcp(vnet)
    elif subnet.network.version == 6:
        keys = ["gateway"] * (vnet.is_private and "gateway" in options) + routed
        why = "for IPv6; use an IPv4 subnet"
    elif not subnet.gateway:
        keys, why = routed, "without a gateway; set 'gateway'"
    elif not vnet.has_dhcp:
        keys, why = dhcp, _without_dhcp(vnet)
    else:
        keys = ["dhcp-dns-server"] * bool(subnet.dns_server and subnet.dns_server.version == 6)
        why = "in an IPv4 subnet; name an IPv4 address"
    if keys:
        yield _no_effect(keys, why)
    if "dnszoneprefix" in options:
        yield _no_effect(["dnszoneprefix"], "in Kvorum; set the zone's 'dnszone'")


def _without_dhcp(zone: Vnet) -> str:
    """Returns the reason and the remedy for a setting that needs the cluster's DHCP."""
    if zone.is_private or zone.type == "simple":
        return "in a zone without DHCP; give the zone 'dhcp dnsmasq' and 'ipam pve'"
    return f"in a {zone.type} zone, where no node is the gateway; {_PRIVATE_ADVICE}"


def _no_effect(keys: Sequence[str], why: str) -> str:
    *others, last = (f"'{key}'" for key in keys)
    return f"{', '.join(others)} and {last} have no effect {why}" if others else f"{last} has no effect {why}"


def _vnet(id: str, options: Options, zones: Mapping[str, Vnet], others: Mapping[str, Vnet]) -> Vnet:
    if (zone := zones.get(options["zone"])) is None:
        raise ValueError(f"there is no zone '{options['zone']}'")
    if id in ("all", "default") or is_guest_interface(id):  # /proc/sys/net has folders of the first two names
        raise ValueError(f"the name '{id}' has a meaning for the nodes' interfaces; choose another one")
    if len(others) == MAX_VNETS:
        raise ValueError(f"a cluster can have at most {MAX_VNETS} networks; remove one")
    vnet = replace(
        zone,
        name=id,
        tag=int(options.get("tag", 0)),
        alias=options.get("alias", ""),
        is_vlan_aware=config.flag(options, "vlanaware"),
        isolates_ports=config.flag(options, "isolate-ports"),
        domain=zone.domain or f"{id.lower()}.internal",
        allowed=values.ipv4_networks(options.get(ALLOW, "")),
        address=values.ipv4_address(options[ADDRESS]) if ADDRESS in options else None,
    )
    if vnet.refusal:
        return vnet
    if (vnet.allowed or vnet.address) and not vnet.is_private:
        raise ValueError(f"'{ALLOW if vnet.allowed else ADDRESS}' needs a zone with '{PRIVATE}'; remove it")
    if vnet.is_private and vnet.is_vlan_aware:
        raise ValueError("a private network has no VLANs; remove 'vlanaware'")
    if bool(vnet.tag) == (vnet.type == "simple"):
        raise ValueError("a simple zone has no tags; remove 'tag'" if vnet.tag else "'tag' is missing")
    if vnet.type == "vlan" and vnet.tag > LAST_VLAN:
        raise ValueError(f"tag: {vnet.tag} is not a VLAN from 1 to {LAST_VLAN}")
    for other in others.values():
        # Two VLAN zones may name one VLAN, but the kernel has each VXLAN only once.
        shares_tags = other.zone == vnet.zone or other.type == vnet.type == "vxlan"
        if vnet.tag and other.tag == vnet.tag and shares_tags and not other.refusal:
            raise ValueError(f"vnet '{other.name}' has the tag {vnet.tag} already; choose another one")
        if vnet.address and vnet.address == other.address:
            raise ValueError(f"network '{other.name}' has the address {vnet.address}; choose another one")
    return vnet


def _with_subnet(id: str, options: Options, vnets: Mapping[str, Vnet]) -> Vnet:
    zone, network = values.subnet_parts(id)
    if (vnet := vnets.get(options["vnet"])) is None:
        raise ValueError(f"there is no vnet '{options['vnet']}'")
    if zone != vnet.zone:
        raise ValueError(f"its name must begin with '{vnet.zone}', the zone of vnet '{vnet.name}'")
    gateway, server = (
        values.address(options[k]) if k in options else None for k in ("gateway", "dhcp-dns-server")
    )
    ranges = (
        tuple(dict.fromkeys(map(values.dhcp_range, options[RANGES].split("\n")))) if RANGES in options else ()
    )
    subnet = Subnet(id, network, gateway, config.flag(options, "snat"), ranges, server)
    changed = replace(vnet, subnets=(*vnet.subnets, subnet))
    if vnet.refusal:
        return changed
    for end in (end for ends in ranges for end in ends):
        if end not in network:
            raise ValueError(f"{RANGES}: {end} is outside of {network}")
    if network.version == 6 and 0 < vnet.mtu < values.IPV6_MTU:
        raise ValueError(
            f"IPv6 needs the MTU {values.IPV6_MTU}, but the zone has {vnet.mtu}; raise its 'mtu'"
        )
    is_routed = subnet in changed.routed
    if is_routed and gateway is not None and not is_host(gateway, network):
        raise ValueError(f"gateway: {gateway} is not the address of a host in {network}")
    if is_routed and (not network.prefixlen or network.is_loopback or network.is_multicast):
        raise ValueError(f"{network} is not a range for guests; choose one such as 10.7.0.0/24")
    for other in vnets.values():
        # A node can route a range to only one place. Networks that it only bridges may repeat their ranges.
        for each in other.subnets if other.zone == vnet.zone else other.routed if is_routed else ():
            if overlaps(each.network, network):
                raise ValueError(
                    f"{network} overlaps {each.network} of network '{other.name}'; choose another range"
                )
    return changed


def is_host(address: Address, network: Network) -> bool:
    """Returns whether a machine in a network can have an address."""
    ends = (network.network_address, network.broadcast_address) if network.version == 4 else ()
    return address in network and address not in ends


def overlaps(first: Network, second: Network) -> bool:
    return first.network_address in second or second.network_address in first
