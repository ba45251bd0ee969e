"""Turns the resolved files into the steps of a node and of a guest's card. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache

from msgspec.structs import replace

from kvorum.network.firewall.model import (
    BLACKLIST,
    ICMP,
    ICMPV6,
    IP_FILTER,
    LOCAL_NETWORK,
    MANAGEMENT,
    MAX_LOADED_RULES,
    TCP,
    UDP,
    Action,
    Address,
    Addresses,
    AnyRule,
    BrokenRule,
    ClusterFirewall,
    Direction,
    GroupRule,
    GuestFirewall,
    HostFirewall,
    HostOptions,
    IpSet,
    LogLevel,
    Scope,
    Service,
    Span,
)
from kvorum.network.firewall.steps import Among, Chain, Origin, Step, Trait, Why, single
from kvorum.network.firewall.values import merged

IN, OUT, FORWARD = Direction.IN, Direction.OUT, Direction.FORWARD
API_PORT = 8006
_IGMP = 2


def ports(protocol: int, *numbers: int | tuple[int, int]) -> Service:
    """Returns a service with these destination ports. Ranges must not overlap."""
    ranges = (number if isinstance(number, tuple) else (number, number) for number in numbers)
    return Service(protocol, dest_ports=tuple(sorted(ranges)))


def _icmp(protocol: int, *types: int) -> tuple[Service, ...]:
    return tuple(Service(protocol, icmp_type=type) for type in types)


def _udp(*pairs: tuple[int, int]) -> tuple[Service, ...]:
    return tuple(Service(UDP, ((source, source),), ((dest, dest),)) for source, dest in pairs)


_DHCP = {IN: _udp((67, 68), (547, 546)), OUT: _udp((68, 67), (546, 547))}
_NEIGHBOURS = _icmp(ICMPV6, 130, 131, 132, 135, 136, 143)
"""Neighbour discovery (RFC 4861), and the multicast reports without which a switch may swallow it."""
_NDP = {IN: (*_NEIGHBOURS, *_icmp(ICMPV6, 133, 134)), OUT: (*_NEIGHBOURS, *_icmp(ICMPV6, 133))}
_ROUTER = _icmp(ICMPV6, 134, 137)
_CONTROL = (Service(_IGMP), *_icmp(ICMP, 3, 4, 11), *_icmp(ICMPV6, 1, 2, 3, 4))
_PING = (*_icmp(ICMP, 8), *_icmp(ICMPV6, 128))
_MANAGEMENT = ports(TCP, 22, 3128, (5900, 5999), API_PORT)
_NO_ADDRESS = Among((Span(4, 0, 0), Span(6, 0, 0)))


@dataclass(frozen=True, slots=True)
class Tunnel:
    """The UDP port of some VXLANs, and their other ends."""

    port: int
    peers: tuple[Span, ...]


@dataclass(frozen=True, slots=True)
class Gateway:
    """A vnet whose guests need this node."""

    iface: str
    addresses: tuple[Span, ...]
    has_dnsmasq: bool


@dataclass(frozen=True, slots=True)
class Forwarded:
    """A port forward that leads to a guest."""

    protocol: int
    ports: range
    """The ports on the nodes' addresses."""
    address: Address
    guest_ports: range


@dataclass(frozen=True, slots=True)
class Needs:
    """The traffic that a node needs, whatever the rules say. Spans are sorted and don't overlap."""

    peers: tuple[Span, ...] = ()
    """All addresses of the cluster's nodes."""
    cluster_ports: tuple[tuple[int, int], ...] = ((5405, 5414),)
    """The UDP ports of Corosync's links, of the store and of HA's heartbeats."""
    transfer_ports: tuple[int, int] = (32768, 60999)
    """The TCP ports on which migrations and replications may arrive. A synchronous replica that has run
    through upgrades may have any port of the kernel's range."""
    networks: tuple[Span, ...] = ()
    """The networks of this node's Corosync links. Without a cluster, the network of its own address."""
    public_networks: tuple[Span, ...] = ()
    """Such networks that are public. They are not among ``networks``, because strangers live there."""
    servers: tuple[Span, ...] = ()
    """Storages, fence devices, the QDevice and the realms' login servers."""
    name_servers: tuple[Span, ...] = ()
    services: tuple[Service, ...] = ()
    """What storages and fence agents need from servers whose addresses no file names."""
    served: tuple[Service, ...] = ()
    """What the other nodes need from this one, because it serves a storage or may do so."""
    is_joining: bool = False
    """Whether a join token is valid."""
    is_challenged: bool = False
    """Whether an ACME server is about to ask port 80."""
    tunnels: tuple[Tunnel, ...] = ()
    gateways: tuple[Gateway, ...] = ()
    forwards: tuple[Forwarded, ...] = ()
    relays: tuple[Span, ...] = ()
    """The addresses of the nodes that apply the cluster's rules before they pass a connection on."""


@dataclass(frozen=True, slots=True)
class Card:
    """A guest's network card that is filtered."""

    vmid: int
    key: str
    mac: str
    addresses: tuple[Span, ...] = ()
    """A container's static addresses, and those that the card has in its vnet."""


def node_chains(cluster: ClusterFirewall, host: HostFirewall, needs: Needs) -> dict[Direction, Chain]:
    """Returns a node's chains. A direction is missing if nothing filters it.

    The caller checks whether the cluster's firewall is in force.
    """
    own, shared = host.options, cluster.options
    if not own.enable:
        return {}
    chains = {}
    for direction, policy, level in (
        (IN, shared.policy_in, own.log_level_in),
        (OUT, shared.policy_out, own.log_level_out),
        (FORWARD, shared.policy_forward, own.log_level_forward),
    ):
        own_rules = list(rule_steps("host", host.rules, direction, cluster, {}))
        shared_rules = list(rule_steps("cluster", cluster.rules, direction, cluster, {}))
        if direction is FORWARD and not (own_rules or shared_rules) and policy is Action.ACCEPT:
            continue
        rules = [*own_rules, *(_relayed(needs) if direction is FORWARD else ()), *shared_rules]
        if direction is IN:
            managers = _management(cluster, needs)
            rules = [part for step in rules for part in _sparing(step, managers)]
            rules.append(_accept(Why.MANAGEMENT, source=managers, service=_MANAGEMENT))
        guards = (*_needed(direction, own, needs), *_node_guards(direction, cluster, own))
        chains[direction] = Chain(direction, guards, (), (*rules, _policy(policy, level)))
    return chains


def _relayed(needs: Needs) -> Iterator[Step]:
    """Accepts a forward's connection that another node has admitted and passed on under its own address.

    With br_netfilter, the guest's node sees that connection in its bridge, but can't know the client.
    """
    for each in needs.forwards if needs.relays else ():
        service = Service(each.protocol, dest_ports=_joined([each.guest_ports]))
        dest = Among((single(each.address),))
        yield _accept(Why.CLUSTER, source=Among(needs.relays, "relays"), dest=dest, service=service)


def forward_chains(cluster: ClusterFirewall, host: HostFirewall, needs: Needs) -> dict[Direction, Chain]:
    """Returns the chains that a port forward's connection must pass in a node, instead of the node's own.

    Their steps match a connection as its client has sent it. So each rule decides alike on the gateway's node
    and on a node that passes the connection on, although the two translate it differently.
    """
    own, chains = host.options, {}
    if not (own.enable and needs.forwards):
        return {}

    def steps(direction: Direction) -> list[Step]:
        # Only the first node sees the client, so the gateway must not judge the client again.
        relayed = [_accept(Why.CLUSTER, source=Among(needs.relays, "relays"))] if needs.relays else []
        shared = rule_steps("cluster", cluster.rules, direction, cluster, {})
        found = (*rule_steps("host", host.rules, direction, cluster, {}), *relayed, *shared)
        return [step for step in found if not step.service or step.service.protocol in (TCP, UDP)]

    incoming = [step for step in steps(IN) if not is_catch_all(step)]
    if BLACKLIST in cluster.ipsets or any(step.action is not Action.ACCEPT for step in incoming):
        guards = (*_blacklist(cluster), _accept(Why.ESTABLISHED, trait=Trait.ESTABLISHED))
        chains[IN] = Chain(IN, guards, (), (*incoming, _accept(Why.FORWARDED)))
    routed, policy = steps(FORWARD), cluster.options.policy_forward
    if policy is not Action.ACCEPT or any(step.origin.file for step in routed):
        rules = [part for step in routed for part in _as_sent(step, needs.forwards)]
        guards = tuple(_node_guards(FORWARD, cluster, own))
        chains[FORWARD] = Chain(FORWARD, guards, (), (*rules, _policy(policy, own.log_level_forward)))
    return chains


def forwarded_services(forwards: Sequence[Forwarded]) -> list[Service]:
    """Returns the forwards' ports on the nodes, for each protocol."""
    found = (
        (protocol, [each.ports for each in forwards if each.protocol == protocol]) for protocol in (TCP, UDP)
    )
    return [Service(protocol, dest_ports=_joined(ranges)) for protocol, ranges in found if ranges]


def is_catch_all(step: Step) -> bool:
    """Returns whether a rule only blocks all the rest, as the policy does. Neither closes a forward."""
    names_something = step.source or (step.service and step.service.dest_ports)
    return step.origin.why is Why.RULE and step.action is not Action.ACCEPT and not names_something


def _as_sent(step: Step, forwards: Sequence[Forwarded]) -> Iterator[Step]:
    """Yields the steps of a FORWARD rule, which may name the guest's address and port, or the nodes' port."""
    named = step.service.dest_ports if step.service else ()
    if step.dest is None:
        yield step
        if not named:
            return
    for service in (step.service,) if step.service else (Service(TCP), Service(UDP)):
        ranges = []
        for each in forwards:
            if each.protocol == service.protocol and (step.dest is None or step.dest.holds(each.address)):
                first = each.guest_ports[0]
                ranges += [
                    each.ports[max(low - first, 0) : max(high + 1 - first, 0)]
                    for low, high in named or ((0, 65535),)
                ]
        if dest_ports := _joined(ranges):
            yield replace(step, dest=None, service=replace(service, dest_ports=dest_ports))


def _joined(ranges: Sequence[range]) -> tuple[tuple[int, int], ...]:
    return tuple(sorted((each[0], each[-1]) for each in ranges if each))


def card_chains(
    cluster: ClusterFirewall, host: HostFirewall, guest: GuestFirewall, card: Card
) -> dict[Direction, Chain]:
    """Returns the chains of a guest's card, or none if the guest's firewall is off. See ``check_count``."""
    options = guest.options
    if not options.enable:
        return {}
    check_count(guest.rule_count(cluster))
    sets = {name: Among(ipset.spans, f"{card.vmid}/{name}") for name, ipset in guest.ipsets.items()}
    allows_invalid = host.options.nf_conntrack_allow_invalid
    chains = {}
    for direction, policy, level in (
        (IN, options.policy_in, options.log_level_in),
        (OUT, options.policy_out, options.log_level_out),
    ):
        rules = (
            replace(step, iface="") if step.iface else step
            for step in rule_steps("guest", guest.rules, direction, cluster, sets)
            if step.iface in ("", card.key)
        )
        chains[direction] = Chain(
            direction,
            tuple(_blacklist(cluster) if direction is IN else _spoofing(guest, card)),
            _card_common(direction, options.dhcp, options.ndp, options.radv, allows_invalid),
            (*rules, _policy(policy, level)),
            card.mac,
        )
    return chains


def check_count(rules: int) -> None:
    """Raise ``ValueError`` if a guest's cards have too many rules to be loaded."""
    if rules > MAX_LOADED_RULES:
        raise ValueError(f"its cards have {rules} rules in all, and a node loads at most {MAX_LOADED_RULES}")


def _accept(why: Why, **conditions: object) -> Step:
    return Step(Action.ACCEPT, Origin(why), **conditions)  # type: ignore[arg-type]


def _drop(why: Why, **conditions: object) -> Step:
    return Step(Action.DROP, Origin(why), **conditions)  # type: ignore[arg-type]


def _policy(action: Action, level: LogLevel) -> Step:
    return Step(action, Origin(Why.POLICY), log=LogLevel.NOLOG if action is Action.ACCEPT else level)


def _needed(direction: Direction, options: HostOptions, needs: Needs) -> Iterator[Step]:
    """Yields the steps that keep the cluster working. No rule, blacklist or limit comes before them."""
    if direction is FORWARD:
        return
    yield _accept(Why.LOOPBACK, iface="lo")
    peers, servers = Among(needs.peers, "peers"), Among(needs.servers, "servers")
    datagrams = Service(UDP, dest_ports=needs.cluster_ports)
    if direction is IN:
        streams = (ports(TCP, 22, 3128, API_PORT), ports(TCP, needs.transfer_ports))
        for service in (datagrams, *streams, *_PING):
            yield _accept(Why.CLUSTER, source=peers, service=service)
        yield from (_accept(Why.SERVER, source=peers, service=service) for service in needs.served)
        for known in (peers, servers):
            yield _accept(Why.ESTABLISHED, source=known, trait=Trait.ESTABLISHED)
        if needs.is_joining:
            neighbours = Among(merged([*needs.networks, *needs.public_networks]))
            yield _accept(Why.JOINING, source=neighbours, service=ports(TCP, API_PORT))
        if needs.is_challenged:
            yield _accept(Why.ACME, service=ports(TCP, 80))
    else:
        for service in (datagrams, Service(TCP), *_PING):
            yield _accept(Why.CLUSTER, dest=peers, service=service)
        yield _accept(Why.JOINING, service=ports(TCP, API_PORT))
        yield _accept(Why.SERVER, dest=servers)
        for protocol in (UDP, TCP):
            yield _accept(Why.SERVER, dest=Among(needs.name_servers), service=ports(protocol, 53))
        yield from (_accept(Why.SERVER, service=service) for service in needs.services)
    yield from _for_vnets(direction, needs)
    yield from (_accept(Why.DHCP, service=service) for service in _DHCP[direction])
    if options.ndp:
        yield from (_accept(Why.NDP, service=service) for service in _NDP[direction])
    elif any(span.version == 6 for span in (*needs.peers, *needs.servers)):
        yield from (_accept(Why.CLUSTER, service=service) for service in _NEIGHBOURS)


def _for_vnets(direction: Direction, needs: Needs) -> Iterator[Step]:
    for tunnel in needs.tunnels:
        ends = {"source" if direction is IN else "dest": Among(tunnel.peers, f"tunnel {tunnel.port}")}
        yield _accept(Why.NETWORK, service=ports(UDP, tunnel.port), **ends)
    for gateway in needs.gateways:
        if gateway.has_dnsmasq:  # a server gets what a client sends
            yield _accept(Why.NETWORK, iface=gateway.iface, service=_DHCP[OUT if direction is IN else IN][0])
        services = (*_PING, *(ports(protocol, 53) for protocol in (UDP, TCP) if gateway.has_dnsmasq))
        for service in services if direction is IN else ():
            yield _accept(Why.NETWORK, iface=gateway.iface, dest=Among(gateway.addresses), service=service)
    if direction is IN and any(each.has_dnsmasq for each in needs.gateways):
        for protocol in (UDP, TCP):
            answers, servers = Service(protocol, source_ports=((53, 53),)), Among(needs.name_servers)
            yield _accept(Why.ESTABLISHED, source=servers, service=answers, trait=Trait.ESTABLISHED)


def _node_guards(direction: Direction, cluster: ClusterFirewall, options: HostOptions) -> Iterator[Step]:
    if direction is not OUT:
        yield from _blacklist(cluster)
    yield _accept(Why.ESTABLISHED, trait=Trait.ESTABLISHED)
    if direction is IN and options.tcpflags:
        yield _drop(Why.MALFORMED, trait=Trait.BAD_TCP_FLAGS, log=options.tcp_flags_log_level)
    if not options.nf_conntrack_allow_invalid:
        yield _drop(Why.MALFORMED, trait=Trait.INVALID)
    if direction is IN and options.nosmurfs:
        yield _drop(Why.MALFORMED, trait=Trait.SMURF, log=options.smurf_log_level)
    if direction is IN and options.protection_synflood:
        rate = (options.protection_synflood_rate, options.protection_synflood_burst)
        yield _drop(Why.SYN_FLOOD, syn_rate_over=rate)
    if direction is not FORWARD:
        yield from (_accept(Why.CONTROL, service=service) for service in _CONTROL)


def _blacklist(cluster: ClusterFirewall) -> Iterator[Step]:
    if ipset := cluster.ipsets.get(BLACKLIST):
        yield _drop(Why.BLACKLIST, source=_cluster_set(ipset))


def _cluster_set(ipset: IpSet) -> Among:
    return Among(ipset.spans, f"{Scope.CLUSTER}/{ipset.name}")


def _management(cluster: ClusterFirewall, needs: Needs) -> Among:
    alias, ipset = cluster.aliases.get(LOCAL_NETWORK), cluster.ipsets.get(MANAGEMENT)
    local = [alias.span, *alias.further] if alias and alias.span and alias.span.version else []
    if alias is None or not alias.line:
        local += needs.networks
    return Among(merged([*local, *_permitted(ipset)]), MANAGEMENT)


def _sparing(step: Step, managers: Among) -> Iterator[Step]:
    """Yields a step. A broken rule leaves the management's connections to the steps after it."""
    if step.origin.why is not Why.BROKEN_RULE:
        yield step
        return
    edges = [0, *(edge for low, high in _MANAGEMENT.dest_ports for edge in (low - 1, high + 1)), 65535]
    yield replace(step, source=replace(managers, negated=True))
    yield replace(step, other_protocol_than=TCP)
    yield replace(step, service=ports(TCP, *zip(edges[::2], edges[1::2], strict=True)))


def _permitted(ipset: IpSet | None) -> tuple[Span, ...]:
    """Returns the addresses of an IP set that permits something. An unreadable exclusion may mean any."""
    if ipset is None or True in ipset.gaps:
        return ()
    return ipset.spans


def _spoofing(guest: GuestFirewall, card: Card) -> Iterator[Step]:
    """Yields the steps that drop what a card sends under another's address."""
    options = guest.options
    if options.macfilter and card.mac:
        yield _drop(Why.MAC_FILTER, other_mac_than=card.mac, log=options.log_level_out)
        yield _drop(Why.MAC_FILTER, other_mac_than=card.mac, trait=Trait.ARP, log=options.log_level_out)
    ipset = guest.ipsets.get(IP_FILTER.format(card=card.key))
    if ipset is None and not options.ipfilter:
        return
    # A guest asks for an address, and tests it, before it has one.
    yield _accept(Why.CONTROL, trait=Trait.ARP, source=_NO_ADDRESS)
    if options.dhcp:
        yield _accept(Why.DHCP, source=_NO_ADDRESS, service=_DHCP[OUT][0])
    if options.ndp:
        for service in _icmp(ICMPV6, 133, 135, 143):
            yield _accept(Why.NDP, source=_NO_ADDRESS, service=service)
    own = [*_permitted(ipset), *card.addresses, *([_link_local(card.mac)] if card.mac else [])]
    others = Among(merged(own), f"{card.vmid} {card.key}", negated=True)
    yield _drop(Why.IP_FILTER, source=others, log=options.log_level_out)
    yield _drop(Why.IP_FILTER, source=others, trait=Trait.ARP, log=options.log_level_out)


def _link_local(mac: str) -> Span:
    """Returns the IPv6 address that a card derives from its MAC address (RFC 4291, appendix A)."""
    octets = bytes.fromhex(mac.replace(":", ""))
    suffix = bytes([octets[0] ^ 2]) + octets[1:3] + b"\xff\xfe" + octets[3:]
    address = 0xFE80 << 112 | int.from_bytes(suffix)
    return Span(6, address, address)


@cache
def _card_common(
    direction: Direction, dhcp: bool, ndp: bool, radv: bool, allows_invalid: bool
) -> tuple[Step, ...]:
    steps = [
        _accept(Why.ESTABLISHED, trait=Trait.ESTABLISHED),
        _accept(Why.CONTROL, trait=Trait.ARP),
        _drop(Why.MALFORMED, trait=Trait.NESTED_VLAN),
        *(_accept(Why.DHCP, service=service) for service in _DHCP[direction] if dhcp),
        *(_accept(Why.NDP, service=service) for service in _NDP[direction] if ndp),
    ]
    if direction is OUT:
        steps.append(_accept(Why.CONTROL, trait=Trait.RARP))  # a migrated guest announces its new place
        steps += [(_accept if radv else _drop)(Why.RADV, service=service) for service in _ROUTER]
    if not allows_invalid:
        steps.append(_drop(Why.MALFORMED, trait=Trait.INVALID))
    return tuple(steps)


def rule_steps(
    file: str,
    rules: Sequence[AnyRule],
    direction: Direction,
    cluster: ClusterFirewall,
    own_sets: Mapping[str, Among],
) -> Iterator[Step]:
    """Yields the steps of a file's rules, with its groups spelled out."""

    def among(addresses: Addresses | None) -> Among | None:
        if addresses is None:
            return None
        if (name := addresses.ipset) is None:
            return Among(addresses.spans)
        if name.scope is Scope.SDN:
            return Among(addresses.spans, str(name))
        return own_sets[name.name] if name.scope is Scope.GUEST else _cluster_set(cluster.ipsets[name.name])

    for pos, line in enumerate(rules):
        if not line.enabled:
            continue
        group, iface = (line.group, line.iface) if isinstance(line, GroupRule) else ("", "")
        for group_pos, rule in enumerate(cluster.groups[group].rules if group else (line,)):
            if isinstance(rule, GroupRule) or not rule.enabled:
                continue
            origin = Origin(Why.RULE, file, pos, group, group_pos if group else None, rule.text)
            if isinstance(rule, BrokenRule):
                if rule.blocks and rule.direction in (None, direction):
                    yield Step(Action.DROP, replace(origin, why=Why.BROKEN_RULE), iface=iface)
            elif rule.direction is direction and (not iface or rule.iface in ("", iface)):
                source, dest = among(rule.source), among(rule.dest)
                for service in rule.services or (None,):
                    yield Step(rule.action, origin, source, dest, service, iface or rule.iface, log=rule.log)
