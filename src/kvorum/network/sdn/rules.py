"""Writes a node's plan in the language of nft(8): isolation, NAT and forwards. No I/O.

The table is separate from the firewall's. A packet must pass both, so no firewall rule can open a network.
Only names that ``values.name`` has checked, numbers and addresses reach a script.

With the module br_netfilter, which Docker loads, the frames inside of a bridge pass these chains too. They
come from and go to the same interface.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator

from kvorum.core.own_interfaces import PASSING_LABEL
from kvorum.host_network.vnets.values import span
from kvorum.network.sdn.plan import Bridge, Plan, Translation

TABLE = "inet kvorum_sdn"
_HOOKS = {
    "input": "filter hook input priority -10",
    "sent": "filter hook output priority -10",
    "forward": "filter hook forward priority -10",
    "prerouting": "nat hook prerouting priority -110",
    "output": "nat hook output priority -110",
    "postrouting": "nat hook postrouting priority 90",
}
_OPEN, _OPENED = "ct label set 77", "ct label 77"
"""Marks a connection that the node or a guest has really opened.

Where bridged frames are tracked, a guest can forge the first packet of a connection from any address. Its own
packets would then count as answers.
"""
_PASS = f"ct label set {PASSING_LABEL}"
"""Marks a connection for the rules of kvorum-iptables.service."""
_SERVERS_PORTS, _SPARE_PORTS = "{ 1-32767, 51820 }", "61000-65535"
"""NAT keeps a guest's source port if it can. For UDP, that would take packets from the node's own servers."""
_PLAIN_NAME = re.compile(r"[-_.@:a-zA-Z0-9]{1,15}")


def script(plan: Plan, guarded: Collection[str] = ()) -> str:
    """Returns the transaction that replaces the table.

    ``guarded`` are the node's own interfaces that forward packets only for the sake of the networks.
    """
    chains: dict[str, Iterable[str]] = {"input": _input(plan)}
    if plan.gateways or plan.kept or plan.translations:
        chains |= {"forward": _forward(plan, guarded), "forwarded": _forwarded(plan)}
        chains |= {"postrouting": _postrouting(plan)}
    if plan.translations:
        chains |= {"prerouting": _prerouting(plan), "output": _output(plan), "forwards": _forwards(plan)}
    for bridge in (each for each in plan.gateways if each.vnet.is_private):
        name = bridge.vnet.name
        chains |= {f"input-{name}": _to_node(bridge), f"from-{name}": _from(bridge)}
    if ranges := [
        each.network for bridge in plan.gateways if bridge.vnet.is_private for each in bridge.vnet.served
    ]:
        chains["sent"] = [f"ip daddr {_set(ranges)} ct direction original {_OPEN}"]
    lines = [f"add table {TABLE}", f"delete table {TABLE}"]
    if not plan.is_empty:
        lines += [f"add table {TABLE}", *_shared_sets(plan)]
        for name in chains:
            lines += [
                f"add chain {TABLE} {name}" + (f" {{ type {_HOOKS[name]}; }}" if name in _HOOKS else "")
            ]
        lines += [f"add rule {TABLE} {name} {rule}" for name, rules in chains.items() for rule in rules]
    return "".join(f"{line}\n" for line in lines)


def can_name(interface: str) -> bool:
    """Returns whether an interface's name can be part of a rule."""
    return _PLAIN_NAME.fullmatch(interface) is not None


def forwarded(translations: Collection[Translation]) -> Iterator[str]:
    """Yields for each protocol the condition that matches the connections of some forwards."""
    for protocol in ("tcp", "udp"):
        if ports := [span(each.forward.ports) for each in translations if each.forward.protocol == protocol]:
            was_to = f"ct protocol {protocol} ct original proto-dst {_set(ports)}"
            yield f"ct status dnat meta nfproto ipv4 {was_to}"


def _shared_sets(plan: Plan) -> Iterator[str]:
    """Yields the sets of the steps that all private networks have in common."""
    steps = {step.why: step for bridge in plan.gateways for step in bridge.steps if step.is_shared}
    for step in steps.values():
        elements = f"elements = {_set(step.destinations)}"
        yield f"add set {TABLE} {step.why} {{ type ipv4_addr; flags interval; {elements}; }}"


def _input(plan: Plan) -> Iterator[str]:
    if plan.kept:
        yield f"iifname {_names(sorted(plan.kept))} drop"
    for port in sorted({each.vnet.port for each in plan.bridges.values() if each.peers}):
        yield f"udp dport {port} iifname {_names(plan.bridges)} drop"
    for bridge in (each for each in plan.bridges.values() if each.peers):
        ip, other = ("ip", "ipv6") if bridge.peers[0].version == 4 else ("ip6", "ipv4")
        # The identifier follows UDP's header and VXLAN's flags (RFC 7348). Other programs may use others.
        tunnel = f"udp dport {bridge.vnet.port} @th,96,24 {bridge.vnet.tag}"
        yield f"{tunnel} {ip} saddr != {_set(bridge.peers)} drop"
        if bridge.is_tunnelled:  # anybody can send a packet with a peer's address to the public interface
            yield f"{tunnel} fib saddr . iif oif missing drop"
        yield f"{tunnel} meta nfproto {other} drop"
        yield f"{tunnel} {_PASS}"
    for bridge in (each for each in plan.bridges.values() if each.vnet.is_private):
        name = bridge.vnet.name
        yield f'iifname "{name}" {f"jump input-{name}" if bridge.is_gateway else "drop"}'
        if bridge.is_gateway and bridge.vnet.served:
            yield f'iifname != {{ "lo", "{name}" }} ip daddr {_gateways(bridge)} drop'
    if plan.moving:
        yield f"ip daddr {_set(plan.moving)} ip protocol != icmp drop"


def _to_node(bridge: Bridge) -> Iterator[str]:
    """Guests get DHCP and DNS from their gateway, and may answer it."""
    yield "meta nfproto ipv6 drop"
    if bridge.vnet.served:
        yield "udp sport 68 udp dport 67 accept"
        yield f"ip saddr != {_ranges(bridge)} drop"
        yield f"{_OPENED} ct direction reply accept"
        yield f"ip daddr {_gateways(bridge)} meta l4proto {{ tcp, udp }} th dport 53 accept"
        yield f"ip daddr {_gateways(bridge)} icmp type echo-request accept"
        if single := [each for each in bridge.vnet.allowed if each.num_addresses == 1]:
            yield f"ip daddr {_set(single)} accept"
    yield "drop"


def _forward(plan: Plan, guarded: Collection[str]) -> Iterator[str]:
    yield from (f'iifname "{name}" oifname "{name}" accept' for name in (*plan.bridges, *sorted(plan.kept)))
    yield from (f'{side} "{name}" drop' for name in sorted(plan.kept) for side in ("iifname", "oifname"))
    routed = [each.vnet.name for each in plan.gateways]
    for port, peers in _tunnels(plan).items():  # NAT would give a guest a peer's address
        yield from (
            [f"iifname {_names(routed)} udp dport {port} ip daddr {_set(peers)} drop"] if routed else ()
        )
    for bridge in plan.gateways:
        mss, most = "tcp option maxseg size", bridge.mtu - 40
        clamp = f"meta nfproto ipv4 tcp flags & syn == syn {mss} > {most} {mss} set {most}"
        yield from (
            f'{side} "{bridge.vnet.name}" {clamp}' for side in ("iifname", "oifname") if bridge.mtu < 1500
        )
    yield from _labelled(plan)
    private = [each for each in plan.bridges.values() if each.vnet.is_private]
    for bridge in private:
        name = bridge.vnet.name
        yield f'iifname "{name}" {f"jump from-{name}" if bridge.is_gateway else "drop"}'
    yield "jump forwarded"
    if private:
        names = _names(each.vnet.name for each in private)
        yield f"oifname {names} {_OPENED} ct direction reply accept"
        yield f"oifname {names} drop"
        yield f"iifname {names} ct direction original {_OPEN}"
    for name in sorted(guarded):
        yield f'iifname "{name}" oifname != {_names([name, *routed])} drop'


def _labelled(plan: Plan) -> Iterator[str]:
    """Labels the routed connections. Other filters keep guarding a range with NAT against direct access."""
    if routed := [each.vnet.name for each in plan.gateways]:
        yield f"ct state new iifname {_names(routed)} {_PASS}"
        yield f"ct state new oifname {_names(routed)} ct status dnat {_PASS}"
    for vnet in (each.vnet for each in plan.gateways if not each.vnet.is_private):
        for subnet in (each for each in vnet.routed if each.network.version == 6 or not each.snat):
            ip = "ip" if subnet.network.version == 4 else "ip6"
            yield f'ct state new oifname "{vnet.name}" {ip} daddr {subnet.network} {_PASS}'


def _from(bridge: Bridge) -> Iterator[str]:
    yield "meta nfproto ipv6 drop"
    if not bridge.vnet.served:
        yield "drop"
        return
    yield f"ip saddr != {_ranges(bridge)} drop"
    yield "ct state invalid drop"  # NAT would skip such a packet, and leak its private address
    yield "jump forwarded"
    for step in bridge.steps:
        destinations = f"@{step.why}" if step.is_shared else _set(step.destinations)
        yield f"ip daddr {destinations} {'return' if step.accepts else 'drop'}"


def _forwarded(plan: Plan) -> Iterator[str]:
    """Accepts both directions of a forward's connections."""
    return (f"{connections} {_PASS} accept" for connections in forwarded(plan.translations))


def _prerouting(plan: Plan) -> Iterator[str]:
    if passing := [name for name, each in plan.bridges.items() if not each.is_gateway]:
        yield f"iifname {_names(passing)} return"
    for bridge in (each for each in plan.gateways if each.vnet.is_private and each.vnet.served):
        # With a forged client, a forward's guest could send its "answers" anywhere.
        yield f'iifname "{bridge.vnet.name}" ip saddr != {_ranges(bridge)} return'
    yield from _spare_gateways(plan)
    if plan.moving:
        yield f"ip daddr {_set(plan.moving)} goto forwards"
    # A program of the node keeps its port, also if it starts after the forward was made.
    yield from (f"socket wildcard {is_wildcard} return" for is_wildcard in (0, 1))
    yield "fib daddr type local goto forwards"
    if plan.gateways and plan.entrances:
        routed = _names(each.vnet.name for each in plan.gateways)
        yield f"iifname {routed} ip daddr {_set(sorted(plan.entrances))} goto forwards"


def _output(plan: Plan) -> Iterator[str]:
    yield from _spare_gateways(plan)
    if plan.moving:
        yield f"ip daddr {_set(plan.moving)} goto forwards"
    yield from (f"{e.forward.protocol} dport {_set(e.taken)} return" for e in plan.translations if e.taken)
    yield "ip daddr != 127.0.0.0/8 fib daddr type local goto forwards"


def _spare_gateways(plan: Plan) -> Iterator[str]:
    """A forward of port 53 must not take the guests' own DNS."""
    return (f"ip daddr {_gateways(each)} return" for each in plan.gateways if each.vnet.served)


def _forwards(plan: Plan) -> Iterator[str]:
    for protocol in ("tcp", "udp"):
        own = [each for each in plan.translations if each.forward.protocol == protocol]
        if withheld := [port for each in own for port in each.withheld]:
            yield f"{protocol} dport {_set(withheld)} return"
        singles = [f"{e.forward.port} : {e.address} . {e.port}" for e in own if e.forward.count == 1]
        ranges = [f"{span(e.forward.ports)} : {e.address}" for e in own if e.forward.count > 1]
        for targets in filter(None, (singles, ranges)):
            yield f"meta nfproto ipv4 meta l4proto {protocol} dnat ip to {protocol} dport map {_set(targets)}"


def _postrouting(plan: Plan) -> Iterator[str]:
    for bridge in plan.gateways:
        name, vnet = bridge.vnet.name, bridge.vnet
        if ranges := [each.network for each in vnet.served if each.snat or vnet.is_private]:
            leaving = f'iifname "{name}" ip saddr {_set(ranges)} oifname != "{name}"'
            yield f"{leaving} udp sport {_SERVERS_PORTS} masquerade to :{_SPARE_PORTS}"
            yield f"{leaving} masquerade"
        if vnet.served and plan.translations:  # the guest would answer its neighbour directly
            yield f'ip saddr {_ranges(bridge)} oifname "{name}" ct status dnat masquerade'
    hidden = [each for each in plan.translations if each.hides_client]
    yield from (f"{connections} masquerade" for connections in forwarded(hidden))


def _tunnels(plan: Plan) -> dict[int, list[object]]:
    found: dict[int, list[object]] = {}
    for bridge in plan.bridges.values():
        if peers := [each for each in bridge.peers if each.version == 4]:
            found.setdefault(bridge.vnet.port, []).extend(peers)
    return found


def _gateways(bridge: Bridge) -> str:
    return _set(each.gateway for each in bridge.vnet.served)


def _ranges(bridge: Bridge) -> str:
    return _set(each.network for each in bridge.vnet.served)


def _names(names: Iterable[str]) -> str:
    return _set(f'"{name}"' for name in names)


def _set(elements: Iterable[object]) -> str:
    return f"{{ {', '.join(dict.fromkeys(map(str, elements)))} }}"
